"""Test the example in docs/guides/postgresql.md."""

import unittest

from tests.integration.support.guides import check_example
from tools import servers


class PostgresGuideTest(unittest.TestCase):
    def test_example_prints_the_documented_output(self) -> None:
        with servers.postgres() as server:
            check_example(self, "postgresql.md", server.environment)

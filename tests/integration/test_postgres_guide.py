"""Test the example in docs/guides/postgresql.md."""

import unittest

import serve

from tests.integration.guides import check_example


class PostgresGuideTest(unittest.TestCase):
    def test_example_prints_the_documented_output(self) -> None:
        with serve.postgres() as server:
            check_example(self, "postgresql.md", server.environment)

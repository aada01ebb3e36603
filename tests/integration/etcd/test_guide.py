"""Test the example in docs/guides/other-stores.md."""

import unittest

from tests.integration.support.guides import check_example
from tools import servers


class EtcdGuideTest(unittest.TestCase):
    def test_example_prints_the_documented_output(self) -> None:
        with servers.etcd() as server:
            check_example(self, "other-stores.md", server.environment)

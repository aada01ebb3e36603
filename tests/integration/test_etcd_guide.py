"""Test the example in docs/guides/etcd.md."""

import unittest

import serve

from tests.integration.guides import check_example


class EtcdGuideTest(unittest.TestCase):
    def test_example_prints_the_documented_output(self) -> None:
        with serve.etcd() as server:
            check_example(self, "etcd.md", server.environment)

"""The test runner finds tests in nested packages."""

import tempfile
import unittest
from pathlib import Path

from tests.support.runner import discover


class DiscoveryTest(unittest.TestCase):
    def test_finds_modules_at_any_depth_except_in_ci_only_packages(self):
        with tempfile.TemporaryDirectory() as directory:
            root = Path(directory, "tests")
            for name in "test_a", "a/test_b", "a/stress/test_c", "a/helper", "stress/test_d":
                path = root / f"{name}.py"
                path.parent.mkdir(parents=True, exist_ok=True)
                path.touch()
            expected = ["tests.test_a", "tests.a.test_b", "tests.a.stress.test_c"]
            self.assertCountEqual(discover(root), expected)

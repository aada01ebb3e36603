"""Check where test modules lie, and what other modules import from them."""

import ast
import re
import unittest

from tests.support.commands import ROOT
from tests.support.slow import slow

TESTS = ROOT / "tests"
# Neither pattern matches the top-level test_leases.py, which must contain its own helpers.
IN_TEST_MODULE = re.compile(r"tests\.(\w+\.)*test_\w+\..+")
TEST_CLASS_OR_METHOD = re.compile(r"tests\.(\w+\.)*test_\w+\.\w+Test(\.test_\w+)?")


def imported_names(path):
    """Yield the full name of everything that a module imports, or reaches through an import."""
    nodes = list(ast.walk(ast.parse(path.read_bytes())))
    origins = {"tests": "tests"}
    for node in nodes:
        if isinstance(node, (ast.Import, ast.ImportFrom)):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            origins |= {alias.asname or alias.name: prefix + alias.name for alias in node.names}
    yield from origins.values()
    for node in nodes:
        if isinstance(node, ast.Attribute):
            first, _, rest = ast.unparse(node).partition(".")
            if first in origins:
                yield f"{origins[first]}.{rest}"


@slow
class LayoutTest(unittest.TestCase):
    def test_only_tests_are_imported_from_test_modules(self):
        """A class counts as a test if its name ends in `Test`, unlike `TestCase` or `Mixin`."""
        helpers = {
            f"{path.relative_to(ROOT)} uses {name}"
            for path in TESTS.rglob("*.py")
            for name in imported_names(path)
            if IN_TEST_MODULE.fullmatch(name) and not TEST_CLASS_OR_METHOD.fullmatch(name)
        }
        self.assertEqual(helpers, set(), "move these names to a support module")

    def test_each_integration_test_is_in_a_directory_that_a_ci_stage_runs(self):
        script = (ROOT / ".ci/run").read_text("utf-8")
        names = " ".join(re.findall(r"integration_modules ([a-z ]+)", script)).split()
        directories = {path.parent for path in TESTS.glob("integration/**/test_*.py")}
        self.assertEqual(directories, {TESTS / "integration" / name for name in names})

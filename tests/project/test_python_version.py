"""A Python that is too old reports the version that the project requires."""

import ast
import subprocess
import sys
import unittest

from tests.support.core import PROJECT_ROOT
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

SCRIPTS = "leases.py", "run_experiment.py", "test_leases.py"
IMPORT_ON_OLD_PYTHON = """
import sys
sys.version_info = 3, 14, 8
import {}"""


@slow
class OldPythonTest(unittest.TestCase):
    def test_import_names_the_required_version(self):
        for module in "leases", "leasekit", "run_experiment", "test_leases":
            result = subprocess.run(
                [sys.executable, "-c", IMPORT_ON_OLD_PYTHON.format(module)],
                cwd=PROJECT_ROOT,
                capture_output=True,
                timeout=TIMEOUT_SECONDS,
            )
            self.assertRegex(result.stderr.splitlines()[-1], rb"^ImportError: .*Python 3\.15")

    def test_older_pythons_can_parse_what_runs_before_the_check(self) -> None:
        for path in *SCRIPTS, "leasekit/__init__.py":
            with self.subTest(path):
                ast.parse((PROJECT_ROOT / path).read_text("utf-8"), feature_version=(3, 10))

    def test_first_match_statement_of_each_script_names_the_required_version(self):
        """Python 3.9 prints that line with its SyntaxError, before it runs any code."""
        for script in SCRIPTS:
            source = (PROJECT_ROOT / script).read_text("utf-8")
            nodes = ast.walk(ast.parse(source))
            if lines := [node.lineno for node in nodes if isinstance(node, ast.Match)]:
                self.assertIn("Python 3.15", source.splitlines()[min(lines) - 1])

"""A Python that is too old reports the version that the project requires."""

import ast
import subprocess
import sys
import unittest

from tests.support.core import PROJECT_ROOT
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

IMPORT_ON_OLD_PYTHON = """
import sys, typing
sys.version_info = 3, 9, 6
del typing.TypeAlias
import {}"""


@slow
class OldPythonTest(unittest.TestCase):
    def test_import_names_the_required_version(self):
        for module in "leases", "leasekit":
            result = subprocess.run(
                [sys.executable, "-c", IMPORT_ON_OLD_PYTHON.format(module)],
                cwd=PROJECT_ROOT,
                capture_output=True,
                timeout=TIMEOUT_SECONDS,
            )
            self.assertRegex(result.stderr.splitlines()[-1], rb"^ImportError: .*Python 3\.10")

    def test_first_match_statement_of_each_script_names_the_required_version(self):
        """Python 3.9 prints that line with its SyntaxError, before it runs any code."""
        for script in "leases.py", "run_experiment.py", "test_leases.py":
            source = (PROJECT_ROOT / script).read_text("utf-8")
            nodes = ast.walk(ast.parse(source))
            if lines := [node.lineno for node in nodes if isinstance(node, ast.Match)]:
                self.assertIn("Python 3.10", source.splitlines()[min(lines) - 1])

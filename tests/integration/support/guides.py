"""Run the Python example of a guide and compare its output with the page."""

import os
import re
import subprocess
import sys
import unittest

from tests.integration import EXAMPLES, GUIDES

EXAMPLE_AND_OUTPUT = re.compile(r"```python\n(.*?)```\s+```text\n(.*?)```", re.DOTALL)


def check_example(test: unittest.TestCase, page: str, environment: dict[str, str]) -> None:
    """Run the example twice, as a reader might, on the server that `environment` selects."""
    ((code, output),) = EXAMPLE_AND_OUTPUT.findall((GUIDES / page).read_text(encoding="utf-8"))
    for _ in range(2):
        result = subprocess.run(
            [sys.executable, "-c", code],
            cwd=EXAMPLES.parent,
            env=os.environ | environment,
            capture_output=True,
            text=True,
            timeout=60,
        )
        test.assertEqual((result.returncode, result.stderr, result.stdout), (0, "", output))

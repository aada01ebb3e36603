"""Follow the tutorial as a reader does. `.ci/run package` runs its installation commands."""

import doctest
import os
import re
import sys
import unittest

from tests.project.documentation import ExampleTest
from tests.support.commands import ROOT
from tests.support.slow import slow


def apply_diff(diff, text):
    lines = diff.splitlines(keepends=True)
    old = "".join(line[1:] for line in lines if not line.startswith("+"))
    new = "".join(line[1:] for line in lines if not line.startswith("-"))
    before, after = text.split(old)
    return before + new + after


@slow
@unittest.skipUnless(os.name == "posix", "it requires a POSIX shell")
class TutorialTest(ExampleTest):
    def check_session(self, session):
        actual, documented = self.run_session(f"$ set -m\n{session}")  # job control, for `fg`
        if not doctest.OutputChecker().check_output(documented, actual, doctest.ELLIPSIS):
            self.assertEqual(actual, documented)

    def test_every_command_prints_the_documented_output(self):
        (self.folder / "python3").symlink_to(sys.executable)
        self.environment |= {"LC_ALL": "C", "PYTHONUNBUFFERED": "1"}
        page = (ROOT / "docs/tutorial.md").read_text("utf-8")
        for prose, language, block in re.findall(r"(?s)(.*?)```(\w+)\n(.*?)```", page):
            if language == "console":
                self.check_session(block)
            elif language in ("python", "diff"):
                (name,) = re.findall(r"`(\w+\.py)`", prose)
                file = self.folder / name
                file.write_text(
                    apply_diff(block, file.read_text()) if language == "diff" else block
                )
        self.assertEqual((self.folder / "report.txt").read_text(), "written by B\n")

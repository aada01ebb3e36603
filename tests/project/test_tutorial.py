"""Follow the tutorial as a reader does. `.ci/run package` runs its installation commands."""

import os
import unittest

from tests.project.documentation import ExampleTest
from tests.support.slow import slow


@slow
@unittest.skipUnless(os.name == "posix", "it requires a POSIX shell")
class TutorialTest(ExampleTest):
    def test_every_command_prints_the_documented_output(self):
        self.follow_page("docs/tutorial.md")
        self.assertEqual((self.folder / "report.txt").read_text(), "written by B\n")

"""Run the code of the guide to testing handlers."""

import sys

from tests.project.documentation import blocks_by_heading, code_blocks, requires_leasekit_sql
from tests.support.commands import CommandTest
from tests.support.slow import slow
from tests.testing.support import requires_fork

PAGE = "docs/guides/testing-handlers.md"


@slow
@requires_fork
class GuideTestCase(CommandTest):
    def save(self, heading, name):
        (self.folder / name).write_text(blocks_by_heading(PAGE, "python")[heading])

    def run_tests(self, heading, *command):
        """Assert that the tests of a section pass, and return the runner's output."""
        self.save("A handler to test", "shop.py")
        self.save(heading, "test_shop.py")
        process = self.start("-m", *command, program=(sys.executable,))
        output = "".join(process.communicate(timeout=300))
        self.assertEqual(process.returncode, 0, output)
        return output


class GuideTest(GuideTestCase):
    def test_report_is_as_the_guide_shows_it(self):
        self.save("Find a stale write", "report.py")
        _, _, stderr = self.leases("report.py", program=(sys.executable,))
        _, _, report = stderr.partition("leasekit.testing.Violation: ")
        self.assertEqual(code_blocks(PAGE, "text"), [report])

    def test_reset_example_passes(self):
        self.assertIn("Ran 2 tests", self.run_tests("Share a database between tests", "unittest"))

    @requires_leasekit_sql
    def test_unittest_example_passes_without_a_warning(self):
        output = self.run_tests("Write the tests", "unittest")
        self.assertIn("Ran 2 tests", output)
        self.assertNotIn("Warning", output)

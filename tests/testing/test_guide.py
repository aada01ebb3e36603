"""Run the code of the guide to testing handlers."""

import sys

from tests.project.documentation import code_blocks, requires_leasekit_sql
from tests.testing.support import GUIDE, GuideTestCase


class GuideTest(GuideTestCase):
    def test_report_is_as_the_guide_shows_it(self):
        self.save("Find a stale write", "report.py")
        _, _, stderr = self.leases("report.py", program=(sys.executable,))
        _, _, report = stderr.partition("leasekit.testing.Violation: ")
        self.assertEqual(code_blocks(GUIDE, "text"), [report])

    def test_replay_example_passes(self):
        self.assertIn("Ran 1 test", self.run_tests("Check that a retry replays", "unittest"))

    @requires_leasekit_sql
    def test_unittest_example_passes_without_a_warning(self):
        output = self.run_tests("Write the tests", "unittest")
        self.assertIn("Ran 2 tests", output)
        self.assertNotIn("Warning", output)

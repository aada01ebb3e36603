"""A command that keeps running after SIGKILL of `leases`, and could delete its successor's file."""

import os
import signal
import sys
import unittest

from tests.cli.processes import ScriptTestCase
from tests.support.slow import slow

SURVIVE = "echo $$ > pid; kill -KILL $PPID; exec sleep 60 >&- 2>&-"
WRITE = 'echo new > "$LEASE_OUTPUT"'
RUN = "run", "a", "--wait", "20", "--output", "a.out"


@slow
@unittest.skipUnless(sys.platform == "linux", "it requires /proc")
class SurvivingCommandTest(ScriptTestCase):
    def run_script(self, arguments, script):
        status, _, errors = self.leases(*arguments, "--ttl", "0.5", "-q", "--", "sh", "-c", script)
        return status, errors

    def leave_command(self, *arguments):
        """Return the words with which a successor must name the command."""
        self.assertEqual(self.run_script(arguments, SURVIVE)[0], -signal.SIGKILL)
        pid = int((self.folder / "pid").read_text())
        self.addCleanup(os.kill, pid, signal.SIGKILL)
        return f"(PID {pid})"

    def test_next_run_names_it(self):
        expected = self.leave_command(*RUN)
        self.assertIn(expected, self.run_script(RUN, WRITE)[1])

    def test_next_edit_names_it(self):
        (self.folder / "a.out").write_text("old")
        edit = "edit", "a.out", "--wait", "20"
        expected = self.leave_command(*edit)
        self.assertIn(expected, self.run_script(edit, WRITE)[1])

    def test_next_worker_names_it_after_cancel_and_retry(self):
        work = "work", "--output", "{name}.out"
        self.leases("add", "a")
        expected = self.leave_command(*work)
        self.leases("cancel", "a")
        self.leases("retry", "a")
        self.assertIn(expected, self.run_script(work, WRITE)[1])

    def test_command_that_has_ended_or_has_another_file_is_not_named(self):
        self.leave_command("run", "b", "--output", "a.out.2")
        self.assertEqual(self.run_script(RUN, "kill -KILL $PPID")[0], -signal.SIGKILL)
        self.assertEqual(self.run_script(RUN, WRITE), (0, ""))

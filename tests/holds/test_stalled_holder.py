"""A stopped or killed process cannot overwrite the output of its successor."""

import os
import signal
import subprocess
import sys
import unittest

from leasekit import hold
from tests.support.holds import ROOT, TIMEOUT_SECONDS, HoldTestCase, clock_ahead, write_output
from tests.support.slow import slow

MONDAY_RUN = """
import logging, os, sys
from pathlib import Path
from leasekit import hold
from leases import LeaseLost

logging.disable(logging.WARNING)  # the rejection would appear in the test runner's output
file, signal_step, signal_number, mode = sys.argv[1:]
fenced = mode == "fenced"
rename = os.replace

def signal_at(step):
    if step == signal_step:
        os.kill(os.getpid(), int(signal_number))

def replace(old, new):
    signal_at("rename")
    rename(old, new)

os.replace = replace
try:
    with hold("monday", output=file if fenced else None) as held:
        new = held.output or Path(file + ".new")
        new.write_text("monday")
        signal_at("work")
        if not fenced:
            replace(new, file)
except LeaseLost:
    print("lost", end="")
"""


@slow
@unittest.skipUnless(hasattr(signal, "SIGSTOP"), "it requires SIGSTOP")
class StalledProcessTest(HoldTestCase):
    """Monday's process stalls, Tuesday's run replaces the file, and Monday's process resumes."""

    def test_run_that_stalled_during_its_work_publishes_nothing(self):
        self.assertEqual(self.run_both("work", signal.SIGSTOP), ("lost", "tuesday"))
        runs = "SELECT resource, epoch FROM lease WHERE resource LIKE '%day' ORDER BY resource"
        self.assertEqual(self.rows(runs), [("monday", 1), ("tuesday", 1)])

    def test_run_that_stalled_before_its_rename_publishes_nothing(self):
        self.assertEqual(self.run_both("rename", signal.SIGSTOP), ("lost", "tuesday"))

    def test_late_rename_overwrites_the_file_without_fencing(self):
        self.assertEqual(self.run_both("rename", signal.SIGSTOP, fenced=False), ("", "monday"))

    def test_next_run_removes_the_staging_directory_of_a_killed_run(self):
        self.assertEqual(self.run_both("work", signal.SIGKILL), ("", "tuesday"))

    def run_both(self, step, signal_number, *, fenced=True):
        """Signal Monday's process at `step`, complete Tuesday's run, and resume Monday's.

        Return the standard output of Monday's process and the final content of the file.
        """
        mode = "fenced" if fenced else "unfenced"
        monday = subprocess.Popen(
            [sys.executable, "-c", MONDAY_RUN, self.file, step, str(signal_number.value), mode],
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdout=subprocess.PIPE,
            text=True,
        )
        self.addCleanup(monday.kill)
        self.wait_until(lambda: os.waitpid(monday.pid, os.WNOHANG | os.WUNTRACED)[0] != 0)
        with clock_ahead(hours=1), hold("tuesday", output=self.file) as held:
            write_output(held, "tuesday")
        if signal_number == signal.SIGSTOP:
            monday.send_signal(signal.SIGCONT)
        stdout, _ = monday.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual([path.name for path in self.folder.glob(".*")], [])
        return stdout, self.file.read_text()

"""What a worker leaves behind if it is paused while it sets up an output, and is then killed."""

import os
import signal
import sqlite3
import subprocess
import sys
import unittest
from contextlib import closing

from leasekit import add, hold, status, work
from tests.support.holds import ROOT, TIMEOUT_SECONDS, HoldTestCase, write_output
from tests.support.slow import slow

# It pauses just before it creates its directories, and dies at the step after that.
WORKER_PROGRAM = """
import os, signal, sys
from leasekit import work

def disrupt(event, arguments):
    if event == "os.mkdir" and ".leases-" in arguments[0] and arguments[0].endswith("_"):
        os.kill(os.getpid(), signal.SIGSTOP)
    elif event == "os.scandir":
        os.kill(os.getpid(), signal.SIGKILL)

sys.addaudithook(disrupt)
work(lambda held: held.output.write_text("stale"), output="{name}.md", ttl=30)
"""


@unittest.skipUnless(hasattr(signal, "SIGSTOP"), "it requires SIGSTOP")
class PausedAndKilledWorkerTest(HoldTestCase):
    @slow
    def test_only_empty_directories_remain_until_the_next_holder_of_the_file(self):
        add("a")
        target = self.folder / "a.md"
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        worker = subprocess.Popen(
            [sys.executable, "-c", WORKER_PROGRAM], cwd=self.folder, env=environment
        )
        self.addCleanup(worker.wait)
        self.addCleanup(worker.kill)
        self.assertTrue(os.WIFSTOPPED(os.waitpid(worker.pid, os.WUNTRACED)[1]))
        with closing(sqlite3.connect(self.db)) as connection, connection:
            connection.execute("UPDATE lease SET deadline = 1")  # the leases expire
        with self.assertLogs("leasekit", "WARNING"):  # the takeover
            work(lambda held: write_output(held, "current"), output=self.folder / "{name}.md")
        worker.send_signal(signal.SIGCONT)
        self.assertEqual(worker.wait(TIMEOUT_SECONDS), -signal.SIGKILL)

        self.assertEqual((status().counts["done"], target.read_text()), (1, "current"))
        self.assertEqual([os.listdir(path) for path in self.folder.glob(".a.md.*")], [[], []])

        with hold("next", output=target) as held:
            write_output(held, "next")
        self.assertEqual(list(self.folder.glob(".a.md.*")), [])

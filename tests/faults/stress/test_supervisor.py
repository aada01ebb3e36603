"""The shared supervisor's faults take effect. Otherwise a chaos test could pass without any."""

import select
import signal
import sys
import unittest
from subprocess import PIPE, Popen

from tests.support.supervisor import Supervisor, WorkerProcess, abort

ECHO_IN_CHILD = "cat; exit"


def launch(script="exec cat"):
    process = Popen(script, shell=True, stdin=PIPE, stdout=PIPE, bufsize=0, start_new_session=True)
    return WorkerProcess(process, "worker")


@unittest.skipUnless(sys.platform == "linux", "it requires Linux")
class SupervisorTest(unittest.TestCase):
    def setUp(self):
        self.supervisor = Supervisor(launch)
        self.addCleanup(self.supervisor.close)

    def echoes(self, worker, timeout_seconds=30):
        worker.process.stdin.write(b"x")
        readable, _, _ = select.select([worker.process.stdout], [], [], timeout_seconds)
        return bool(readable and worker.process.stdout.read(10))

    def test_paused_worker_does_nothing_until_it_is_resumed(self):
        for script, whole_session in ("exec cat", False), (ECHO_IN_CHILD, True):
            with self.subTest(script):
                worker = self.supervisor.start(script)
                self.assertTrue(self.echoes(worker))
                self.assertTrue(worker.pause(whole_session=whole_session))
                self.assertFalse(self.echoes(worker, timeout_seconds=0.1))
                worker.resume(whole_session=whole_session)
                self.assertTrue(self.echoes(worker))

    def test_descendants_are_killed_only_with_the_whole_session(self):
        worker = self.supervisor.start(ECHO_IN_CHILD)
        self.assertTrue(self.echoes(worker))
        self.assertEqual(worker.kill(), -signal.SIGKILL)
        self.assertEqual(list(worker.descendants().values()), ["cat "])
        worker.kill(whole_session=True)
        self.assertEqual(worker.descendants(), {})

    def test_crash_is_reported_after_the_worker_is_replaced(self):
        worker = self.supervisor.start("exit 3")
        worker.wait()
        self.assertFalse(worker.pause())
        self.supervisor.replace(worker)
        (replacement,) = self.supervisor.current
        replacement.wait()
        self.assertEqual(self.supervisor.crashes(), ["worker exited with status 3"] * 2)

    def test_hung_worker_fails_the_wait_and_can_be_aborted(self):
        worker = self.supervisor.start("ulimit -c 0; exec cat")
        self.assertTrue(self.echoes(worker))
        self.assertRaises(AssertionError, worker.wait, 0)
        abort([worker])
        self.assertEqual(worker.status, -signal.SIGABRT)

    def test_close_kills_paused_and_replaced_workers(self):
        worker = self.supervisor.start()
        worker.pause()
        self.supervisor.replace(worker)
        self.supervisor.close()
        self.assertEqual([each.status for each in self.supervisor.started], [-signal.SIGKILL] * 2)
        self.assertEqual(self.supervisor.crashes(), [])

"""`explore` leaves no process behind, and does not disturb the process that calls it."""

import multiprocessing
import os
import select
import signal
import socket
import subprocess
import sys
import time

from leasekit.testing import explore
from tests.support.commands import ROOT, TIMEOUT_SECONDS, CommandTest
from tests.support.slow import slow
from tests.testing.support import ExploreTestCase, requires_fork

# A is stopped, and B waits for a child that ignores signals. All of them have standard error open.
HANGING_TEST = """
import os, subprocess, sys
from leasekit.testing import explore

def handler(held):
    if held.attempt == 2:
        subprocess.run(["sh", "-c", "trap '' INT HUP TERM; echo hangs; sleep 600"], stdout=stderr)

stderr = os.dup(2)
explore(handler)
"""


def publish(held):
    held.output.write_text("report")


class CleanupTest(ExploreTestCase):
    def setUp(self):
        read_end, self.write_end = os.pipe()
        self.addCleanup(self.assert_no_process_keeps_open, read_end)

    def assert_no_process_keeps_open(self, read_end):
        os.close(self.write_end)
        with open(read_end) as pipe:
            self.assertTrue(select.select([pipe], [], [], TIMEOUT_SECONDS)[0])

    def start_child(self):
        os.set_inheritable(self.write_end, True)
        os.posix_spawnp("sleep", ["sleep", "600"], os.environ)

    def test_children_of_a_passing_handler_are_killed(self):
        def handler(held):
            self.start_child()
            publish(held)

        self.assert_passes(handler, output="{name}")

    def test_hang_is_reported(self):
        def handler(held):
            self.start_child()
            time.sleep(600)

        self.assert_reports("Unfinished job: .*A did not finish in 0.5 s", handler, timeout=0.5)

    def test_death_is_reported(self):
        def handler(held):
            if held.attempt == 2:
                os._exit(3)

        self.assert_reports("Unfinished job: after a pause, worker B died with status 3", handler)

    def test_interrupt_while_a_worker_is_paused_propagates(self):
        def observe():
            if not next(is_undisturbed, False):
                raise KeyboardInterrupt

        is_undisturbed = iter([True, True])
        with self.assertRaises(KeyboardInterrupt):
            explore(publish, output="{name}", observe=observe)


@slow
@requires_fork
class SignalTest(CommandTest):
    def test_no_process_outlives_the_test_process(self):
        self.environment["TMPDIR"] = str(self.folder)
        for signum in signal.SIGINT, signal.SIGTERM, signal.SIGKILL:
            with self.subTest(signum.name):
                process = self.start("-c", HANGING_TEST, program=(sys.executable,))
                self.assertEqual(process.stderr.readline(), "hangs\n")
                os.killpg(process.pid, signum)
                process.communicate(timeout=TIMEOUT_SECONDS)  # waits until no process has the pipe
                self.assertEqual(process.returncode, -signum)


class CallerTest(ExploreTestCase):
    def test_daemon_process_of_a_parallel_test_runner_can_explore(self):
        program = (
            "import multiprocessing, leasekit.testing as testing\n"
            "def test():\n"
            "    return testing.explore(lambda held: held.output.touch(), output='{name}')\n"
            "with multiprocessing.get_context('fork').Pool(1) as pool:\n"
            "    print(pool.apply(test).schedules)\n"
        )
        output = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True)
        self.assertEqual(output, "4\n")

    def test_worker_cannot_use_a_connection_of_the_test(self):
        with (
            socket.create_server(("127.0.0.1", 0)) as server,
            socket.create_connection(server.getsockname()) as client,
            server.accept()[0] as peer,
        ):
            message = self.assert_reports("Unfinished job", lambda held: client.send(b"worker"))
            client.send(b"test")
            self.assertEqual(peer.recv(100), b"test")
        self.assertIn("Connect in the handler", message)

    def test_fake_can_keep_its_state_in_a_manager(self):
        def handler(held):
            outbox.append("an email")

        def setup():
            outbox[:] = []

        with multiprocessing.get_context("spawn").Manager() as manager:
            outbox = manager.list()
            self.assert_reports("Stale write", handler, setup=setup, observe=lambda: outbox[:])

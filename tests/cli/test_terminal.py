"""Job control of `leases` under an interactive shell in a pseudo-terminal."""

import os
import signal
import sys
import unittest
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.project.documentation import ExampleTest
from tests.support.commands import LIMIT_AFTER_START, PATCHED_MAIN, CommandTest, Terminal
from tests.support.slow import slow

RUN: Final = f"{sys.executable} -m leasekit run"
# Counts SIGINTs, and waits long enough to notice a duplicate.
COUNT_INTERRUPTS: Final = """
import os, signal, time
received = []
def record(signum, frame):
    received.append(signum)
signal.signal(signal.SIGINT, record)
print("parent:", os.getppid(), flush=True)
while not received:
    time.sleep(0.01)
time.sleep(0.4)
print("interrupts:", len(received))"""
# Delays forwarding, because two simultaneous signals would be delivered as one.
DELAY_FORWARDING: Final = """
import time
def send_after_delay(process, signum, send=child.Child.send_signal):
    time.sleep(0.2)
    send(process, signum)
child.Child.send_signal = send_after_delay"""


@slow
class TerminalTest(CommandTest):
    def setUp(self) -> None:
        super().setUp()
        self.terminal = Terminal(self)

    def test_ctrl_c_ends_a_shell_loop(self) -> None:
        self.terminal.type(f"for i in 1 2; do {RUN} a -- sh -c 'echo begun; exec sleep 60'; done\n")
        self.terminal.expect("\r\nbegun\r\n")
        self.terminal.type("\x03")
        self.assertNotIn("begun", self.terminal.expect("ready> "))
        self.assertEqual(self.terminal.run(f"{RUN} a true; echo $?"), "0\r\n")

    def test_sigint_reaches_the_command_exactly_once(self) -> None:
        (self.folder / "count.py").write_text(COUNT_INTERRUPTS)
        (self.folder / "patched.py").write_text(PATCHED_MAIN.format(DELAY_FORWARDING))
        for from_keyboard in True, False:
            self.terminal.type(f"{sys.executable} patched.py run a {sys.executable} count.py\n")
            leases_pid = int(self.terminal.expect(r"parent: \d+\r\n").split()[-1])
            if from_keyboard:
                self.terminal.type("\x03")
            else:
                os.kill(leases_pid, signal.SIGINT)
            self.assertIn("interrupts: 1\r\n", self.terminal.expect("ready> "))

    def test_command_can_handle_ctrl_c_and_continue(self) -> None:
        script = "trap heard=yes INT; echo begun; until [ $heard ]; do :; done; read end; exit $end"
        self.terminal.type(f"{RUN} a -- sh -c '{script}'\n")
        self.terminal.expect("\r\nbegun\r\n")
        self.terminal.type("\x03")
        self.terminal.type("42\n")
        self.terminal.expect("ready> ")
        self.assertEqual(self.terminal.run("echo $?"), "42\r\n")

    def test_suspended_run_resumes_unless_superseded(self) -> None:
        # Do not read yet: a process suspended during a read can consume input meant for the shell.
        script = "echo begun; until [ -e awake ]; do :; done; read word; echo got $word"
        for is_superseded, expected in (True, "lost the lease on 'a'"), (False, "got it\r\n"):
            self.terminal.type(f"{RUN} a --ttl 0.2 -- sh -c '{script}'\n")
            self.terminal.expect("\r\nbegun\r\n")
            self.terminal.type("\x1a")
            self.terminal.expect("Stopped.*\r\nready> ")
            if is_superseded:
                self.assertEqual(self.leases("run", "a", "--wait", "9", "-q", "true")[0], 0)
            self.terminal.type("fg\n")
            self.terminal.expect("fg\r\n.*\r\n")
            if not is_superseded:
                (self.folder / "awake").touch()
                self.terminal.type("it\n")
            self.assertIn(expected, self.terminal.expect("ready> "))

    def test_add_can_be_suspended_while_reading_names(self) -> None:
        self.terminal.type(f"{sys.executable} -m leasekit add\n")
        self.terminal.expect("Ctrl-D ends the list\r\n")
        self.terminal.type("\x1a")
        self.terminal.expect("Stopped.*\r\nready> ")
        self.terminal.type("fg\n")
        self.terminal.expect("fg\r\n.*\r\n")
        self.terminal.type("a\n\x04")
        self.terminal.expect("ready> ")
        self.assertEqual(self.query("SELECT name FROM leases_queue"), [("a",)])

    @unittest.skipUnless(sys.platform == "linux", "it requires Linux")
    def test_limit_kills_the_descendants_of_the_command(self) -> None:
        (self.folder / "patched.py").write_text(
            PATCHED_MAIN.format("child.KILL_GRACE_SECONDS = 0.2" + LIMIT_AFTER_START)
        )
        ignore_sigterm = 'trap "" TERM; echo $$ > begun; while :; do sleep 0.02; done'
        (self.folder / "loop.sh").write_text(ignore_sigterm)
        run = f"{sys.executable} patched.py run a -q --limit 0.5"
        self.assertIn("124\r\n", self.terminal.run(f"{run} -- sh -c 'sh loop.sh | cat'; echo $?"))
        process_stat = Path("/proc", self.wait_for_text("begun").strip(), "stat")
        with suppress(FileNotFoundError, ProcessLookupError):  # it can be reaped at any moment
            self.assertIn(") Z", process_stat.read_text())

    def test_hangup_reaches_the_command(self) -> None:
        script = "trap 'echo hung up > end; exit' HUP; echo begun; while :; do sleep 0.02; done"
        self.terminal.type(f'{RUN} a -- sh -c "{script}"\n')
        self.terminal.expect("\r\nbegun\r\n")
        self.terminal.close()
        self.assertEqual(self.wait_for_text("end"), "hung up\n")
        self.assertEqual(self.leases("run", "a", "-q", "--wait", "9", "true"), (0, "", ""))


class SuspendedRunTest(ExampleTest):
    @slow
    def test_resumed_stale_worker_does_not_publish(self) -> None:
        run = "leases run report --output report.md"
        first = f"""{run} --ttl 2s -- sh -c 'echo old > "$LEASE_OUTPUT"; kill -TSTP $PPID'"""
        second = f"""{run} --wait 9s -- sh -c 'echo new > "$LEASE_OUTPUT"'"""
        terminal = Terminal(self)
        self.assertIn("Stopped", terminal.run(first))
        # On a slow machine the lease may already have expired, so the message is optional.
        self.assertRegex(terminal.run(second), r"^(leases: .* held by .*; waiting\r\n)?$")
        self.assertIn("nothing was published", terminal.run("fg"))
        self.assertEqual(terminal.run("cat report.md"), "new\r\n")

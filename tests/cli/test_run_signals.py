"""`leases run` without a terminal: signals, what COMMAND leaves behind, and sudden ends.

python3 -m unittest tests.cli.test_run_signals
"""

from __future__ import annotations

import signal
import sys
import unittest
from typing import Final
from unittest import mock

from leasekit.cli.exits import Interrupted
from leasekit.cli.signals import Signals
from tests.support.commands import CHANGED, LEASES, LIMIT, LIMIT_AFTER_START, CommandTest, Process

# Ends as a polite program does: a signal's name, then its own exit status.
POLITE: Final = """
for name in TERM HUP USR1; do trap "echo $name; exit 7" $name; done
echo > begun; while :; do sleep 0.02; done"""
UNTIL_BEGUN: Final = "until [ -e begun ]; do sleep 0.02; done"
HURRIED: Final = (
    sys.executable,
    "-c",
    CHANGED.format("child.KILL_GRACE_SECONDS = 0.2" + LIMIT_AFTER_START),
)
LIMIT_AFTER_STOP: Final = f"""
from leasekit.lease.block import LeasedBlock
def expire_after_stop(block, expire=LeasedBlock._expire):
    os.waitid(os.P_ALL, 0, os.WSTOPPED | os.WNOWAIT)
    expire(block)
LeasedBlock._expire = expire_after_stop{LIMIT_AFTER_START}"""
# As a container's first process does, it inherits what others have left: PR_SET_CHILD_SUBREAPER.
FIRST: Final = "import ctypes, os, subprocess, sys; ctypes.CDLL(None).prctl(36, 1)"
MACOS: Final = (sys.executable, "-c", CHANGED.format("sys.platform = 'darwin'"))


class ShellTest(CommandTest):
    """A test of shell commands that say when they have begun."""

    def begin(self, command: str, *words: str, program: tuple[str, ...] = LEASES) -> Process:
        """Start a shell command that writes a line to `begun`, and wait for that."""
        (self.folder / "begun").unlink(missing_ok=True)
        process = self.start("run", "a", *words, "--", "sh", "-c", command, program=program)
        self.read("begun")
        return process


class SignalTest(ShellTest):
    """What a signal to `leases` comes to."""

    def test_signals_are_passed_on(self) -> None:
        for name in "TERM", "HUP", "USR1":
            process = self.begin(POLITE)
            process.send_signal(signal.Signals[f"SIG{name}"])
            self.assertEqual(process.communicate(timeout=LIMIT)[0], f"{name}\n")
            self.assertEqual(process.returncode, 7)

    def test_where_an_interrupt_ended_command_it_ends_leases(self) -> None:
        process = self.begin("echo > begun; exec sleep 60")
        process.send_signal(signal.SIGINT)
        self.assertEqual(process.communicate(timeout=LIMIT), ("", ""))
        self.assertEqual(process.returncode, -signal.SIGINT)
        self.assertEqual(self.leases("run", "a", "true"), (0, "", ""))

    def test_one_that_waits_for_others_ends_at_once(self) -> None:
        self.begin(POLITE)
        for number in signal.SIGTERM, signal.SIGINT:
            waiting = self.start("run", "a", "--wait", "1d", "true")
            assert waiting.stderr
            waiting.stderr.readline()
            waiting.send_signal(number)
            self.assertEqual(waiting.communicate(timeout=LIMIT), ("", ""))
            self.assertEqual(waiting.returncode, -number)

    def test_what_was_ignored_from_the_start_stays_so(self) -> None:
        command = "trap '' HUP; exec \"$@\""
        shell = ("sh", "-c", command, "sh", *LEASES)
        process = self.begin(
            "echo > begun; kill -HUP $$; until read a < go; do sleep 0.02; done 2> /dev/null",
            program=shell,
        )
        process.send_signal(signal.SIGHUP)
        (self.folder / "go").write_text("\n")
        self.assertEqual(process.wait(LIMIT), 0)

    @unittest.skipUnless(sys.platform == "linux", "it requires Linux")
    def test_command_is_deaf_to_no_signal(self) -> None:
        before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        self.addCleanup(signal.pthread_sigmask, signal.SIG_SETMASK, before)
        for blocked in 0, 1 << signal.SIGTSTP - 1:  # but to those that we were started deaf to
            found = self.leases("run", "a", "--", "grep", "SigBlk", "/proc/self/status")
            self.assertEqual(found, (0, f"SigBlk:\t{blocked:016x}\n", ""))
            signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTSTP})

    def test_command_ends_by_signals_that_python_ignores(self) -> None:
        found = self.leases("run", "a", "--", "sh", "-c", "kill -PIPE $$; echo went on")
        self.assertEqual(found, (128 + signal.SIGPIPE, "", ""))

    def test_a_status_is_kept_where_children_are_ignored(self) -> None:
        ignoring = """
import os, signal, sys; signal.signal(signal.SIGCHLD, signal.SIG_IGN)
os.execv(sys.executable, [sys.executable, "-m", "leasekit", *sys.argv[1:]])"""
        program = (sys.executable, "-c", ignoring)
        self.assertEqual(self.leases("run", "a", "sh", "-c", "exit 5", program=program)[0], 5)

    def test_one_that_comes_after_the_end_waits_for_what_is_published(self) -> None:
        published = False
        with self.assertRaises(Interrupted) as late, Signals() as signals:
            signals.defer()
            signal.raise_signal(signal.SIGTERM)  # to this thread: another may not let it wait
            published = True
        self.assertEqual((late.exception.signum, published), (signal.SIGTERM, True))

    def test_one_that_command_outlives_ends_the_next_wait(self) -> None:
        with self.assertRaises(Interrupted) as waited, Signals() as signals:
            signals.defer()
            signal.raise_signal(signal.SIGTERM)
            self.assertEqual(signals.poll(), signal.SIGTERM)  # COMMAND has made nothing of it
            signals.sleep(0)
            self.fail("it waits for a database")
        self.assertEqual(waited.exception.signum, signal.SIGTERM)

    @unittest.skipUnless(sys.platform == "linux", "sigtimedwait is used only on Linux")
    def test_resuming_after_sigstop_invents_no_signal(self) -> None:
        sigtimedwait = signal.sigtimedwait

        def resumed_after_timeout(numbers: set[int], timeout: float) -> object:
            uninitialized = signal.struct_siginfo((1, 1, 0, 0, 0, 0, 0))  # reads as SIGHUP
            return uninitialized if timeout else sigtimedwait(numbers, 0)

        with Signals() as signals, mock.patch("signal.sigtimedwait", resumed_after_timeout):
            signals.defer()
            self.assertEqual((signals.poll(), signals.shutdown_signal()), (0, 0))
            signals.sleep(0.01)  # would raise Interrupted

    def test_without_the_sender_of_a_signal_it_works(self) -> None:
        process = self.begin(POLITE, program=MACOS)
        process.send_signal(signal.SIGTERM)
        self.assertEqual((process.communicate(timeout=LIMIT)[0], process.returncode), ("TERM\n", 7))


class LeftTest(ShellTest):
    """What does not end with COMMAND, or not with `leases`."""

    def test_nothing_of_it_works_on_in_the_background(self) -> None:
        last = """trap 'echo ended > report.md; exit' TERM"""
        left = f"({last}; echo > begun; while :; do sleep 0.02; done) & "
        process = self.begin(left + UNTIL_BEGUN)
        self.assertEqual(process.wait(LIMIT), 0)
        self.assertEqual((self.folder / "report.md").read_text(), "ended\n")
        self.assertIn("warning: terminated processes", process.stderr.read())

    def test_who_ignores_its_end_is_killed(self) -> None:
        stubborn = 'trap "" TERM; echo > begun; while :; do sleep 0.02; done'
        process = self.begin(stubborn, "--limit", "0.5", program=HURRIED)
        self.assertEqual(process.wait(LIMIT), 124)
        process = self.begin(f"({stubborn}) & {UNTIL_BEGUN}", program=HURRIED)
        self.assertEqual(process.wait(LIMIT), 0)

    def test_who_is_stopped_hears_of_its_end(self) -> None:
        command = "trap 'echo heard; exit' TERM; echo > begun; kill -STOP $$"
        program = sys.executable, "-c", CHANGED.format(LIMIT_AFTER_STOP)
        limited = "run", "a", "-q", "--limit", "0.2", "--", "sh", "-c", command
        self.assertEqual(self.leases(*limited, program=program)[:2], (124, "heard\n"))

    @unittest.skipUnless(sys.platform == "linux", "only Linux has such containers")
    def test_the_dead_of_a_container_are_not_waited_for(self) -> None:
        careless = f"{FIRST}; sys.exit(subprocess.call(sys.argv[1:]))"
        patient = CHANGED.format("child.KILL_GRACE_SECONDS = 1000")
        program = sys.executable, "-c", careless, sys.executable, "-c", patient
        left = "run", "a", "--", "sh", "-c", "sleep 60 & exit 3"
        self.assertEqual(self.leases(*left, program=program)[0], 3)

    @unittest.skipUnless(sys.platform == "linux", "only Linux has such containers")
    def test_as_the_first_process_it_leaves_no_dead(self) -> None:
        look = "import atexit; atexit.register(lambda: os.waitpid(-1, os.WNOHANG))"
        program = sys.executable, "-c", CHANGED.format(f"{FIRST}; {look}")
        status, _, complained = self.leases(
            "run", "a", "--", "sh", "-c", "sleep 60 &", program=program
        )
        self.assertEqual(status, 0)
        self.assertIn("No child processes", complained)

    def test_what_cannot_be_ended_is_not_waited_for_for_ever(self) -> None:
        deny = "child.os.kill = child.os.killpg = lambda *_: exec('raise PermissionError')"
        program = sys.executable, "-c", CHANGED.format(f"child.KILL_GRACE_SECONDS = 0.1; {deny}")
        self.assertEqual(self.leases("run", "a", "-q", "true", program=program), (0, "", ""))

    def test_after_a_kill_command_works_on_and_cannot_publish(self) -> None:
        write = (
            "echo > begun; until read a < go; do sleep 0.02; done 2> /dev/null; "
            'echo old > "$LEASE_OUTPUT" || echo "refused" > end'
        )
        process = self.begin(write, "--output", "report.md", "--ttl", "0.2")
        process.kill()
        copy = "cp", "/dev/null", "{output}"
        status = self.leases("run", "a", "-q", "--wait", "9", "--output", "report.md", *copy)[0]
        (self.folder / "go").write_text("\n")
        self.assertEqual((status, self.read("end")), (0, "refused\n"))
        self.assertEqual((self.folder / "report.md").read_text(), "")

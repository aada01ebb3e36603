"""How `leases run` handles and forwards signals when it has no terminal."""

import signal
import sys
import unittest
from typing import Final
from unittest import mock

from leasekit.cli.exits import Interrupted
from leasekit.cli.process.signals import Signals
from tests.cli.processes import ScriptTestCase
from tests.support.commands import (
    LEASES,
    TIMEOUT_SECONDS,
    patched_leases,
)
from tests.support.slow import slow

# On a signal, prints its name and exits with status 7.
REPORT_SIGNAL: Final = """
for name in TERM HUP USR1; do trap "echo $name; exit 7" $name; done
echo > begun; while :; do sleep 0.02; done"""
MACOS: Final = patched_leases("sys.platform = 'darwin'")


class SignalTest(ScriptTestCase):
    @slow
    def test_signals_are_forwarded(self) -> None:
        for name in "TERM", "HUP", "USR1":
            process = self.start_script(REPORT_SIGNAL)
            process.send_signal(signal.Signals[f"SIG{name}"])
            self.assertEqual(process.communicate(timeout=TIMEOUT_SECONDS)[0], f"{name}\n")
            self.assertEqual(process.returncode, 7)

    @slow
    def test_status_0_after_a_shutdown_signal_publishes_and_records_nothing(self) -> None:
        script = "trap 'exit 0' INT HUP; echo half; echo > begun; while :; do sleep 0.02; done"
        for options, signum, status in (
            (("--once",), signal.SIGINT, 125),
            (("--output", "out", "--stdout"), signal.SIGHUP, 125),
            ((), signal.SIGINT, 0),
        ):
            process = self.start_script(script, "--quiet", *options)
            process.send_signal(signum)
            stderr = process.communicate(timeout=TIMEOUT_SECONDS)[1]
            self.assertEqual((process.returncode, signum.name in stderr), (status, bool(status)))
        (kept,) = self.folder.rglob("out")
        self.assertEqual((kept.parent.name, kept.read_text()), (".out.kept-refused", "half\n"))

    @slow
    def test_grace_lets_the_command_finish_or_else_stops_it(self) -> None:
        output = self.folder / "out"
        for grace, seconds, status, text in ("60", 0.3, 0, "0.3\n"), ("0.1", 60, -15, "0.3\n"):
            write = f'echo {seconds} >> "$LEASE_OUTPUT"'
            script = f"trap : TERM; echo > begun; sleep {seconds}; {write}"
            process = self.start_script(script, "--output", "out", "--grace", grace)
            process.terminate()
            self.assertEqual((process.wait(TIMEOUT_SECONDS), output.read_text()), (status, text))
            process = self.start(
                "edit", "out", "--grace", grace, "sh", "-c", f"kill $PPID; {script}"
            )
            self.assertEqual(
                (process.wait(TIMEOUT_SECONDS), output.read_text()),
                (status, text * 2 if status == 0 else text),
            )
            output.write_text(text)

    @slow
    def test_sigint_that_kills_the_command_also_kills_leases(self) -> None:
        process = self.start_script("echo > begun; exec sleep 60")
        process.send_signal(signal.SIGINT)
        self.assertEqual(process.communicate(timeout=TIMEOUT_SECONDS), ("", ""))
        self.assertEqual(process.returncode, -signal.SIGINT)
        self.assertEqual(self.leases("run", "a", "true"), (0, "", ""))

    @slow
    def test_signal_interrupts_the_wait_for_a_lease(self) -> None:
        self.start_script(REPORT_SIGNAL)
        for signum in signal.SIGTERM, signal.SIGINT:
            waiter = self.start("run", "a", "--wait", "1d", "true")
            waiter.stderr.readline()
            waiter.send_signal(signum)
            self.assertEqual(waiter.communicate(timeout=TIMEOUT_SECONDS), ("", ""))
            self.assertEqual(waiter.returncode, -signum)

    @slow
    def test_signal_ignored_at_startup_stays_ignored(self) -> None:
        command = "trap '' HUP; exec \"$@\""
        shell = ("sh", "-c", command, "sh", *LEASES)
        process = self.start_script(
            "echo > begun; kill -HUP $$; until read a < go; do sleep 0.02; done 2> /dev/null",
            program=shell,
        )
        process.send_signal(signal.SIGHUP)
        (self.folder / "go").write_text("\n")
        self.assertEqual(process.wait(TIMEOUT_SECONDS), 0)

    @slow
    @unittest.skipUnless(sys.platform == "linux", "it requires Linux")
    def test_command_inherits_the_original_signal_mask(self) -> None:
        before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        self.addCleanup(signal.pthread_sigmask, signal.SIG_SETMASK, before)
        argv = "run", "a", "--", "grep", "SigBlk", "/proc/self/status"
        self.assertEqual(self.leases(*argv), (0, f"SigBlk:\t{0:016x}\n", ""))
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTSTP})
        mask = 1 << (signal.SIGTSTP - 1)
        self.assertEqual(self.leases(*argv), (0, f"SigBlk:\t{mask:016x}\n", ""))

    @slow
    def test_command_does_not_inherit_ignored_sigpipe(self) -> None:
        result = self.leases("run", "a", "--", "sh", "-c", "kill -PIPE $$; echo went on")
        self.assertEqual(result, (128 + signal.SIGPIPE, "", ""))

    @slow
    def test_exit_status_is_kept_if_sigchld_was_ignored(self) -> None:
        ignore_sigchld = """
import os, signal, sys; signal.signal(signal.SIGCHLD, signal.SIG_IGN)
os.execv(sys.executable, [sys.executable, "-m", "leasekit", *sys.argv[1:]])"""
        program = (sys.executable, "-c", ignore_sigchld)
        self.assertEqual(self.leases("run", "a", "sh", "-c", "exit 5", program=program)[0], 5)

    def test_signal_is_deferred_until_publishing_has_finished(self) -> None:
        published = False
        with self.assertRaises(Interrupted) as caught, Signals() as signals:
            signals.defer()
            signal.raise_signal(signal.SIGTERM)  # not os.kill: other threads may not block it
            published = True
        self.assertEqual((caught.exception.signum, published), (signal.SIGTERM, True))

    def test_forwarded_sigterm_interrupts_the_next_sleep(self) -> None:
        with self.assertRaises(Interrupted) as caught, Signals() as signals:
            signals.defer()
            signal.raise_signal(signal.SIGTERM)
            self.assertEqual(signals.poll(), signal.SIGTERM)  # forwarded, but COMMAND survives
            signals.sleep(0)
            self.fail("the sleep was not interrupted")
        self.assertEqual(caught.exception.signum, signal.SIGTERM)

    @unittest.skipUnless(sys.platform == "linux", "sigtimedwait is used only on Linux")
    def test_resuming_after_sigstop_invents_no_signal(self) -> None:
        sigtimedwait = signal.sigtimedwait

        def resumed_after_timeout(signums: set[int], timeout: float) -> object:
            uninitialized = signal.struct_siginfo((1, 1, 0, 0, 0, 0, 0))  # reads as SIGHUP
            return uninitialized if timeout else sigtimedwait(signums, 0)

        with Signals() as signals, mock.patch("signal.sigtimedwait", resumed_after_timeout):
            signals.defer()
            self.assertEqual((signals.poll(), signals.shutdown_signal()), (0, 0))
            signals.sleep(0.01)  # would raise Interrupted

    @slow
    def test_signals_are_forwarded_on_macos(self) -> None:
        process = self.start_script(REPORT_SIGNAL, program=MACOS)
        process.send_signal(signal.SIGTERM)
        self.assertEqual(
            (process.communicate(timeout=TIMEOUT_SECONDS)[0], process.returncode), ("TERM\n", 7)
        )

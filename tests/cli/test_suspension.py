"""Ctrl-Z suspends `leases` promptly, but never inside a transaction."""

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from typing import Final
from unittest import mock
from urllib.parse import urlencode, urljoin
from urllib.request import HTTPCookieProcessor, ProxyHandler, Request, build_opener

from leasekit import add, hold
from tests.cli.processes import wait_until_stopped, write_lock
from tests.dashboard.support import Document
from tests.support.commands import LEASES, CommandTest, Process, patched_leases, terminate_process
from tests.support.slow import slow

# The renewal thread creates a marker file in each transaction, and pauses there.
SLOW_TRANSACTIONS: Final = """
import leases, pathlib, threading, time
check = leases._Database.check_file
def pause_then_check(database):
    is_main = threading.current_thread() is threading.main_thread()
    if database.connection.in_transaction and not is_main:
        pathlib.Path("in_transaction").touch()
        time.sleep(0.03)
    check(database)
leases._Database.check_file = pause_then_check"""
# Every renewal is refused, as after a long pause, so the lease expires and is claimed again.
REFUSE_RENEWALS: Final = """
from leasekit.records.leases import grants
grants.renew = lambda *_: None"""
# Creates a marker file when `leases` waits for a lease or for the database.
REPORT_WAITING: Final = """
import pathlib
def report_then_sleep(signals, seconds, sleep=child.Signals.sleep):
    pathlib.Path("waiting").touch()
    sleep(signals, seconds)
child.Signals.sleep = report_then_sleep"""
# Handles no signal until COMMAND has exited, as can happen on a busy machine.
DELAY_SIGNALS: Final = """
import os
def wait_for_exit(signals):
    os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT)
    return 0
child.Signals.poll = wait_for_exit"""


@slow
class SuspensionTest(CommandTest):
    def start_as_shell_job(
        self, *argv: str, program: tuple[str, ...] = LEASES, stdout: int | None = None
    ) -> Process:
        """Start `leases` as a shell would. In a new session, SIGTSTP would have no effect."""
        process = subprocess.Popen(
            (*program, *argv),
            text=True,
            stdout=stdout,
            env=self.environment,
            cwd=self.folder,
            preexec_fn=os.setpgrp,
        )
        self.addCleanup(terminate_process, process)
        return process

    def suspend_during_renewal(self, patch: str, *signums: signal.Signals) -> None:
        """Send each signal during a renewal, and assert that the process stops without the lock."""
        program = patched_leases(patch)
        command = "until [ -e go ]; do sleep 0.02; done"
        process = self.start_as_shell_job(
            "run", "a", "--ttl", "0.3", "--", "sh", "-c", command, program=program
        )
        marker = self.folder / "in_transaction"
        for signum in signums:
            marker.unlink(missing_ok=True)
            self.wait_until(marker.exists, "a renewal is in progress")
            process.send_signal(signum)
            wait_until_stopped(self, process)
            self.assertFalse(self.is_locked())
            process.send_signal(signal.SIGCONT)
        (self.folder / "go").touch()
        self.assertEqual(process.wait(), 0)

    def test_suspension_waits_for_a_renewal_to_commit(self) -> None:
        # A terminal sends the last two when a background job reads or writes.
        self.suspend_during_renewal(
            SLOW_TRANSACTIONS, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU
        )

    def test_suspension_waits_for_a_reclaim_to_commit(self) -> None:
        self.suspend_during_renewal(SLOW_TRANSACTIONS + REFUSE_RENEWALS, signal.SIGTSTP)
        ((epoch,),) = self.query("SELECT epoch FROM lease")
        self.assertGreater(epoch, 1, "the lease was never claimed again")

    def test_suspension_waits_for_an_action_of_the_dashboard(self) -> None:
        add("a", db=self.db)
        program = patched_leases(SLOW_TRANSACTIONS.replace("0.03", "0.7"))  # longer than its poll
        process = self.start_as_shell_job(
            "dashboard", "-q", program=program, stdout=subprocess.PIPE
        )
        browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())
        url = process.stdout.readline().strip()
        browser.open(url).close()
        url = urljoin(url, "job?name=a")
        with browser.open(url) as page:
            (form,) = Document(url, page.status, {}, page.read().decode()).forms["Cancel job"]
        request = Request(url, urlencode(form).encode(), {"Sec-Fetch-Site": "same-origin"})
        (marker := self.folder / "in_transaction").unlink(missing_ok=True)
        with ThreadPoolExecutor() as pool:
            response = pool.submit(browser.open, request)
            self.wait_until(lambda: marker.exists() and self.is_locked(), "the action has begun")
            process.send_signal(signal.SIGTSTP)
            wait_until_stopped(self, process)
            was_locked = self.is_locked()
            process.send_signal(signal.SIGCONT)
            response.result().close()
        self.assertFalse(was_locked)

    def test_waiting_process_can_be_suspended(self) -> None:
        add("a", db=self.db)
        program = patched_leases(REPORT_WAITING)
        run = "run", "a", "-q", "--wait", "9", "--ttl", "0.1"
        for argv, obstacle in (
            (run, hold("a", db=self.db)),
            (run, write_lock(self.db)),
            (("work",), hold("a", db=self.db)),
        ):
            with obstacle:
                process = self.start_as_shell_job(*argv, "touch", "done", program=program)
                self.wait_until((self.folder / "waiting").exists, "the process is waiting")
                process.send_signal(signal.SIGTSTP)
                wait_until_stopped(self, process)
            process.send_signal(signal.SIGCONT)
            self.assertEqual(process.wait(), 0)
            for name in "waiting", "done":
                (self.folder / name).unlink()

    def test_process_can_be_suspended_on_macos(self) -> None:
        macos = patched_leases("sys.platform = 'darwin'" + REPORT_WAITING)
        command = "echo > begun; until [ -e go ]; do sleep 0.02; done"
        with hold("a", db=self.db):
            argv = "run", "a", "-q", "--wait", "9", "--", "sh", "-c", command
            process = self.start_as_shell_job(*argv, program=macos)
            self.wait_until((self.folder / "waiting").exists, "the process is waiting")
            process.send_signal(signal.SIGTSTP)
            wait_until_stopped(self, process)
        process.send_signal(signal.SIGCONT)
        self.wait_for_text("begun")
        process.send_signal(signal.SIGTSTP)
        wait_until_stopped(self, process)
        process.send_signal(signal.SIGCONT)
        (self.folder / "go").touch()
        self.assertEqual(process.wait(), 0)

    def test_pending_suspension_takes_effect_before_publishing(self) -> None:
        program = patched_leases(DELAY_SIGNALS)
        file = self.folder / "report.md"
        command = 'echo old > "$LEASE_OUTPUT"; kill -TSTP $PPID'
        process = self.start_as_shell_job(
            "run", "a", "--output", file.name, "sh", "-c", command, program=program
        )
        wait_until_stopped(self, process)
        self.assertFalse(file.exists())
        process.send_signal(signal.SIGCONT)
        self.assertEqual((process.wait(), file.read_text()), (0, "old\n"))

    def test_main_restores_signal_handling_on_return(self) -> None:
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        self.run_in_process("add", "a")
        self.assertEqual(signal.pthread_sigmask(signal.SIG_BLOCK, ()), blocked)
        with (
            mock.patch("leasekit.util.suspension._suspension_lock") as lock,
            hold("a", db=self.db),
        ):
            pass
        lock.__enter__.assert_not_called()  # a forked child could inherit it locked

    def test_status_blocked_on_a_full_pipe_can_be_suspended(self) -> None:
        add(*(f"{number:0999}" for number in range(99)), db=self.db)  # more than a pipe holds
        process = self.start_as_shell_job("status", "--json", stdout=subprocess.PIPE)
        process.stdout.read(1)
        process.send_signal(signal.SIGTSTP)
        wait_until_stopped(self, process)
        process.send_signal(signal.SIGCONT)
        self.assertIn('"jobs"', process.communicate()[0])

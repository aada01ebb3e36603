"""A worker that is stopped: never within a transaction by Ctrl-Z; by others, it is named.

python3 -m unittest tests.cli.test_suspension
"""

from __future__ import annotations

import os
import signal
import sqlite3
import subprocess
import sys
import unittest
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final
from unittest import mock

from leasekit import add, hold
from leasekit.backends.lock_holder import (
    _command_summary,
    _read_proc,
    describe_lock_holder,
    explain_error,
)
from tests.support.commands import CHANGED, LEASES, CommandTest, Process, end

# Each renewal says that it is in the midst of its transaction, and stays there for a moment.
SLOW: Final = """
import leases, pathlib, threading, time
check = leases._Database._check_file
def late(database):
    is_main = threading.current_thread() is threading.main_thread()
    if database.connection.in_transaction and not is_main:
        pathlib.Path("within").touch()
        time.sleep(0.03)
    check(database)
leases._Database._check_file = late"""
# No renewal comes in time, as after a pause, and so the lease is claimed again.
LATE: Final = """
from leasekit.backends import sqlite as file
file._SessionLeaseTable.renew = lambda *_, **__: None"""
WAITS: Final = """
sleep = child.Signals.sleep
child.Signals.sleep = lambda *given: (open("waits", "w").close(), sleep(*given))"""
# Heeds no signal before COMMAND has ended, as on a busy machine.
BUSY: Final = """
import os
child.Signals.poll = lambda _: os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT) and 0"""
# Has four databases locked: as SQLite does it with a log and without, and by locks that last.
LOCKED: Final = """
import os, signal, sqlite3, threading, time
from leases import LeaseTable
open("/proc/self/comm", "w").write("job (1)")  # as if that were the program's name
plain = []
for name, mode, how in (
    ("log.db", "wal", "IMMEDIATE"),
    ("journal.db", "delete", "IMMEDIATE"),
    ("whole.db", "delete", "EXCLUSIVE"),
):
    plain.append(sqlite3.connect(name, isolation_level=None))
    plain[-1].execute(f"PRAGMA journal_mode = {mode}")
    plain[-1].execute(f"BEGIN {how}")
threading.Thread(target=time.sleep, args=(60,), daemon=True).start()
with LeaseTable("jobs.db") as table, table.together():
    os.kill(os.getpid(), signal.SIGSTOP)"""


class StoppedTest(CommandTest):
    """What others meet while a process is stopped."""

    def begin(
        self, *words: str, program: tuple[str, ...] = LEASES, stdout: int | None = None
    ) -> Process:
        """Start it as a shell does: whom no shell could wake, Ctrl-Z does not stop."""
        process = subprocess.Popen(
            (*program, *words),
            text=True,
            stdout=stdout,
            env=self.environment,
            cwd=self.folder,
            preexec_fn=os.setpgrp,
        )
        self.addCleanup(end, process)
        return process

    def await_stop(self, process: Process) -> None:
        """Wait until a process is stopped."""
        how = os.WSTOPPED | os.WNOHANG
        self.until(lambda: os.waitid(os.P_PID, process.pid, how), "it is stopped")

    def stop_within(self, changes: str, *numbers: signal.Signals) -> None:
        """Stop it by each signal in the midst of a transaction of the background's."""
        slow = sys.executable, "-c", CHANGED.format(changes)
        command = "until [ -e go ]; do sleep 0.02; done"
        process = self.begin("run", "a", "--ttl", "0.3", "--", "sh", "-c", command, program=slow)
        within = self.folder / "within"
        for number in numbers:
            within.unlink(missing_ok=True)
            self.until(within.exists, "it renews")
            process.send_signal(number)
            self.await_stop(process)
            self.assertFalse(self.is_locked())
            process.send_signal(signal.SIGCONT)
        (self.folder / "go").touch()
        self.assertEqual(process.wait(), 0)

    def test_ctrl_z_waits_for_the_end_of_a_renewal(self) -> None:
        # By a key, or by a terminal.
        self.stop_within(SLOW, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU)

    def test_and_for_that_of_a_claim_after_a_pause(self) -> None:
        self.stop_within(SLOW + LATE, signal.SIGTSTP)

    def test_ctrl_z_stops_one_that_waits(self) -> None:
        add("a", db=self.db)
        waits = sys.executable, "-c", CHANGED.format(WAITS)
        run = "run", "a", "-q", "--wait", "9", "--ttl", "0.1"
        for words, meanwhile in (
            (run, hold("a", db=self.db)),
            (run, self.locked()),
            (("work",), hold("a", db=self.db)),
        ):
            with meanwhile:
                process = self.begin(*words, "touch", "done", program=waits)
                self.until((self.folder / "waits").exists, "it waits")
                process.send_signal(signal.SIGTSTP)
                self.await_stop(process)
            process.send_signal(signal.SIGCONT)
            self.assertEqual(process.wait(), 0)
            for name in "waits", "done":
                (self.folder / name).unlink()

    def test_ctrl_z_does_the_same_on_macos(self) -> None:
        macos = sys.executable, "-c", CHANGED.format("sys.platform = 'darwin'" + WAITS)
        command = "echo > begun; until [ -e go ]; do sleep 0.02; done"
        with hold("a", db=self.db):
            words = "run", "a", "-q", "--wait", "9", "--", "sh", "-c", command
            process = self.begin(*words, program=macos)
            self.until((self.folder / "waits").exists, "it waits")
            process.send_signal(signal.SIGTSTP)
            self.await_stop(process)
        process.send_signal(signal.SIGCONT)
        self.read("begun")
        process.send_signal(signal.SIGTSTP)
        self.await_stop(process)
        process.send_signal(signal.SIGCONT)
        (self.folder / "go").touch()
        self.assertEqual(process.wait(), 0)

    def test_what_command_asks_for_at_its_end_comes_before_its_file(self) -> None:
        busy, file = (sys.executable, "-c", CHANGED.format(BUSY)), self.folder / "report.md"
        command = 'echo old > "$LEASE_OUTPUT"; kill -TSTP $PPID'
        process = self.begin("run", "a", "--output", file.name, "sh", "-c", command, program=busy)
        self.await_stop(process)
        self.assertFalse(file.exists())
        process.send_signal(signal.SIGCONT)
        self.assertEqual((process.wait(), file.read_text()), (0, "old\n"))

    def test_nothing_of_that_is_left_after_the_command(self) -> None:
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        self.here("add", "a")
        self.assertEqual(signal.pthread_sigmask(signal.SIG_BLOCK, ()), blocked)
        with (
            mock.patch("leasekit.backends.suspension._suspension_lock") as lock,
            hold("a", db=self.db),
        ):
            pass
        lock.__enter__.assert_not_called()  # a fork would keep it for ever

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keep the database from all others during a block."""
        with closing(sqlite3.connect(self.db, isolation_level=None)) as writer:
            writer.execute("BEGIN IMMEDIATE")
            yield

    def test_ctrl_z_stops_a_status_that_nobody_reads(self) -> None:
        add(*(f"{number:0999}" for number in range(99)), db=self.db)  # more than a pipe holds
        process = self.begin("status", "--json", stdout=subprocess.PIPE)
        assert process.stdout
        process.stdout.read(1)
        process.send_signal(signal.SIGTSTP)
        self.await_stop(process)
        process.send_signal(signal.SIGCONT)
        self.assertIn('"jobs"', process.communicate()[0])

    @unittest.skipUnless(sys.platform == "linux", "it requires Linux")
    def test_who_is_stopped_within_a_transaction_is_named(self) -> None:
        process = self.start("\udcff", program=(sys.executable, "-c", LOCKED))  # no UTF-8
        self.await_stop(process)
        named = f"process {process.pid} ({sys.executable} -c"
        woken = f"holds the write lock and is stopped; resume it with `kill -CONT {process.pid}`\n"
        (self.folder / "link.db").symlink_to("log.db")
        for name in "log.db", "link.db", "journal.db", "whole.db", "jobs.db":
            self.assertIn(named, describe_lock_holder(str(self.folder / name), only_stopped=True))
        for words in ("run", "a", "--ttl", "0.1", "true"), ("status",):
            complained = self.here(*words)[2]
            self.assertIn(named, complained)
            self.assertTrue(complained.endswith(woken), complained)
        process.send_signal(signal.SIGCONT)
        self.assertEqual(process.wait(), 0)
        self.assertEqual(describe_lock_holder(str(self.db)), "")

    @unittest.skipUnless(sys.platform == "linux", "it requires Linux")
    def test_who_merely_writes_is_named_to_those_it_keeps_out(self) -> None:
        add("a", db=self.db)
        with self.locked():
            self.assertEqual(self.here("status")[2], "")
            told = describe_lock_holder(str(self.db))
            self.assertRegex(told, rf"^process {os.getpid()} \(.+\) holds the write lock$")
            with mock.patch("os.major", return_value=0):  # as on btrfs, where a lock has another
                self.assertEqual(describe_lock_holder(str(self.db)), told)
            with mock.patch("os.major", return_value=4095):  # the same number on another disk
                self.assertEqual(describe_lock_holder(str(self.db)), "")
            broken = f"file is not a database (database: {self.db})"  # no lock is to blame
            self.assertEqual(explain_error(sqlite3.DatabaseError(broken)), broken)

    @unittest.skipUnless(sys.platform == "linux", "it requires Linux")
    def test_a_lock_that_one_listing_omits_is_still_found(self) -> None:
        add("a", db=self.db)
        listings = ["1: POSIX  ADVISORY  READ 1 00:00:1 0 0\n" * 200]

        def read(path: str) -> str:
            return listings.pop() if path == "/proc/locks" and listings else _read_proc(path)

        with self.locked(), mock.patch("leasekit.backends.lock_holder._read_proc", read):
            self.assertIn(f"process {os.getpid()} ", describe_lock_holder(str(self.db)))

    @unittest.skipUnless(sys.platform == "linux", "it requires Linux")
    def test_a_command_is_named_as_it_was_typed(self) -> None:
        number = str(self.start("add", "-q", "--db", "jobs.db").pid)  # waits for names
        self.until(lambda: _command_summary(number), "the system knows its command")
        self.assertEqual(_command_summary(number), "leases add -q")

"""Messages identify the process that holds SQLite's write lock."""

import os
import signal
import sqlite3
import sys
import unittest
from typing import Final
from unittest import mock

from leasekit import add
from leasekit.backends.sqlite.lock_holder import (
    _command_summary,
    describe_lock_holder,
    explain_error,
    read_proc,
)
from tests.cli.processes import wait_until_stopped, write_lock
from tests.support.commands import CommandTest
from tests.support.slow import slow

# Stops while it holds four write locks: three kinds of SQLite's own, and that of a LeaseTable.
STOP_WITH_LOCKS: Final = """
import os, signal, sqlite3, threading, time
from leases import LeaseTable
open("/proc/self/comm", "w").write("job (1)")  # a process name that is hard to parse
connections = []
for name, mode, begin_mode in (
    ("log.db", "wal", "IMMEDIATE"),
    ("journal.db", "delete", "IMMEDIATE"),
    ("whole.db", "delete", "EXCLUSIVE"),
):
    connection = sqlite3.connect(name, isolation_level=None)
    connection.execute(f"PRAGMA journal_mode = {mode}")
    connection.execute(f"BEGIN {begin_mode}")
    connections.append(connection)
threading.Thread(target=time.sleep, args=(60,), daemon=True).start()
with LeaseTable("jobs.db") as table, table.together():
    os.kill(os.getpid(), signal.SIGSTOP)"""


@unittest.skipUnless(sys.platform == "linux", "it requires Linux")
class LockHolderTest(CommandTest):
    @slow
    def test_stopped_lock_holder_is_identified(self) -> None:
        invalid_utf8 = "\udcff"
        process = self.start(invalid_utf8, program=(sys.executable, "-c", STOP_WITH_LOCKS))
        wait_until_stopped(self, process)
        holder = f"process {process.pid} ({sys.executable} -c"
        advice = f"holds the write lock and is stopped; resume it with `kill -CONT {process.pid}`\n"
        (self.folder / "link.db").symlink_to("log.db")
        for name in "log.db", "link.db", "journal.db", "whole.db", "jobs.db":
            self.assertIn(holder, describe_lock_holder(str(self.folder / name), only_stopped=True))
        for argv in ("run", "a", "--ttl", "0.1", "true"), ("status",):
            stderr = self.run_in_process(*argv)[2]
            self.assertIn(holder, stderr)
            self.assertTrue(stderr.endswith(advice), stderr)
        process.send_signal(signal.SIGCONT)
        self.assertEqual(process.wait(), 0)
        self.assertEqual(describe_lock_holder(str(self.db)), "")

    def test_running_lock_holder_is_reported_only_for_lock_errors(self) -> None:
        add("a", db=self.db)
        with write_lock(self.db):
            self.assertEqual(self.run_in_process("status")[2], "")
            description = describe_lock_holder(str(self.db))
            self.assertRegex(description, rf"^process {os.getpid()} \(.+\) holds the write lock$")
            with mock.patch("os.minor", return_value=4095):  # on btrfs, the device numbers differ
                self.assertEqual(describe_lock_holder(str(self.db)), description)
                with mock.patch("os.path.samestat", return_value=False):  # only the inode is equal
                    self.assertEqual(describe_lock_holder(str(self.db)), "")
            message = f"file is not a database (database: {self.db})"  # not caused by a lock
            self.assertEqual(explain_error(sqlite3.DatabaseError(message)), message)

    def test_lock_missing_from_one_listing_is_still_found(self) -> None:
        add("a", db=self.db)
        listings = ["1: POSIX  ADVISORY  READ 1 00:00:1 0 0\n" * 200]

        def read(path: str) -> str:
            return listings.pop() if path == "/proc/locks" and listings else read_proc(path)

        with (
            write_lock(self.db),
            mock.patch("leasekit.backends.sqlite.lock_holder.read_proc", read),
        ):
            self.assertIn(f"process {os.getpid()} ", describe_lock_holder(str(self.db)))

    def test_command_summary_allows_spaces_in_the_path_of_the_program(self) -> None:
        python = self.folder / "my python"
        python.touch()
        for command_line, summary in {
            "/my env/python\0-m\0leasekit\0work\0-q\0true\0": "leases work -q",
            "/my env/python\0/my env/leases\0work\0": "leases work",
            f"{python}\0worker.py\0mail\0secret\0": f"{python} worker.py mail",
            "title of worker secret\0": "title of worker",
            "python\0-c\0import os\nos.pause()\0": "python -c import",
        }.items():
            with mock.patch(
                "leasekit.backends.sqlite.lock_holder.read_proc", return_value=command_line
            ):
                self.assertEqual(_command_summary("1"), summary)

    def test_command_summary_shows_leases_instead_of_python(self) -> None:
        pid = str(self.start("add", "-q", "--db", "jobs.db").pid)  # blocks on stdin
        self.wait_until(lambda: _command_summary(pid), "/proc shows the command line")
        self.assertEqual(_command_summary(pid), "leases add -q")

#!/usr/bin/env python3
"""Provoke SQLite's WAL-reset bug during the checkpoint of an idle worker.

A checkpoint reads the WAL's header, unmaps the database, and then uses that header. strace delays
munmap, and the application commits in that gap. If its commit restarts the WAL, the checkpoint
marks frames of the new WAL as copied, and they are lost. The control is a worker
that has neither of the two locks that prevent this.
"""

import os
import sqlite3
import subprocess
import sys
import time
import unittest
from contextlib import closing
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

import leases
from leasekit.backends.sqlite import idle_checkpoint
from leasekit.backends.sqlite.backend import SQLiteBackend
from tests.core.helpers import on_platform
from tests.faults.crash.harness import TIMEOUT_SECONDS, scratch_directory, strace_skip_reason

DELAY_SECONDS = 0.4
FILL = "UPDATE filler SET body = randomblob(400000)"


def pause(step):
    """Tell the test what comes next, and wait for its permission."""
    print(step, flush=True)
    sys.stdin.readline()


def run_worker(path, mode):
    class MappedConnection(sqlite3.Connection):
        def execute(self, sql, *arguments):
            if sql == leases.FULL_FSYNC:  # the first statement of the checkpoint's connection
                super().execute("PRAGMA mmap_size = 100000000")
                super().execute("SELECT * FROM important").fetchall()
                pause("mapped")
            elif "wal_checkpoint" in sql:
                if "reader" not in mode:
                    Path(f"{path}-shm").read_bytes()  # drops the reader's lock
                pause("checkpoint")
            return super().execute(sql, *arguments)

    def connect(*arguments, real=sqlite3.connect, **options):
        return real(*arguments, **options, factory=MappedConnection)

    with on_platform("linux" if "second lock" in mode else "darwin"):
        session = SQLiteBackend(path).session(0)
    with mock.patch.multiple(idle_checkpoint, MAX_FRAMES=0, MAX_PASSES=1, CHECK_SECONDS=0):
        session.poll(("SELECT 1", {}))  # only the second check starts a checkpoint
        with mock.patch.object(sqlite3, "connect", connect):
            session.poll(("SELECT 1", {}))


class WalResetTest(unittest.TestCase):
    def setUp(self):
        if not leases.MANUAL_CHECKPOINTS:
            self.skipTest("this version of SQLite does not have the bug")
        if reason := strace_skip_reason():
            self.skipTest(reason)

    def loses_a_commit(self, mode, copied_before):
        """Race with a worker. Another checkpoint copies the WAL before one of its steps."""
        with scratch_directory() as directory:
            path = str(directory / "jobs.db")
            with leases.LeaseTable(path) as table:
                leases.FencedSink(table)
            with closing(sqlite3.connect(path, isolation_level=None)) as application:
                application.executescript(
                    "PRAGMA wal_autocheckpoint = 0;"
                    "CREATE TABLE filler (body); CREATE TABLE important (number);"
                    f"INSERT INTO filler VALUES (''); {FILL}; PRAGMA wal_checkpoint; {FILL}"
                )
                self.race(application, path, mode, copied_before)
                application.execute("INSERT INTO important VALUES (1)")
                application.executescript(f"{FILL}; {FILL}; {FILL}; PRAGMA wal_checkpoint")
            with closing(sqlite3.connect(path)) as connection:
                try:
                    return connection.execute("SELECT * FROM important").fetchall() != [(1,)]
                except sqlite3.DatabaseError:
                    return True

    def race(self, application, path, mode, copied_before):
        delay = f"inject=munmap:delay_enter={round(DELAY_SECONDS * 1e6)}:when=1"
        command = [sys.executable, __file__, "--worker", path, mode]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(command, text=True, **pipes) as worker:
            self.assertEqual(worker.stdout.readline(), "mapped\n")
            # This takes the first slot. A reader there is safe even without its lock, because a
            # restart sets the mark of that slot to 0.
            earlier_reader = sqlite3.connect(path)
            earlier_reader.executescript("BEGIN; SELECT * FROM important")
            application.execute(FILL)  # makes the checkpoint unmap the database
            if copied_before == "reader":
                earlier_reader.close()
                application.execute("PRAGMA wal_checkpoint").fetchall()
            print(file=worker.stdin, flush=True)
            self.assertEqual(worker.stdout.readline(), "checkpoint\n")
            earlier_reader.close()
            application.execute("PRAGMA wal_checkpoint").fetchall()
            strace = ["strace", "-o", os.devnull, "-e", delay, "-p", str(worker.pid)]
            with subprocess.Popen(strace, stderr=subprocess.PIPE) as tracer:
                self.assertIn(b"attached", tracer.stderr.readline())
                print(file=worker.stdin, flush=True)
                time.sleep(DELAY_SECONDS / 2)
                application.execute("INSERT INTO filler VALUES ('')")
                self.assertEqual(worker.wait(TIMEOUT_SECONDS), 0)

    def test_checkpoint_without_the_locks_loses_a_commit(self):
        self.assertTrue(self.loses_a_commit("neither", "checkpoint"))

    def test_idle_worker_loses_no_commit(self):
        for mode in "reader", "second lock", "reader and second lock":
            for copied_before in "reader", "checkpoint":
                with self.subTest(mode, copied_before=copied_before):
                    self.assertFalse(self.loses_a_commit(mode, copied_before))


if __name__ == "__main__":
    if sys.argv[1:2] == ["--worker"]:
        run_worker(*sys.argv[2:])
    else:
        unittest.main()

"""File locking on platforms without OFD locks, simulated by patching system calls."""

from __future__ import annotations

import errno
import gc
import itertools
import os
import sqlite3
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import leases
from leases import Lease, LeaseTable
from tests.core.helpers import (
    JOURNAL_MODES,
    POSIX,
    RIVAL,
    STAYS,
    WAYS,
    BesideTest,
    claim,
    copy_folder,
    multithreaded,
    on_platform,
)
from tests.support.core import DatabaseTest, Time, in_a_thread, waiting


class WindowsTest(DatabaseTest):
    """Where a file's locks belong to whoever opened it, nothing has to last."""

    def test_blocks_and_threads_need_none_of_the_calls_that_it_lacks(self) -> None:
        gc.collect()  # closing what earlier tests have left requires fcntl
        here = mock.patch.multiple(
            leases, MANUAL_CHECKPOINTS=False, fcntl=None, _descriptors=[], create=True
        )
        with here, on_platform("win32"), mock.patch.object(os, "pread", None, create=True):
            with self.table() as table:
                with table.together():
                    self.assertIsNotNone(table.claim("in a block", "A", now=0, ttl=9))
                in_a_thread(lambda: LeaseTable(self.path).claim("r", "A", now=0, ttl=9))
                with self.assertRaises(LookupError), table.together():
                    table.claim("undone", "A", now=0, ttl=9)
                    raise LookupError
        self.assertEqual([row[0] for row in self.stored()], ["in a block", "r"])


@POSIX
class UnkeptLogTest(BesideTest):
    """Where the system has no lock that keeps the log, its loss is noticed before a commit."""

    def setUp(self) -> None:
        super().setUp()
        patched = mock.patch("struct.pack", side_effect=OSError(errno.EINVAL, ""))
        patched.start()
        self.addCleanup(patched.stop)

    def test_c31_a_table_that_was_left_behind_grants_nothing(self) -> None:
        for way in WAYS:
            with self.subTest(way.__name__):
                with self.table() as table:
                    granted = table.claim("r", "A", now=0, ttl=10)
                    way(self.path)
                    way(Path(f"{self.path}-shm"))  # SQLite 3.54 keeps a WAL whose -shm is locked
                    self.open_elsewhere()
                    for call in (
                        partial(table.claim, "r", "B", now=10, ttl=10),
                        partial(table.complete, granted, "x", now=0),
                        partial(self.empty, table.guard, granted, now=0),
                        self.table,  # SQLite would share the index that was removed
                    ):
                        with self.assertRaisesRegex(sqlite3.OperationalError, "reopen.*leases"):
                            self.fail(f"{call}: {call()}")
                self.assertEqual(claim(self.path, "s"), Lease("s", "worker", 1, 10))
                self.assertEqual(self.names(), ["r", "s"])
                self.path.unlink()

    def empty(self, block: Any, *values: Any, **ticks: int) -> None:
        with block(*values, **ticks):
            pass

    def test_c31_a_log_that_others_have_made_since_is_not_taken_for_ours(self) -> None:
        """All connections of a process share one WAL index, even those that are opened later."""
        with self.table():
            copy_folder(self.path)
            self.open_elsewhere()
            with self.started(STAYS):
                self.assertRaisesRegex(sqlite3.OperationalError, "reopen.*leases", self.table)

    def test_a_block_in_whose_midst_others_have_written_is_rolled_back(self) -> None:
        """No WAL is deleted in this case, so only the new commit reveals the lost lock."""
        errors = None, LookupError(), sqlite3.OperationalError("of a state that is no more")
        for mode, error in itertools.product(("WAL", "DELETE"), errors):
            name = f"{mode} {error!r}"
            self.table().close()
            self.stored(f"PRAGMA journal_mode = {mode}")
            with self.table() as table, self.subTest(name):
                theirs = isinstance(error, LookupError)
                with self.assertRaises(LookupError if theirs else sqlite3.Error) as told:
                    with table.together() as connection:
                        connection.execute("CREATE TABLE work (id)")
                        copy_folder(self.path)
                        self.assertEqual(self.elsewhere(RIVAL % 255, name), "255")
                        if error:
                            raise error
                if not theirs:
                    self.assertRegex(str(told.exception), "lost its lock.*leases.db")
                # SQLite's memory of the file is older than what it takes it for.
                self.assertIsNotNone(table.claim(f"{name}, too", "A", now=0, ttl=10))
                self.assertLessEqual({name, f"{name}, too"}, {*self.names()})
            self.assertEqual(self.stored("PRAGMA integrity_check"), [("ok",)])
        tables = self.stored("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY name")
        self.assertEqual((tables, len(self.names())), ([("lease",)], 12))

    def test_whoever_is_still_writing_as_it_ends_is_waited_for(self) -> None:
        writes = """
import sqlite3
with sqlite3.connect(sys.argv[1]) as other:
    other.execute("INSERT INTO lease VALUES ('r', 'B', 1, 9, NULL)")
    print(flush=True)
    sys.stdin.read()"""
        with self.table() as table, ExitStack() as rival:
            with waiting(Time(rival.close)) as time:
                with self.assertRaisesRegex(sqlite3.OperationalError, "lost its lock"):
                    with table.together():
                        copy_folder(self.path)
                        rival.enter_context(self.started(writes))
                        self.assertEqual(time.sleeps, 0)
        self.assertEqual((time.sleeps, self.names()), (1, ["r"]))

    def test_who_merely_has_the_file_open_keeps_nobody_waiting(self) -> None:
        with self.started(STAYS), self.table() as table:
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r"])

    def test_c31_what_writes_in_time_loses_nothing(self) -> None:
        table = self.table()
        for number, way in enumerate(WAYS):
            way(self.path)
            table.claim(f"{number}", "A", now=0, ttl=10)
        self.assertEqual(len(self.names()), 5)


@POSIX
class FreeBsdModelTest(UnkeptLogTest):
    """No OFD locks, and no directory that lists the open descriptors."""

    def setUp(self):
        BesideTest.setUp(self)
        listdir = os.listdir

        def limited(path):
            return ["0", "1", "2"] if str(path).endswith("/fd") else listdir(path)

        for patch in on_platform("freebsd14"), mock.patch.object(os, "listdir", limited):
            patch.start()
            self.addCleanup(patch.stop)


@POSIX
class MacOsModelTest(BesideTest):
    """If SQLite takes OFD locks itself, any lock that the library tries conflicts with them."""

    def test_transactions_commit_and_roll_back(self):
        conflict = mock.patch("fcntl.lockf", side_effect=OSError(errno.EAGAIN, "busy"))
        for mode in JOURNAL_MODES:
            self.create(mode)
            with on_platform("darwin"), conflict, multithreaded(), self.table(timeout=0) as table:
                table.claim("r", "A", now=0, ttl=9)
                with table.together():
                    table.claim("s", "A", now=0, ttl=9)
                with suppress(LookupError), table.together():
                    table.claim("t", "A", now=0, ttl=9)
                    raise LookupError
            self.assertEqual(self.names(), ["q", "r", "s"])

"""The library runs its own checkpoints on SQLite versions that have the WAL-reset bug."""

from __future__ import annotations

import errno
import os
import sqlite3
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest import mock

import leases
from leases import FencedSink
from tests.core.helpers import (
    POSIX,
    BesideTest,
)
from tests.support.core import Time, waiting


@POSIX
class CheckpointTest(BesideTest):
    """SQLite's own checkpoints run beside other commits, which some versions can't bear."""

    def setUp(self) -> None:
        super().setUp()
        patched = mock.patch.multiple(leases, COMMITS_PER_WAL_CHECK=1, MANUAL_CHECKPOINTS=True)
        patched.start()
        self.addCleanup(patched.stop)

    def length(self) -> int:
        return self.path.with_name("leases.db-wal").stat().st_size

    def fill(self, sink: FencedSink, first: int) -> None:
        for number in range(first, first + 12):
            sink.write(f"{number}", 1, "v" * 400_000)

    def copies(self, beside: Callable[[], object] = lambda: None) -> Any:
        """Count the connections that copy the log, and do something beside each."""
        connect = sqlite3.connect

        def connected(*path: Any, **options: Any) -> sqlite3.Connection:
            beside()
            opened: sqlite3.Connection = connect(*path, **options)
            return opened

        return mock.patch.object(sqlite3, "connect", side_effect=connected)

    def test_it_is_copied_so_wherever_sqlite_can_damage_the_file(self) -> None:
        can = {version: leases._has_wal_reset_bug(version) for version in (
            (3, 40, 1), (3, 44, 5), (3, 44, 6), (3, 44, 7), (3, 45, 6), (3, 50, 6), (3, 50, 7),
            (3, 51, 2), (3, 51, 3), (3, 51, 4), (3, 52, 0), (4, 0, 0),
        )}  # fmt: skip
        mended = {version for version in can if not can[version]}
        newer = {(3, 51, 3), (3, 51, 4), (3, 52, 0), (4, 0, 0)}
        self.assertEqual(mended, {(3, 44, 6), (3, 50, 7), *newer})

    def test_a_long_log_is_copied_while_nobody_else_writes(self) -> None:
        sink, writer = self.sink(), self.plain()

        def write() -> None:
            with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                writer.execute("BEGIN IMMEDIATE")

        with self.copies(write) as copied:
            self.fill(sink, 0)
        self.assertEqual(copied.call_count, 1)
        self.assertEqual(self.stored("PRAGMA wal_autocheckpoint"), [(1000,)])  # a plain one's own
        self.assertEqual(sink._db.query("PRAGMA wal_autocheckpoint"), [(0,)])
        self.fill(sink, 12)
        self.assertLess(self.length(), 2 * 4096 * leases.CHECKPOINT_FRAMES)

    def test_a_failure_to_measure_the_wal_never_follows_the_commit(self):
        table = self.table()
        with mock.patch.object(os, "pread", side_effect=OSError(errno.EIO, "I/O error")):
            with self.assertRaisesRegex(sqlite3.OperationalError, "I/O error.*leases.db"):
                table.claim("a", "A", now=0, ttl=1)
        self.assertEqual(self.stored(), [])
        self.assert_usable(table)

    def test_a_reader_who_stays_keeps_nobody_waiting(self) -> None:
        sink, reader = self.sink(timeout=0), self.plain()
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM sink").fetchall()
        with waiting(Time(partial(self.fail, "it waited"))), self.copies() as copied:
            self.fill(sink, 0)
            self.fill(sink, 12)
        self.assertEqual(copied.call_count, 2)  # past 4 MB, and past 8
        reader.execute("COMMIT")
        self.assertEqual(len(self.sunk()), 24)

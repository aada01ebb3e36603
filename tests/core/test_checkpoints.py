"""The library runs its own checkpoints on SQLite versions that have the WAL-reset bug."""

import errno
import os
import sqlite3
from functools import partial
from unittest import mock

import leases
from tests.core.helpers import (
    MultiprocessTestCase,
    requires_posix,
)
from tests.support.core import FakeTime, patch_time


@requires_posix
class CheckpointTest(MultiprocessTestCase):
    def setUp(self):
        super().setUp()
        patched = mock.patch.multiple(leases, COMMITS_PER_WAL_CHECK=1, MANUAL_CHECKPOINTS=True)
        patched.start()
        self.addCleanup(patched.stop)

    def wal_size(self):
        return self.path.with_name("leases.db-wal").stat().st_size

    def fill(self, sink, first):
        """Write 12 values, which is enough for one checkpoint."""
        for number in range(first, first + 12):
            sink.write(f"{number}", 1, "v" * 400_000)

    def record_checkpoints(self, on_connect=lambda: None):
        """Record the connections opened for checkpoints, and call `on_connect` before each."""
        connect = sqlite3.connect

        def hooked_connect(*args, **kwargs):
            on_connect()
            return connect(*args, **kwargs)

        return mock.patch.object(sqlite3, "connect", side_effect=hooked_connect)

    def test_wal_reset_bug_is_detected_by_sqlite_version(self):
        affected = [(3, 40, 1), (3, 44, 5), (3, 44, 7), (3, 45, 6), (3, 50, 6), (3, 51, 2)]
        fixed = [(3, 44, 6), (3, 50, 7), (3, 51, 3), (3, 51, 4), (3, 52, 0), (4, 0, 0)]
        for version in affected:
            self.assertTrue(leases._has_wal_reset_bug(version), version)
        for version in fixed:
            self.assertFalse(leases._has_wal_reset_bug(version), version)

    def test_checkpoint_runs_under_the_write_lock(self):
        sink = self.sink()
        writer = self.connect()

        def assert_locked():
            with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                writer.execute("BEGIN IMMEDIATE")

        with self.record_checkpoints(assert_locked) as checkpoints:
            self.fill(sink, 0)
        self.assertEqual(checkpoints.call_count, 1)
        self.assertEqual(self.stored("PRAGMA wal_autocheckpoint"), [(1000,)])  # SQLite's default
        self.assertEqual(sink._db.query("PRAGMA wal_autocheckpoint"), [(0,)])
        self.fill(sink, 12)
        self.assertLess(self.wal_size(), 2 * 4096 * leases.CHECKPOINT_FRAMES)

    def test_checkpoint_is_skipped_if_an_inner_call_has_released_the_write_lock(self):
        sink = self.sink()
        with self.record_checkpoints(partial(sink.get, "r")) as checkpoints:
            self.fill(sink, 0)
        self.assertEqual(checkpoints.call_count, 1)
        self.assertLess(self.path.stat().st_size, 400_000)
        self.assertEqual(len(self.stored_sink_rows()), 12)

    def test_failure_to_read_the_wal_size_commits_nothing(self):
        table = self.table()
        with mock.patch.object(os, "pread", side_effect=OSError(errno.EIO, "I/O error")):
            with self.assertRaisesRegex(sqlite3.OperationalError, "I/O error.*leases.db"):
                table.claim("a", "A", now=0, ttl=1)
        self.assertEqual(self.stored(), [])
        self.assert_usable(table)

    def test_long_reader_does_not_block_writes(self):
        sink = self.sink(timeout=0)
        reader = self.connect()
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM sink").fetchall()
        with (
            patch_time(FakeTime(partial(self.fail, "the call must not wait"))),
            self.record_checkpoints() as checkpoints,
        ):
            self.fill(sink, 0)
            self.fill(sink, 12)
        self.assertEqual(checkpoints.call_count, 2)  # at 4 MB and at 8 MB
        reader.execute("COMMIT")
        self.assertEqual(len(self.stored_sink_rows()), 24)

"""The WAL shrinks after a long read transaction, but not during ordinary use."""

import os
import unittest
from itertools import count
from unittest import mock

import leases
from tests.support.core import DatabaseTest
from tests.support.slow import slow

LIMIT_BYTES = 16 * 2**20


class AutomaticCheckpointWalTest(DatabaseTest):
    manual_checkpoints = False

    def setUp(self):
        super().setUp()
        self.enter(mock.patch.object(leases, "MANUAL_CHECKPOINTS", self.manual_checkpoints))
        self.names = map(str, count())

    def write(self, sink, size):
        """Commit a value of `size` bytes, and return the size of the WAL."""
        self.assertEqual(sink.write(next(self.names), 1, "v" * size), "written")
        return os.path.getsize(f"{self.path}-wal")

    @slow
    def test_wal_shrinks_after_a_long_reader_finishes(self):
        sink = self.sink()
        reader = self.connect()
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM sink").fetchall()
        sizes = [self.write(sink, 400_000) for _ in range(50)]
        self.assertGreater(sizes[-1], LIMIT_BYTES)
        self.assertEqual(reader.execute("SELECT * FROM sink").fetchall(), [])
        reader.execute("COMMIT")
        sizes = [self.write(sink, 400_000) for _ in range(20)]
        self.assertLessEqual(sizes[-1], LIMIT_BYTES)
        self.assertEqual(self.stored("SELECT count(*) FROM sink"), [(70,)])
        self.assertEqual(self.stored("PRAGMA integrity_check"), [("ok",)])

    @slow
    def test_ordinary_commits_never_truncate_the_wal(self):
        sink = self.sink()
        sizes = [self.write(sink, 100_000) for _ in range(160)]
        self.assertEqual(sizes, sorted(sizes))

    def test_limit_grows_with_the_page_size(self):
        self.connect().executescript("PRAGMA page_size = 65536; CREATE TABLE own (id)")
        with self.sink().together() as connection:
            limit = connection.execute("PRAGMA journal_size_limit").fetchall()
        self.assertEqual(limit, [(16 * LIMIT_BYTES,)])


@unittest.skipUnless(os.name == "posix", "Windows always uses automatic checkpoints")
class ManualCheckpointWalTest(AutomaticCheckpointWalTest):
    manual_checkpoints = True

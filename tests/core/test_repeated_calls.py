"""A call that finds its work done first syncs it, in case a killed writer has not."""

import errno
import os
import sqlite3
import unittest
from contextlib import contextmanager, suppress
from unittest import mock

from leasekit import Done, add, hold
from leases import Lease
from tests.support.core import DatabaseTest


class RepeatedCallTest(DatabaseTest):
    def setUp(self):
        super().setUp()
        first = self.table()
        first.complete(first.claim("r", "A", now=0, ttl=10), "done", now=0)
        self.first, self.wal = first, f"{self.path}-wal"

    def repeat(self):
        return self.table().complete(Lease("r", "A", 1, 10), "done", now=0)

    @contextmanager
    def assert_syncs(self, *paths):
        synced = []
        with mock.patch("os.fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_ino)):
            yield
        self.assertEqual(synced, [os.stat(path).st_ino for path in paths])

    def test_only_the_first_repetition_on_a_connection_syncs_the_wal(self):
        self.sink()  # creates the table
        writer, repeater = self.sink(), self.sink()
        with self.assert_syncs():  # SQLite has synced this connection's own commit
            self.assertEqual(
                [writer.write("r", 1, "v"), writer.seal("r", 1)], ["written", "replay"]
            )
        with self.assert_syncs(self.wal):
            self.assertEqual([repeater.write("r", 1, "v"), repeater.seal("r", 1)], ["replay"] * 2)

    def test_block_that_stores_the_same_value_again(self):
        self.connect().execute("CREATE TABLE report AS SELECT 'done' AS state")
        with self.assert_syncs(self.wal), self.table().together() as connection:
            connection.execute("UPDATE report SET state = 'done'")

    def test_renewal_does_not_count_as_a_sync(self):
        lease, table = self.first.claim("s", "A", now=0, ttl=10), self.table()
        table.renew(lease, now=0, ttl=20)
        with self.assert_syncs(self.wal):
            self.assertIs(table.complete(Lease("r", "A", 1, 10), "done", now=0), True)

    def test_failed_sync_confirms_nothing(self):
        with mock.patch("os.fsync", side_effect=OSError(errno.EIO, os.strerror(errno.EIO))):
            self.assertRaisesRegex(sqlite3.OperationalError, "disk I/O error", self.repeat)

    @unittest.skipIf(os.name == "nt", "Windows cannot sync a directory")
    def test_rollback_journal_needs_a_sync_of_its_directory(self):
        self.first.close()
        self.stored("PRAGMA journal_mode = DELETE")
        with self.assert_syncs(self.folder):
            self.assertIs(self.repeat(), True)

    def test_repeated_add_and_hold(self):
        add("job", db=self.path)
        with self.assert_syncs(self.wal):
            self.assertEqual(add("job", db=self.path), 0)
        with self.assert_syncs(self.wal), suppress(Done), hold("r", db=self.path):
            self.fail("the name is done")

"""Writes fail after the open database file has been moved, deleted or replaced."""

import errno
import itertools
import os
import sqlite3
import unittest
from contextlib import closing
from functools import partial

from leases import Lease, LeaseTable
from tests.support.core import DatabaseTest, FakeTime, failing_stat, patch_time, write_calls
from tests.support.slow import slow


class ReplacedFileTest(DatabaseTest):
    def replace(self, how):
        aside = self.folder / "aside.db"
        if how == "replaced":
            with closing(sqlite3.connect(aside)) as copied:
                self.connect().backup(copied)
            aside.replace(self.path)
        elif how == "moved":
            self.path.replace(aside)
        else:
            self.path.unlink()

    @unittest.skipIf(os.name == "nt", "Windows cannot replace an open file")
    @slow
    def test_every_write_fails_and_changes_neither_file(self):
        # The eighth call only enters a block, and the file is checked when a block commits.
        for how, number in itertools.product(("removed", "moved", "replaced"), range(7)):
            self.setUp()
            with self.subTest(how, call=number):
                table = self.table()
                sink = self.sink()
                granted = table.claim("r", "A", now=0, ttl=10)
                old = self.connect()
                before = [
                    old.execute(f"SELECT * FROM {name}").fetchall() for name in ("lease", "sink")
                ]
                self.replace(how)
                call = write_calls(table, sink, granted)[number]
                with self.assertRaisesRegex(sqlite3.OperationalError, "replaced.*leases.db"):
                    call()
                after = [
                    old.execute(f"SELECT * FROM {name}").fetchall() for name in ("lease", "sink")
                ]
                self.assertEqual(after, before)
                if how == "replaced":
                    self.assertEqual([self.stored(), self.stored_sink_rows()], before)

    @unittest.skipIf(os.name == "nt", "Windows cannot replace an open file")
    def test_move_during_a_wait_for_the_lock_is_detected(self):
        table = self.table()
        other = self.connect()
        other.execute("BEGIN IMMEDIATE")

        def move_and_unlock():
            if other.in_transaction:
                self.path.replace(self.folder / "aside.db")
                other.execute("ROLLBACK")

        with (
            patch_time(FakeTime(move_and_unlock)),
            self.assertRaisesRegex(sqlite3.OperationalError, "moved"),
        ):
            table.claim("r", "A", now=0, ttl=10)
        self.assertEqual(other.execute("SELECT * FROM lease").fetchall(), [])

    @unittest.skipIf(os.name == "nt", "Windows cannot replace an open file")
    def test_move_during_a_block_rolls_it_back(self):
        table = self.table()
        sink = self.sink()
        old = self.connect()
        granted = table.claim("r", "A", now=0, ttl=10)
        for block in (partial(sink.transaction, "r", 1), partial(table.guard, granted, now=0)):
            with self.assertRaisesRegex(sqlite3.OperationalError, "moved"):
                with block() as connection:
                    connection.execute("CREATE TABLE work (id)")
                    self.path.replace(self.folder / "aside.db")
            (self.folder / "aside.db").replace(self.path)
        self.assertEqual(
            old.execute("SELECT name FROM sqlite_master WHERE name='work'").fetchall(), []
        )
        self.assert_usable(table, sink)  # the file has been moved back

    def test_link_to_the_same_file_is_not_a_replacement(self):
        table = self.table()
        hard = self.folder / "hard.db"
        soft = self.folder / "soft.db"
        hard.hardlink_to(self.path)
        soft.symlink_to(self.path)
        with LeaseTable(soft) as other:
            self.assertEqual(other.claim("s", "A", now=0, ttl=1), Lease("s", "A", 1, 1))
            self.path.unlink()
            hard.rename(self.path)
            self.assertIsNotNone(table.claim("t", "A", now=0, ttl=1))
            self.assertIsNotNone(other.claim("u", "A", now=0, ttl=1))

    def test_failed_stat_is_an_outage_and_not_a_replacement(self):
        table = self.table()
        for code in errno.EIO, errno.EACCES:
            message = f"^disk I/O error: .*{os.strerror(code)}.*leases.db"
            with failing_stat(lambda path: True, code):
                with self.assertRaisesRegex(sqlite3.OperationalError, message):
                    table.claim("r", "A", now=0, ttl=1)
        self.assertEqual(table.claim("r", "A", now=0, ttl=1), Lease("r", "A", 1, 1))

    def test_no_failed_stat_during_the_opening_looks_like_a_replacement(self):
        for failing_call in itertools.count():
            calls = itertools.count()
            with failing_stat(lambda _, calls=calls, n=failing_call: next(calls) == n):
                try:
                    with LeaseTable(self.folder / f"{failing_call}.db") as table:
                        self.assertTrue(table.claim("r", "A", now=0, ttl=1))
                except sqlite3.OperationalError as error:
                    self.assertIn(os.strerror(errno.EIO), str(error))
            if next(calls) <= failing_call:
                break
        self.assertGreater(failing_call, 3)

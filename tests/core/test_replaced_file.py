"""Writes fail after the open database file has been moved, deleted or replaced."""

from __future__ import annotations

import itertools
import os
import sqlite3
import unittest
from contextlib import closing
from functools import partial

from leases import LeaseTable
from tests.support.core import DatabaseTest, Time, lease, waiting, writing


class ReplacedTest(DatabaseTest):
    """A file that was moved, removed or replaced while it was open is not the one at its path."""

    def replace(self, how: str) -> None:
        aside = self.folder / "aside.db"
        if how == "by a copy":
            with closing(sqlite3.connect(aside)) as copied:
                self.plain().backup(copied)
            aside.replace(self.path)
        else:
            self.path.replace(aside) if how == "moved" else self.path.unlink()

    @unittest.skipIf(os.name == "nt", "Windows cannot replace an open file")
    def test_c28_no_call_that_writes_answers_from_another_file(self) -> None:
        for how, number in itertools.product(("removed", "moved", "by a copy"), range(7)):
            self.setUp()
            with self.subTest(how, call=number):
                table, sink = self.table(), self.sink()
                granted = table.claim("r", "A", now=0, ttl=10)
                old = self.plain()
                before = [
                    old.execute(f"SELECT * FROM {name}").fetchall() for name in ("lease", "sink")
                ]
                self.replace(how)
                call = writing(table, sink, granted)[number]
                with self.assertRaisesRegex(sqlite3.OperationalError, "replaced.*leases.db"):
                    call()
                after = [
                    old.execute(f"SELECT * FROM {name}").fetchall() for name in ("lease", "sink")
                ]
                self.assertEqual(after, before)
                if how == "by a copy":
                    self.assertEqual([self.stored(), self.sunk()], before)

    @unittest.skipIf(os.name == "nt", "Windows cannot replace an open file")
    def test_a_file_replaced_while_a_call_waits_is_noticed(self) -> None:
        table, other = self.table(), self.plain()
        other.execute("BEGIN IMMEDIATE")

        def during() -> None:
            if other.in_transaction:
                self.path.replace(self.folder / "aside.db")
                other.execute("ROLLBACK")

        with waiting(Time(during)), self.assertRaisesRegex(sqlite3.OperationalError, "moved"):
            table.claim("r", "A", now=0, ttl=10)
        self.assertEqual(other.execute("SELECT * FROM lease").fetchall(), [])

    @unittest.skipIf(os.name == "nt", "Windows cannot replace an open file")
    def test_nothing_of_a_block_is_kept_in_a_file_that_was_moved(self) -> None:
        table, sink, old = self.table(), self.sink(), self.plain()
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
        self.assert_usable(table, sink)  # it is back at its place

    def test_a_link_to_the_same_file_is_the_same_file(self) -> None:
        table = self.table()
        hard, soft = self.folder / "hard.db", self.folder / "soft.db"
        hard.hardlink_to(self.path)
        soft.symlink_to(self.path)
        with LeaseTable(soft) as other:
            self.assertEqual(
                other.claim("s", "A", now=0, ttl=1), lease(resource="s")._replace(deadline=1)
            )
            self.path.unlink()
            hard.rename(self.path)
            self.assertIsNotNone(table.claim("t", "A", now=0, ttl=1))
            self.assertIsNotNone(other.claim("u", "A", now=0, ttl=1))

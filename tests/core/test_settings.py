"""The journal mode, durability and foreign key settings of a connection."""

from __future__ import annotations

import sqlite3
from contextlib import closing

from leases import Lease
from tests.core.helpers import (
    BesideTest,
)


class OwnersChoiceTest(BesideTest):
    def mode(self) -> str:
        return str(self.stored("PRAGMA journal_mode")[0][0])

    def test_the_tables_of_others_decide_no_journal_mode(self) -> None:
        self.plain().execute("CREATE TABLE theirs (id INTEGER PRIMARY KEY)")
        self.table().close()
        self.assertEqual(self.mode(), "wal")

    def test_c36_the_journal_mode_is_the_owners(self) -> None:
        self.table().close()
        self.assertEqual(self.mode(), "wal")
        self.stored("PRAGMA journal_mode = DELETE")
        with self.table() as table, self.sink() as sink:
            self.assertEqual(table.claim("r", "A", now=0, ttl=10), Lease("r", "A", 1, 10))
            self.assertEqual(sink.write("r", 1, "v"), "written")
            self.assertEqual(self.mode(), "delete")
            self.stored("PRAGMA journal_mode = WAL")  # and back, while it is open
            self.assertEqual(table.release(Lease("r", "A", 1, 10), now=0), True)
            self.assertEqual(sink.write("r", 2, "w"), "written")
        self.assertEqual(self.sunk(), [("r", 2, 2, 0, "w")])

    def test_the_first_table_of_ours_chooses_and_no_later_one(self) -> None:
        for first, second in ((self.table, self.sink), (self.sink, self.table)):
            first().close()
            self.stored("PRAGMA journal_mode = DELETE")
            second().close()
            self.assertEqual(self.mode(), "delete")
            self.path.unlink()

    def test_c37_foreign_keys_are_checked_on_request(self) -> None:
        with closing(self.plain()) as plain:
            plain.execute("CREATE TABLE parent (id PRIMARY KEY)")
            plain.execute("CREATE TABLE child (parent REFERENCES parent)")
        table, sink = self.table(foreign_keys=True), self.sink(foreign_keys=True)
        granted = table.claim("r", "A", now=0, ttl=10)
        for block in (sink.transaction("r", 1), table.guard(granted, now=0)):
            with self.assertRaises(sqlite3.IntegrityError), block as own:
                own.execute("INSERT INTO child VALUES (1)")
        for opens in (self.table, self.sink):
            self.assertRaises(TypeError, opens, foreign_keys=1)
        with self.sink().transaction("r", 1) as own:
            own.execute("INSERT INTO child VALUES (2)")
        self.assertEqual(self.stored("SELECT * FROM child"), [(2,)])

    def test_commits_are_durable_and_logged_ahead(self) -> None:
        table = self.table()
        granted = table.claim("r", "A", now=0, ttl=10)
        self.assertIsNotNone(table.renew(granted, now=0, ttl=20))  # which waits for no disk
        with table.together() as connection:
            self.assertEqual(connection.execute("PRAGMA synchronous").fetchone(), (3,))
            self.assertEqual(connection.execute("PRAGMA journal_mode").fetchone(), ("wal",))

"""`together`, and sinks that share a lease table's connection."""

from __future__ import annotations

import sqlite3
from typing import Any

from leases import Fenced, FencedSink, Lease, LeaseLost, SinkRow, take_over
from tests.support.core import DatabaseTest

SEALED = SinkRow("r", 1, 0, 0, None)


class TogetherTest(DatabaseTest):
    """Several calls in one transaction."""

    def setUp(self) -> None:
        super().setUp()
        self.leases = self.table()
        self.fenced = FencedSink(self.leases)
        self.plain().execute("CREATE TABLE work (id PRIMARY KEY)")
        self.held: Any = take_over(self.leases, self.fenced, "r", "A", now=0, ttl=10)

    def work(self) -> list[Any]:
        return [number for (number,) in self.stored("SELECT id FROM work ORDER BY id")]

    def test_all_calls_of_a_block_are_committed_at_once(self) -> None:
        with self.leases.together() as connection:
            self.assertEqual(self.fenced.write("r", 1, "v"), "written")
            self.assertEqual(self.leases.renew(self.held, now=1, ttl=20).deadline, 21)
            self.assertTrue(self.leases.complete(self.held, "v", now=1))
            self.assertEqual(self.leases.claim("s", "A", now=1, ttl=5), Lease("s", "A", 1, 6))
            connection.execute("INSERT INTO work VALUES (1)")
            connection.text_factory = bytes  # the block's own affair
            self.assertEqual(self.fenced.get("r"), SinkRow("r", 1, 1, 0, "v"))
            self.assertEqual([row.resource for row in self.leases.rows()], ["r", "s"])
            self.assertEqual((self.work(), self.stored()), ([], [("r", "A", 1, 10, None)]))
        self.assertEqual((self.work(), self.sunk()), ([1], [("r", 1, 1, 0, "v")]))
        self.assertEqual(self.stored(), [("r", "A", 1, 21, "v"), ("s", "A", 1, 6, None)])

    def test_an_error_keeps_none_of_them(self) -> None:
        with self.assertRaises(LookupError), self.fenced.together() as connection:
            self.fenced.write("r", 1, "v")
            self.leases.release(self.held, now=0)
            connection.execute("INSERT INTO work VALUES (1)")
            raise LookupError
        self.assertEqual((self.work(), self.sunk()), ([], [SEALED]))
        self.assertEqual(self.stored(), [("r", "A", 1, 10, None)])

    def test_after_a_call_a_blocks_own_sql_is_as_limited_as_before(self) -> None:
        for sql in ("COMMIT", "ROLLBACK", "DELETE FROM lease", "UPDATE sink SET fence = 9"):
            with self.assertRaisesRegex(sqlite3.ProgrammingError, "block was rolled back"):
                with self.leases.together() as connection:
                    self.fenced.write("r", 1, "v")
                    self.assertRaises(sqlite3.DatabaseError, connection.execute, sql)
            self.assertEqual(self.sunk(), [SEALED])

    def test_a_block_may_stand_in_another(self) -> None:
        with self.leases.together():
            with self.leases.guard(self.held, now=0) as connection:
                connection.execute("INSERT INTO work VALUES (1)")
            with self.fenced.transaction("r", 2) as connection:
                connection.execute("INSERT INTO work VALUES (2)")
            self.assertRaises(Fenced, self.fenced.transaction("r", 1).__enter__)
            self.assertRaises(LeaseLost, self.leases.guard(self.held, now=10).__enter__)
        self.assertEqual((self.work(), self.sunk()), ([1, 2], [("r", 2, 0, 0, None)]))

    def test_an_error_that_leaves_an_inner_block_undoes_the_outer_one(self) -> None:
        with self.assertRaisesRegex(sqlite3.ProgrammingError, "block was rolled back"):
            with self.leases.together():
                self.fenced.write("r", 1, "v")
                with self.assertRaises(LookupError), self.leases.together():
                    raise LookupError
        self.assertEqual(self.fenced.get("r"), SEALED)
        self.assert_usable(self.leases, self.fenced)

    def test_the_next_block_has_rows_as_if_there_had_been_no_other(self) -> None:
        with self.table() as table:
            for _ in range(2):
                with table.together() as connection:
                    self.assertEqual(connection.execute("SELECT 'a'").fetchone(), ("a",))
                    connection.row_factory, connection.text_factory = sqlite3.Row, bytes

    def test_a_call_that_raises_spoils_nothing(self) -> None:
        self.plain().execute(
            "CREATE TRIGGER no BEFORE INSERT ON lease WHEN new.resource = 'no' "
            "BEGIN SELECT RAISE(ABORT, 'no'); END"
        )
        with self.leases.together():
            self.fenced.write("r", 1, "v")
            with self.assertRaises(sqlite3.IntegrityError):
                self.leases.claim("no", "A", now=0, ttl=1)
        self.assertEqual(self.sunk(), [("r", 1, 1, 0, "v")])

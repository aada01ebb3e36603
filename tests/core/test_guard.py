"""`guard` checks the lease and runs the caller's SQL in one transaction."""

from __future__ import annotations

import sqlite3
from typing import Any

import leases
from leases import Lease, LeaseRow, LeaseTable
from tests.support.core import DatabaseTest, in_a_thread


class GuardTest(DatabaseTest):
    """`guard`: the lease and data beside its table, in one transaction."""

    def setUp(self) -> None:
        super().setUp()
        self.leases = self.table()
        self.plain().execute("CREATE TABLE work (id INTEGER PRIMARY KEY, text TEXT NOT NULL)")
        self.held = self.leases.claim("r", "A", now=0, ttl=10)

    def work(self) -> list[Any]:
        return self.stored("SELECT id, text FROM work ORDER BY id")

    def test_no_takeover_comes_between_the_check_and_the_commit(self) -> None:
        def claim() -> Lease | None:
            with LeaseTable(self.path, timeout=0) as rival:
                return rival.claim("r", "B", now=10, ttl=10)

        with self.leases.guard(self.held, now=9) as connection:
            connection.execute("INSERT INTO work VALUES (1, 'done')")
            with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                in_a_thread(claim)
        self.assertEqual(in_a_thread(claim), Lease("r", "B", 2, 20))

    def test_in_its_block_another_lease_is_completed_only_if_it_is_held(self) -> None:
        other = self.leases.claim("s", "A", now=0, ttl=10)
        with self.leases.guard(self.held, now=0):
            self.assertIs(self.leases.complete(self.held._replace(epoch=2), "x", now=0), False)
            self.assertIs(self.leases.complete(other, "x", now=0), True)
        self.assertEqual(
            self.stored("SELECT resource, result FROM lease"), [("r", None), ("s", "x")]
        )

    def test_after_completing_a_block_is_as_limited_as_before(self) -> None:
        for sql in ("COMMIT", "UPDATE lease SET result = 'z'", leases.COMPLETE):
            with self.assertRaises(sqlite3.Error):
                with self.leases.guard(self.held, now=0) as connection:
                    connection.execute("INSERT INTO work VALUES (1, 'done')")
                    self.leases.complete(self.held, "x", now=0)
                    values = ("z", *self.held[:3], 0) if sql == leases.COMPLETE else ()
                    connection.execute(sql, values)
            self.assertEqual((self.work(), self.stored()[0][4]), ([], None))
        self.assert_usable(self.leases)

    def test_after_sqlites_own_rollback_nothing_is_completed(self) -> None:
        with self.assertRaises(sqlite3.ProgrammingError):
            with self.leases.guard(self.held, now=0) as connection:
                with self.assertRaises(sqlite3.IntegrityError):
                    connection.execute("INSERT OR ROLLBACK INTO work VALUES (1, NULL)")
                with self.assertRaisesRegex(sqlite3.ProgrammingError, "block was rolled back"):
                    self.leases.complete(self.held, "x", now=0)
        self.assertEqual(self.stored(), [("r", "A", 1, 10, None)])
        self.assert_usable(self.leases)

    def test_a_guarded_block_cannot_end_its_transaction_either(self) -> None:
        with self.assertRaises(sqlite3.Error), self.leases.guard(self.held, now=0) as connection:
            connection.execute("INSERT INTO work VALUES (1, 'done')")
            self.assertEqual(self.leases.get("r"), LeaseRow("r", "A", 1, 10, None))
            connection.commit()
        self.assertEqual(self.work(), [])
        self.assert_usable(self.leases)

"""`guard` checks the lease and runs the caller's SQL in one transaction."""

import sqlite3

import leases
from leases import Lease, LeaseRow, LeaseTable
from tests.support.core import DatabaseTest, run_in_thread


class SQLiteGuardTest(DatabaseTest):
    def setUp(self):
        super().setUp()
        self.leases = self.table()
        self.connect().execute("CREATE TABLE work (id INTEGER PRIMARY KEY, text TEXT NOT NULL)")
        self.lease = self.leases.claim("r", "A", now=0, ttl=10)

    def work_rows(self):
        return self.stored("SELECT id, text FROM work ORDER BY id")

    def test_lease_cannot_be_claimed_between_check_and_commit(self):
        def claim():
            with LeaseTable(self.path, timeout=0) as rival:
                return rival.claim("r", "B", now=10, ttl=10)

        with self.leases.guard(self.lease, now=9) as connection:
            connection.execute("INSERT INTO work VALUES (1, 'done')")
            with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                run_in_thread(claim)
        self.assertEqual(run_in_thread(claim), Lease("r", "B", 2, 20))

    def test_complete_inside_the_block_checks_its_own_lease(self):
        other = self.leases.claim("s", "A", now=0, ttl=10)
        with self.leases.guard(self.lease, now=0):
            self.assertIs(self.leases.complete(self.lease._replace(epoch=2), "x", now=0), False)
            self.assertIs(self.leases.complete(other, "x", now=0), True)
        self.assertEqual(
            self.stored("SELECT resource, result FROM lease"), [("r", None), ("s", "x")]
        )

    def test_sql_stays_restricted_after_complete(self):
        for sql in ("COMMIT", "UPDATE lease SET result = 'z'", leases.COMPLETE):
            with self.assertRaises(sqlite3.Error):
                with self.leases.guard(self.lease, now=0) as connection:
                    connection.execute("INSERT INTO work VALUES (1, 'done')")
                    self.leases.complete(self.lease, "x", now=0)
                    values = ("z", "r", "A", self.lease.epoch, 0) if sql == leases.COMPLETE else ()
                    connection.execute(sql, values)
            self.assertEqual(self.work_rows(), [])
            self.assertEqual(self.stored("SELECT result FROM lease"), [(None,)])
        self.assert_usable(self.leases)

    def test_complete_fails_after_sqlite_rolls_back(self):
        with self.assertRaises(sqlite3.ProgrammingError):
            with self.leases.guard(self.lease, now=0) as connection:
                with self.assertRaises(sqlite3.IntegrityError):
                    connection.execute("INSERT OR ROLLBACK INTO work VALUES (1, NULL)")
                with self.assertRaisesRegex(sqlite3.ProgrammingError, "block was rolled back"):
                    self.leases.complete(self.lease, "x", now=0)
        self.assertEqual(self.stored(), [("r", "A", 1, 10, None)])
        self.assert_usable(self.leases)

    def test_denied_statement_keeps_its_type_and_gains_the_remedy(self):
        def commit(connection):
            with connection:
                connection.execute("INSERT INTO work VALUES (1, 'done')")

        def change_lease(connection):
            with connection:  # its rollback is denied too, but is not the cause
                connection.execute("DELETE FROM lease")

        for work, reason in (commit, "remove commit"), (change_lease, "modify the lease"):
            with self.assertRaisesRegex(sqlite3.Error, f"^not authorized: .*{reason}") as raised:
                with self.leases.guard(self.lease, now=0) as connection:
                    work(connection)
            self.assertIs(type(raised.exception), sqlite3.DatabaseError)
            with self.assertRaisesRegex(sqlite3.ProgrammingError, reason):
                with self.leases.guard(self.lease, now=0) as connection:
                    self.assertRaises(sqlite3.DatabaseError, work, connection)
        self.assertEqual(self.work_rows(), [])

    def test_block_cannot_commit_its_transaction(self):
        with self.assertRaises(sqlite3.Error), self.leases.guard(self.lease, now=0) as connection:
            connection.execute("INSERT INTO work VALUES (1, 'done')")
            self.assertEqual(self.leases.get("r"), LeaseRow("r", "A", 1, 10, None))
            connection.commit()
        self.assertEqual(self.work_rows(), [])
        self.assert_usable(self.leases)

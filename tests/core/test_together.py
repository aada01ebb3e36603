"""`together` runs several calls and the caller's SQL in one transaction."""

import sqlite3

from leases import Fenced, FencedSink, Lease, LeaseLost, SinkRow, take_over
from tests.support.core import DatabaseTest

SEALED = SinkRow("r", 1, 0, 0, None)


class TogetherTest(DatabaseTest):
    def setUp(self):
        super().setUp()
        self.leases = self.table()
        self.shared_sink = FencedSink(self.leases)
        self.connect().execute("CREATE TABLE work (id PRIMARY KEY)")
        self.lease = take_over(self.leases, self.shared_sink, "r", "A", now=0, ttl=10)

    def work_rows(self):
        return [number for (number,) in self.stored("SELECT id FROM work ORDER BY id")]

    def test_calls_in_a_block_commit_atomically(self):
        with self.leases.together() as connection:
            self.assertEqual(self.shared_sink.write("r", 1, "v"), "written")
            self.assertEqual(self.leases.renew(self.lease, now=1, ttl=20).deadline, 21)
            self.assertTrue(self.leases.complete(self.lease, "v", now=1))
            self.assertEqual(self.leases.claim("s", "A", now=1, ttl=5), Lease("s", "A", 1, 6))
            connection.execute("INSERT INTO work VALUES (1)")
            connection.text_factory = bytes  # must not affect the library's reads
            self.assertEqual(self.shared_sink.get("r"), SinkRow("r", 1, 1, 0, "v"))
            self.assertEqual([row.resource for row in self.leases.rows()], ["r", "s"])
            self.assertEqual((self.work_rows(), self.stored()), ([], [("r", "A", 1, 10, None)]))
        self.assertEqual((self.work_rows(), self.stored_sink_rows()), ([1], [("r", 1, 1, 0, "v")]))
        self.assertEqual(self.stored(), [("r", "A", 1, 21, "v"), ("s", "A", 1, 6, None)])

    def test_exception_rolls_back_all_calls(self):
        with self.assertRaises(LookupError), self.shared_sink.together() as connection:
            self.shared_sink.write("r", 1, "v")
            self.leases.release(self.lease, now=0)
            connection.execute("INSERT INTO work VALUES (1)")
            raise LookupError
        self.assertEqual((self.work_rows(), self.stored_sink_rows()), ([], [SEALED]))
        self.assertEqual(self.stored(), [("r", "A", 1, 10, None)])

    def test_sql_stays_restricted_after_a_library_call(self):
        for sql in ("COMMIT", "ROLLBACK", "DELETE FROM lease", "UPDATE sink SET fence = 9"):
            with self.assertRaisesRegex(sqlite3.ProgrammingError, "block was rolled back"):
                with self.leases.together() as connection:
                    self.shared_sink.write("r", 1, "v")
                    self.assertRaises(sqlite3.DatabaseError, connection.execute, sql)
            self.assertEqual(self.stored_sink_rows(), [SEALED])

    def test_blocks_can_be_nested(self):
        with self.leases.together():
            with self.leases.guard(self.lease, now=0) as connection:
                connection.execute("INSERT INTO work VALUES (1)")
            with self.shared_sink.transaction("r", 2) as connection:
                connection.execute("INSERT INTO work VALUES (2)")
            self.assertRaises(Fenced, self.shared_sink.transaction("r", 1).__enter__)
            self.assertRaises(LeaseLost, self.leases.guard(self.lease, now=10).__enter__)
        self.assertEqual(
            (self.work_rows(), self.stored_sink_rows()), ([1, 2], [("r", 2, 0, 0, None)])
        )

    def test_exception_from_a_nested_block_rolls_back_the_outer_block(self):
        with self.assertRaisesRegex(sqlite3.ProgrammingError, "block was rolled back"):
            with self.leases.together():
                self.shared_sink.write("r", 1, "v")
                with self.assertRaises(LookupError), self.leases.together():
                    raise LookupError
        self.assertEqual(self.shared_sink.get("r"), SEALED)
        self.assert_usable(self.leases, self.shared_sink)

    def test_row_and_text_factories_are_reset_between_blocks(self):
        with self.table() as table:
            for _ in range(2):
                with table.together() as connection:
                    self.assertEqual(connection.execute("SELECT 'a'").fetchone(), ("a",))
                    connection.row_factory = sqlite3.Row
                    connection.text_factory = bytes

    def test_block_can_continue_after_a_failed_call(self):
        self.connect().execute(
            "CREATE TRIGGER no BEFORE INSERT ON lease WHEN new.resource = 'no' "
            "BEGIN SELECT RAISE(ABORT, 'no'); END"
        )
        with self.leases.together():
            self.shared_sink.write("r", 1, "v")
            with self.assertRaises(sqlite3.IntegrityError):
                self.leases.claim("no", "A", now=0, ttl=1)
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 1, 0, "v")])

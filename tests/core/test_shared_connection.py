"""A sink can share the connection of a lease table."""

import sqlite3

from leases import FencedSink, Lease, LeaseRow, LeaseTable, take_over
from tests.core.helpers import SYNCHRONOUS_EXTRA, SYNCHRONOUS_NORMAL
from tests.support.core import DatabaseTest, FakeTime, patch_time


class SharedConnectionTest(DatabaseTest):
    def setUp(self):
        super().setUp()
        self.leases = self.table(timeout=1, foreign_keys=True)
        self.shared_sink = FencedSink(self.leases)

    def statements(self, call):
        """Return the first words of the SQL that a call runs."""
        traced = []
        self.leases.get("r")  # cleans up after any block, which resets the trace callback
        self.leases._db.connection.set_trace_callback(traced.append)
        call()
        self.leases._db.connection.set_trace_callback(None)
        return [sql.split()[0] for sql in traced]

    def take(self, owner, now):
        return take_over(self.leases, self.shared_sink, "r", owner, now=now, ttl=10)

    def test_connection_options_are_rejected(self):
        for options in ({"timeout": 5.0}, {"foreign_keys": True}, {"timeout": 1}):
            with self.assertRaisesRegex(TypeError, "timeout or foreign_keys"):
                FencedSink(self.leases, **options)

    def test_only_the_lease_table_closes_the_connection(self):
        with self.shared_sink:
            self.assertEqual(self.shared_sink.write("r", 1, "v"), "written")
        self.assertEqual(self.shared_sink.write("r", 2, "w"), "written")
        self.leases.close()
        self.assertRaises(sqlite3.ProgrammingError, self.shared_sink.get, "r")

    def test_sink_cannot_be_opened_inside_a_block(self):
        with self.leases.together():
            self.assertRaisesRegex(RuntimeError, "in use", FencedSink, self.leases)

    def test_refused_takeover_takes_no_write_lock(self):
        self.take("A", 0)
        refused = self.statements(lambda: self.assertIsNone(self.take("B", 9)))
        self.assertEqual({*refused}, {"SELECT"})

    def test_takeover_rolls_back_with_the_enclosing_block(self):
        with self.assertRaises(LookupError), self.leases.together():
            self.assertEqual(self.take("A", 0), Lease("r", "A", 1, 10))
            raise LookupError
        self.assertEqual(self.stored() + self.stored_sink_rows(), [])

    def test_takeover_inside_a_block_requires_a_shared_connection(self):
        """A rollback would undo the claim but not the seal, or the reverse."""
        with FencedSink(self.folder / "sink.db") as separate_sink:
            for block in (self.leases.together(), separate_sink.together()):
                with block, self.assertRaisesRegex(RuntimeError, "requires a shared connection"):
                    take_over(self.leases, separate_sink, "r", "A", now=0, ttl=10)
            self.assertIsNone(separate_sink.get("r"))
        self.assertEqual(self.stored(), [])

    def test_write_through_a_second_connection_raises_immediately(self):
        with self.leases.together(), LeaseTable(self.path) as other:
            with patch_time(FakeTime(self.fail)), self.assertRaisesRegex(RuntimeError, "together"):
                other.advance("r", 1)
        self.assertIsNone(self.leases.get("r"))

    def test_only_renewals_skip_the_disk_sync(self):
        lease = self.leases.claim("r", "A", now=0, ttl=10)
        calls = [
            (lambda: self.leases.renew(lease, now=0, ttl=20), SYNCHRONOUS_NORMAL),
            (lambda: self.leases.claim("s", "A", now=0, ttl=20), SYNCHRONOUS_EXTRA),
            (lambda: self.shared_sink.write("r", 1, "v"), SYNCHRONOUS_EXTRA),
        ]
        for call, level in calls:
            call()
            self.assertEqual(self.leases._db.query("PRAGMA synchronous"), [(level,)])
        self.assertEqual(self.leases.get("r"), LeaseRow("r", "A", 1, 20, None))

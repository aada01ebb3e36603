"""The journal mode, durability and foreign key settings of a connection."""

import sqlite3
from contextlib import closing

from leases import Lease
from tests.core.helpers import (
    SYNCHRONOUS_EXTRA,
    MultiprocessTestCase,
)


class ConnectionSettingsTest(MultiprocessTestCase):
    def journal_mode(self):
        return str(self.stored("PRAGMA journal_mode")[0][0])

    def test_wal_is_enabled_in_a_database_with_unrelated_tables(self):
        self.connect().execute("CREATE TABLE theirs (id INTEGER PRIMARY KEY)")
        self.table().close()
        self.assertEqual(self.journal_mode(), "wal")

    def test_journal_mode_set_by_the_user_is_kept(self):
        self.table().close()
        self.assertEqual(self.journal_mode(), "wal")
        self.stored("PRAGMA journal_mode = DELETE")
        with self.table() as table, self.sink() as sink:
            self.assertEqual(table.claim("r", "A", now=0, ttl=10), Lease("r", "A", 1, 10))
            self.assertEqual(sink.write("r", 1, "v"), "written")
            self.assertEqual(self.journal_mode(), "delete")
            self.stored("PRAGMA journal_mode = WAL")  # switch back while the file is open
            self.assertEqual(table.release(Lease("r", "A", 1, 10), now=0), True)
            self.assertEqual(sink.write("r", 2, "w"), "written")
        self.assertEqual(self.stored_sink_rows(), [("r", 2, 2, 0, "w")])

    def test_creating_the_second_table_keeps_the_journal_mode(self):
        for first, second in ((self.table, self.sink), (self.sink, self.table)):
            first().close()
            self.stored("PRAGMA journal_mode = DELETE")
            second().close()
            self.assertEqual(self.journal_mode(), "delete")
            self.path.unlink()

    def test_foreign_keys_are_enforced_only_on_request(self):
        with closing(self.connect()) as plain:
            plain.execute("CREATE TABLE parent (id PRIMARY KEY)")
            plain.execute("CREATE TABLE child (parent REFERENCES parent)")
        table = self.table(foreign_keys=True)
        sink = self.sink(foreign_keys=True)
        lease = table.claim("r", "A", now=0, ttl=10)
        for block in (sink.transaction("r", 1), table.guard(lease, now=0)):
            with self.assertRaises(sqlite3.IntegrityError), block as connection:
                connection.execute("INSERT INTO child VALUES (1)")
        for open_store in (self.table, self.sink):
            self.assertRaises(TypeError, open_store, foreign_keys=1)
        with self.sink().transaction("r", 1) as connection:
            connection.execute("INSERT INTO child VALUES (2)")
        self.assertEqual(self.stored("SELECT * FROM child"), [(2,)])

    def test_block_after_a_renewal_is_synced_and_uses_wal(self):
        table = self.table()
        lease = table.claim("r", "A", now=0, ttl=10)
        self.assertIsNotNone(table.renew(lease, now=0, ttl=20))  # not synced
        with table.together() as connection:
            self.assertEqual(
                connection.execute("PRAGMA synchronous").fetchone(), (SYNCHRONOUS_EXTRA,)
            )
            self.assertEqual(connection.execute("PRAGMA journal_mode").fetchone(), ("wal",))

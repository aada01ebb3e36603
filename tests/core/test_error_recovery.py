"""After any error, no transaction is left open and the object remains usable."""

import importlib
import importlib.util
import sqlite3
import sys
import threading
import unittest

from tests.support.core import DatabaseTest, write_calls
from tests.support.spawned import TIMEOUT_SECONDS


class ErrorRecoveryTest(DatabaseTest):
    def test_aborting_trigger_leaves_no_open_transaction(self):
        table = self.table()
        sink = self.sink()
        plain = self.connect()
        with table.together():  # an earlier block must not affect the calls below
            lease = table.claim("r", "A", now=0, ttl=10)
        for action in ("ABORT", "FAIL", "ROLLBACK"):
            for event in ("INSERT ON lease", "UPDATE ON lease", "INSERT ON sink"):
                name = f"{action}_{event.replace(' ', '_')}"
                when = "WHEN new.resource NOT LIKE 'usable%'"
                then = f"BEGIN SELECT RAISE({action}, 'no'); END"
                plain.execute(f"CREATE TRIGGER {name} BEFORE {event} {when} {then}")
            for call in write_calls(table, sink, lease):
                self.assertRaisesRegex(sqlite3.IntegrityError, "no.*leases.db", call)
                self.assertEqual(self.stored() + self.stored_sink_rows(), [("r", "A", 1, 10, None)])
                self.assert_usable()
            for (trigger,) in self.stored("SELECT name FROM sqlite_master WHERE type = 'trigger'"):
                plain.execute(f"DROP TRIGGER {trigger}")
        self.assert_usable(table, sink)

    def test_failed_write_changes_neither_fence_nor_value(self):
        sink = self.sink()
        plain = self.connect()
        sink.write("r", 1, "old")
        for column in ("value", "fence"):
            plain.execute(
                f"CREATE TRIGGER no BEFORE UPDATE OF {column} ON sink "
                f"WHEN new.{column} IS NOT old.{column} BEGIN SELECT RAISE(FAIL, 'no'); END"
            )
            with self.assertRaises(sqlite3.IntegrityError):
                sink.write("r", 2, "new")
            self.assertEqual(self.stored_sink_rows(), [("r", 1, 1, 0, "old")])
            plain.execute("DROP TRIGGER no")
        self.assertEqual(sink.write("r", 2, "new"), "written")

    def test_busy_database_or_invalid_name_leaves_no_open_transaction(self):
        table = self.table(timeout=0)
        other = self.connect()
        other.execute("BEGIN IMMEDIATE")
        self.assertRaises(sqlite3.OperationalError, table.claim, "r", "A", now=0, ttl=1)
        other.execute("ROLLBACK")
        self.assertRaises(ValueError, table.claim, "\ud800", "A", now=0, ttl=1)
        self.assert_usable(table)
        self.assertEqual([row[0] for row in self.stored()], ["usable0"])

    def test_full_disk_leaves_no_open_transaction(self):
        sink = self.sink()
        ((pages,),) = sink._db.query("PRAGMA page_count")
        sink._db.query(f"PRAGMA max_page_count = {pages + 2}")
        self.assertRaisesRegex(sqlite3.OperationalError, "full", sink.write, "r", 1, "v" * 100_000)
        with (
            self.assertRaisesRegex(sqlite3.OperationalError, "full"),
            sink.transaction("r", 1) as connection,
        ):
            connection.execute("CREATE TABLE big AS SELECT zeroblob(100000)")
        self.assertEqual(self.stored_sink_rows(), [])
        self.assert_usable(sink)

    def test_error_during_iteration_includes_the_path(self):
        with self.table() as table:
            for number in range(40):
                table.claim(f"{number:02} {'long' * 300}", "A", now=0, ttl=1)
        pages = bytearray(self.path.read_bytes())
        pages[-4096:] = b"\xff" * 4096
        self.path.write_bytes(pages)
        rows = self.table().rows()
        self.assertRaisesRegex(sqlite3.DatabaseError, "leases.db", list, rows)

    @unittest.skipUnless(sys.platform == "linux", "requires Linux file size limits")
    def test_full_disk_error_while_opening_includes_the_path(self):
        resource = importlib.import_module("resource")
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        for open_store in (self.table, self.sink):  # a new file, then one without a WAL
            resource.setrlimit(resource.RLIMIT_FSIZE, (1024, limits[1]))
            try:
                self.assertRaisesRegex(sqlite3.OperationalError, "leases.db", open_store)
            finally:
                resource.setrlimit(resource.RLIMIT_FSIZE, limits)
            with open_store() as store:
                self.assert_usable(store)

    def test_use_from_another_thread_raises(self):
        table = self.table()
        errors = []

        def use():
            for call in (
                lambda: table.claim("r", "A", now=0, ttl=1),
                lambda: table.get("r"),
                table.close,
            ):
                try:
                    call()
                except sqlite3.ProgrammingError as error:
                    errors.append("thread" in str(error))

        thread = threading.Thread(target=use)
        thread.start()
        thread.join(TIMEOUT_SECONDS)
        self.assertEqual(errors, [True, True, True])
        self.assert_usable(table)

"""Opening and closing databases."""

import contextlib
import itertools
import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from unittest import mock

import leases
from leases import FencedSink, LeaseRow, LeaseTable
from tests.support.core import PROJECT_ROOT, DatabaseTest, write_calls
from tests.support.settings import encodable
from tests.support.slow import slow
from tests.support.wal_files import list_files


class OpeningTest(DatabaseTest):
    @slow
    def test_running_the_module_points_to_the_command(self):
        process = subprocess.run(
            [sys.executable, PROJECT_ROOT / "leases.py"], capture_output=True, text=True
        )
        self.assertEqual((process.returncode, process.stdout), (2, ""))
        self.assertRegex(process.stderr, r"^leases\.py is a library; .*python3 -m leasekit.*\n$")

    def test_special_characters_in_the_path_are_literal(self):
        for name in ("a b", "a#b", "a?mode=memory", "a%20b", "file:x", "é", ":memory:", "'"):
            if os.name == "nt" and ("?" in name or ":" in name):  # reserved characters
                continue
            path = self.folder / encodable(name)
            with self.subTest(name), LeaseTable(path) as table:
                table.claim("r", "A", now=0, ttl=1)
                self.assertTrue(path.is_file())
                rows = self.connect(path).execute("SELECT resource FROM lease").fetchall()
                self.assertEqual(rows, [("r",)])

    def test_relative_path_is_resolved_when_opening(self):
        original_directory = Path.cwd()
        self.addCleanup(os.chdir, original_directory)
        os.chdir(self.folder)
        with LeaseTable("leases.db") as table:
            os.chdir(original_directory)
            table.claim("r", "A", now=0, ttl=1)
            self.assertEqual(self.stored(), [("r", "A", 1, 1, None)])
            self.assertIn(str(self.path.resolve()), str(self.provoke_error(table)))

    def provoke_error(self, table):
        self.connect().execute("DROP TABLE lease")
        with self.assertRaises(sqlite3.OperationalError) as caught:
            table.get("r")
        return caught.exception

    def test_memory_databases_are_independent(self):
        with LeaseTable(":memory:") as one, LeaseTable(":memory:") as other:
            one.claim("r", "A", now=0, ttl=1)
            self.assertIsNone(other.get("r"))

    def test_memory_database_ignores_a_file_named_memory(self):
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        with LeaseTable(self.folder / ":memory:"), FencedSink(":memory:") as sink:
            with sink.transaction("r", 1), FencedSink(":memory:") as other:
                self.assertEqual(other.seal("r", 2), "sealed")
            (self.folder / ":memory:").unlink()
            self.assertEqual(sink.seal("r", 2), "sealed")

    def test_path_object_named_memory_is_a_file(self):
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        with LeaseTable(Path(":memory:")):
            self.assertTrue((self.folder / ":memory:").is_file())

    def test_invalid_path_is_rejected(self):
        for wrong in (1, None, b"x", True):
            self.assertRaises(TypeError, LeaseTable, wrong)
        self.assertRaises(ValueError, LeaseTable, "")
        self.assertRaises(ValueError, FencedSink, "")

    def test_error_for_an_unusable_file_includes_cause_and_path(self):
        (self.folder / "text").write_text(
            "this is not a database, but it is long enough to be one" * 20
        )
        self.connect(self.folder / "other").executescript(
            "CREATE TABLE lease (x); CREATE TABLE sink (x)"
        )
        (self.folder / "sub").mkdir()
        causes = {"text": "not a database", "other": "columns", "sub": "unable", "none/x": "unable"}
        for store_class, (name, cause) in itertools.product(
            (LeaseTable, FencedSink), causes.items()
        ):
            path = self.folder / name
            with self.subTest(name), self.assertRaises(sqlite3.Error) as caught:
                store_class(path)
            self.assertIn(cause, str(caught.exception))
            self.assertIn(str(path), str(caught.exception))

    def test_table_with_different_columns_is_rejected(self):
        columns = ["resource", "owner", "epoch", "deadline", "result"]
        for wrong in (columns[:-1], [*columns, "more"], ["RESOURCE", *columns[1:]]):
            path = self.folder / f"{len(wrong)}{wrong[0]}"
            self.connect(path).execute(f"CREATE TABLE lease ({', '.join(wrong)})")
            with self.subTest(wrong), self.assertRaisesRegex(sqlite3.OperationalError, "columns"):
                LeaseTable(path)

    def test_write_to_a_read_only_database_raises(self):
        table = self.table()
        sink = self.sink()
        lease = table.claim("r", "A", now=0, ttl=10)
        for store in (table, sink):
            store._db.query("PRAGMA query_only = ON")  # unlike chmod, this also affects root
        for call in write_calls(table, sink, lease):
            self.assertRaisesRegex(sqlite3.OperationalError, "readonly.*leases.db", call)
        self.assertEqual(table.get("r"), LeaseRow("r", "A", 1, 10, None))
        self.assertEqual(self.stored() + self.stored_sink_rows(), [("r", "A", 1, 10, None)])
        self.assert_usable()

    def test_failed_open_closes_the_file(self):
        with closing(sqlite3.connect(self.path)) as other:
            other.execute("PRAGMA journal_mode = WAL")
            other.execute("CREATE TABLE lease (other)")
        try:
            LeaseTable(self.path)
        except sqlite3.OperationalError as error:  # the traceback keeps the object alive
            self.assertIn("columns", str(error))
            self.assertEqual(list_files(self.folder), ["leases.db"])
        else:
            self.fail("opening should have failed")

    def test_error_during_cleanup_does_not_hide_the_original_error(self):
        with closing(sqlite3.connect(self.path)) as other:
            other.execute("CREATE TABLE lease (other)")
        close = leases._Database.close

        def close_and_fail(database):
            close(database)
            raise OSError

        with mock.patch.object(leases._Database, "close", close_and_fail):
            self.assertRaisesRegex(sqlite3.OperationalError, "columns", LeaseTable, self.path)

    def test_reopening_keeps_existing_rows(self):
        self.table().claim("r", "A", now=0, ttl=1)
        for _ in range(3):
            self.table()
            self.sink()
        self.assertEqual(self.stored(), [("r", "A", 1, 1, None)])


class ClosingTest(DatabaseTest):
    def test_context_manager_closes_the_connection(self):
        for error in (None, RuntimeError):
            with contextlib.suppress(RuntimeError):
                with LeaseTable(self.path) as table, FencedSink(self.path) as sink:
                    self.assertEqual((table.get("r"), sink.get("r")), (None, None))
                    if error:
                        raise error
            self.assertRaises(sqlite3.ProgrammingError, table.get, "r")
            self.assertRaises(sqlite3.ProgrammingError, sink.get, "r")
            self.assertEqual(list_files(self.folder), ["leases.db"])  # no -wal, no -shm

    def test_closed_object_can_be_closed_again_but_not_used(self):
        with LeaseTable(self.path) as table, FencedSink(self.path) as sink:
            pass
        for store in (table, sink):
            store.close()
            store.close()
        for call in (
            lambda: table.claim("r", "A", now=0, ttl=1),
            lambda: table.get("r"),
            lambda: sink.write("r", 1, "v"),
            lambda: sink.transaction("r", 1).__enter__(),
            lambda: next(sink.rows()),
        ):
            self.assertRaises(sqlite3.ProgrammingError, call)

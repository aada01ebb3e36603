"""Opening databases, and detecting that an open file was replaced."""

from __future__ import annotations

import contextlib
import itertools
import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

import leases
from leases import FencedSink, LeaseRow, LeaseTable
from tests.support.core import HERE, DatabaseTest, writing


class OpeningTest(DatabaseTest):
    def test_run_as_a_program_it_names_the_command(self) -> None:
        done = subprocess.run([sys.executable, HERE / "leases.py"], capture_output=True, text=True)
        self.assertEqual((done.returncode, done.stdout), (2, ""))
        self.assertRegex(done.stderr, r"^leases\.py is a library; .*python3 -m leasekit.*\n$")

    def test_odd_characters_are_part_of_the_name(self) -> None:
        for name in ("a b", "a#b", "a?mode=memory", "a%20b", "file:x", "é", ":memory:", "'"):
            if os.name == "nt" and {*name} & {*"?:"}:  # reserved characters
                continue
            path = self.folder / name
            with self.subTest(name), LeaseTable(path) as table:
                table.claim("r", "A", now=0, ttl=1)
                self.assertTrue(path.is_file())
                rows = self.plain(path).execute("SELECT resource FROM lease").fetchall()
                self.assertEqual(rows, [("r",)])

    def test_a_path_is_fixed_when_the_object_is_made(self) -> None:
        before = Path.cwd()
        self.addCleanup(os.chdir, before)
        os.chdir(self.folder)
        with LeaseTable("leases.db") as table:
            os.chdir(before)
            table.claim("r", "A", now=0, ttl=1)
            self.assertEqual(self.stored(), [("r", "A", 1, 1, None)])
            self.assertIn(str(self.path.resolve()), str(self.error_of(table)))

    def error_of(self, table: LeaseTable) -> sqlite3.Error:
        self.plain().execute("DROP TABLE lease")
        with self.assertRaises(sqlite3.OperationalError) as caught:
            table.get("r")
        return caught.exception

    def test_memory_is_private_to_the_object(self) -> None:
        with LeaseTable(":memory:") as one, LeaseTable(":memory:") as other:
            one.claim("r", "A", now=0, ttl=1)
            self.assertIsNone(other.get("r"))

    def test_memory_is_private_even_beside_a_file_of_that_name(self) -> None:
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        with LeaseTable(self.folder / ":memory:"), FencedSink(":memory:") as sink:
            with sink.transaction("r", 1), FencedSink(":memory:") as other:
                self.assertEqual(other.seal("r", 2), "sealed")
            (self.folder / ":memory:").unlink()
            self.assertEqual(sink.seal("r", 2), "sealed")

    def test_a_path_called_memory_is_a_file(self) -> None:
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        with LeaseTable(Path(":memory:")):
            self.assertTrue((self.folder / ":memory:").is_file())

    def test_what_is_no_path_is_refused(self) -> None:
        wrong: Any
        for wrong in (1, None, b"x", True):
            self.assertRaises(TypeError, LeaseTable, wrong)
        self.assertRaises(ValueError, LeaseTable, "")
        self.assertRaises(ValueError, FencedSink, "")

    def test_a_file_that_cannot_serve_is_named_with_the_cause(self) -> None:
        (self.folder / "text").write_text(
            "this is no database, but it is long enough to be one" * 20
        )
        self.plain(self.folder / "other").executescript(
            "CREATE TABLE lease (x); CREATE TABLE sink (x)"
        )
        (self.folder / "sub").mkdir()
        causes = {"text": "not a database", "other": "columns", "sub": "unable", "none/x": "unable"}
        for kind, (name, cause) in itertools.product((LeaseTable, FencedSink), causes.items()):
            path = self.folder / name
            with self.subTest(name), self.assertRaises(sqlite3.Error) as caught:
                kind(path)
            self.assertIn(cause, str(caught.exception))
            self.assertIn(str(path), str(caught.exception))

    def test_a_table_with_almost_the_right_columns_is_refused(self) -> None:
        columns = ["resource", "owner", "epoch", "deadline", "result"]
        for wrong in (columns[:-1], [*columns, "more"], ["RESOURCE", *columns[1:]]):
            path = self.folder / f"{len(wrong)}{wrong[0]}"
            self.plain(path).execute(f"CREATE TABLE lease ({', '.join(wrong)})")
            with self.subTest(wrong), self.assertRaisesRegex(sqlite3.OperationalError, "columns"):
                LeaseTable(path)

    def test_a_file_that_cannot_be_written_says_so(self) -> None:
        table, sink = self.table(), self.sink()
        granted = table.claim("r", "A", now=0, ttl=10)
        for opened in (table, sink):
            opened._db.query("PRAGMA query_only = ON")  # as a read-only file, also for root
        for call in writing(table, sink, granted):
            self.assertRaisesRegex(sqlite3.OperationalError, "readonly.*leases.db", call)
        self.assertEqual(table.get("r"), LeaseRow("r", "A", 1, 10, None))
        self.assertEqual(self.stored() + self.sunk(), [("r", "A", 1, 10, None)])
        self.assert_usable()

    def test_an_opening_that_failed_lets_go_of_the_file(self) -> None:
        with closing(sqlite3.connect(self.path)) as other:
            other.execute("PRAGMA journal_mode = WAL")
            other.execute("CREATE TABLE lease (other)")
        try:
            LeaseTable(self.path)
        except sqlite3.OperationalError as error:  # its frames still know the object
            self.assertEqual(
                (os.listdir(self.folder), "columns" in str(error)), (["leases.db"], True)
            )
        else:
            self.fail("opening should have failed")

    def test_the_first_of_two_errors_is_told(self) -> None:
        with closing(sqlite3.connect(self.path)) as other:
            other.execute("CREATE TABLE lease (other)")
        close = leases._Database.close

        def fails(database: leases._Database) -> None:
            close(database)
            raise OSError

        with mock.patch.object(leases._Database, "close", fails):
            self.assertRaisesRegex(sqlite3.OperationalError, "columns", LeaseTable, self.path)

    def test_opening_again_keeps_what_is_there(self) -> None:
        self.table().claim("r", "A", now=0, ttl=1)
        for _ in range(3):
            self.table()
            self.sink()
        self.assertEqual(self.stored(), [("r", "A", 1, 1, None)])


class ClosingTest(DatabaseTest):
    def test_leaving_the_block_closes(self) -> None:
        for error in (None, RuntimeError):
            with contextlib.suppress(RuntimeError):
                with LeaseTable(self.path) as table, FencedSink(self.path) as sink:
                    self.assertEqual((table.get("r"), sink.get("r")), (None, None))
                    if error:
                        raise error
            self.assertRaises(sqlite3.ProgrammingError, table.get, "r")
            self.assertRaises(sqlite3.ProgrammingError, sink.get, "r")
            self.assertEqual(os.listdir(self.folder), ["leases.db"])  # no -wal, no -shm

    def test_a_closed_object_may_be_closed_again_but_not_used(self) -> None:
        with LeaseTable(self.path) as table, FencedSink(self.path) as sink:
            pass
        for opened in (table, sink):
            opened.close()
            opened.close()
        for call in (
            lambda: table.claim("r", "A", now=0, ttl=1),
            lambda: table.get("r"),
            lambda: sink.write("r", 1, "v"),
            lambda: sink.transaction("r", 1).__enter__(),
            lambda: next(sink.rows()),
        ):
            self.assertRaises(sqlite3.ProgrammingError, call)

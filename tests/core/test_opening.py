"""Opening databases, and detecting that an open file was replaced."""

from __future__ import annotations

import contextlib
import itertools
import os
import sqlite3
import subprocess
import sys
import unittest
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import leases
from leases import FencedSink, LeaseRow, LeaseTable
from tests.support.core import HERE, TOP, DatabaseTest, Time, lease, waiting, writing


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

    def test_the_sink_works_without_any_lease_table(self) -> None:
        self.assertEqual(self.sink().write("r", 7, "x"), "written")
        self.assertEqual(
            self.stored("SELECT name FROM sqlite_master WHERE type = 'table'"), [("sink",)]
        )

    def test_no_lock_is_held_between_two_rows(self) -> None:
        table, other = self.table(), self.plain()
        for name in "abc":
            table.claim(name, "A", now=0, ttl=1)
        seen = []
        for row in table.rows():
            other.execute("BEGIN EXCLUSIVE")
            other.execute("COMMIT")
            self.assertIsNotNone(table.claim(f"{row.resource}z", "B", now=0, ttl=1))
            seen.append(row.resource)
            if len(seen) > 20:
                break
        self.assertEqual(seen[:3], ["a", "b", "c"])

    def test_rows_of_a_closed_object_raise(self) -> None:
        table = self.table()
        for name in "ab":
            table.claim(name, "A", now=0, ttl=1)
        rows = table.rows()
        next(rows)
        table.close()
        with self.assertRaises(sqlite3.ProgrammingError):
            next(rows)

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

    def test_commits_are_durable_and_logged_ahead(self) -> None:
        table = self.table()
        granted = table.claim("r", "A", now=0, ttl=10)
        self.assertIsNotNone(table.renew(granted, now=0, ttl=20))  # which waits for no disk
        with table.together() as connection:
            self.assertEqual(connection.execute("PRAGMA synchronous").fetchone(), (3,))
            self.assertEqual(connection.execute("PRAGMA journal_mode").fetchone(), ("wal",))

    def test_the_columns_are_declared_as_other_programs_rely_on(self) -> None:
        self.table()
        self.sink()
        declared = {
            "lease": [
                ("resource", "TEXT", 1, 1),
                ("owner", "TEXT", 1, 0),
                ("epoch", "INTEGER", 1, 0),
                ("deadline", "INTEGER", 1, 0),
                ("result", "TEXT", 0, 0),
            ],
            "sink": [
                ("resource", "TEXT", 1, 1),
                ("fence", "INTEGER", 1, 0),
                ("epoch", "INTEGER", 1, 0),
                ("seq", "INTEGER", 1, 0),
                ("value", "TEXT", 0, 0),
            ],
        }
        for table, columns in declared.items():
            asked = f"SELECT name, type, \"notnull\", pk FROM pragma_table_info('{table}')"
            self.assertEqual(self.stored(asked), columns)

    def test_the_schema_is_whole_and_refuses_other_types(self) -> None:
        self.table()
        self.sink()
        plain = self.plain()
        sql = dict(self.stored("SELECT name, sql FROM sqlite_master WHERE type = 'table'"))
        self.assertIn("WITHOUT ROWID", sql["lease"])
        self.assertNotIn("WITHOUT ROWID", sql["sink"])
        check, null = "CHECK constraint", "NOT NULL constraint failed: "
        good = {"lease": ["r", "A", 1, 0, None], "sink": ["r", 2, 1, 0, "v"]}
        wrong: list[tuple[str, dict[int, Any], str]] = [
            ("lease", {0: None}, f"{null}lease.resource"),
            ("lease", {1: None}, f"{null}lease.owner"),
            ("lease", {2: None}, f"{null}lease.epoch"),
            *(("lease", {2: epoch}, check) for epoch in (0, -1, 1.5, "x", b"1", TOP + 1.0)),
            ("lease", {3: None}, f"{null}lease.deadline"),
            *(("lease", {3: deadline}, check) for deadline in (-1, 0.5, "x", b"1")),
            ("sink", {0: None}, f"{null}sink.resource"),
            ("sink", {1: None}, f"{null}sink.fence"),
            *(("sink", {1: fence}, check) for fence in (1.5, "x", b"1")),
            *(("sink", {1: fence, 2: 0, 4: None}, check) for fence in (0, 0.5)),
            ("sink", {2: None}, f"{null}sink.epoch"),
            *(("sink", {2: epoch}, check) for epoch in (3, -1, 1.5)),
            *(("sink", {1: "x", 2: epoch}, check) for epoch in ("a", b"1")),
            ("sink", {3: None}, f"{null}sink.seq"),
            *(("sink", {3: seq}, check) for seq in (-1, 0.5, "x", b"1")),
            ("sink", {4: None}, check),
            ("sink", {2: 0}, check),
        ]
        for table, changed, cause in wrong:
            row = {**dict(enumerate(good[table])), **changed}
            with self.subTest(table, changed=changed):
                with self.assertRaisesRegex(sqlite3.IntegrityError, cause):
                    plain.execute(f"INSERT INTO {table} VALUES (?, ?, ?, ?, ?)", [*row.values()])
        for table, kept in good.items():
            plain.execute(f"INSERT INTO {table} VALUES (?, ?, ?, ?, ?)", kept)
            with self.assertRaisesRegex(sqlite3.IntegrityError, f"{table}.resource"):
                plain.execute(f"INSERT INTO {table} VALUES (?, ?, ?, ?, ?)", kept)
        self.assertEqual(self.stored() + self.sunk(), [*map(tuple, good.values())])
        plain.execute("INSERT INTO lease VALUES ('', '', ?, ?, '')", (TOP, TOP))
        plain.execute("INSERT INTO sink VALUES ('', 1, 0, 0, NULL), ('s', ?, ?, ?, '')", (TOP,) * 3)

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


class ReplacedTest(DatabaseTest):
    """A file that was moved, removed or replaced while it was open is not the one at its path."""

    def replace(self, how: str) -> None:
        aside = self.folder / "aside.db"
        if how == "by a copy":
            with closing(sqlite3.connect(aside)) as copied:
                self.plain().backup(copied)
            aside.replace(self.path)
        else:
            self.path.replace(aside) if how == "moved" else self.path.unlink()

    @unittest.skipIf(os.name == "nt", "Windows cannot replace an open file")
    def test_c28_no_call_that_writes_answers_from_another_file(self) -> None:
        for how, number in itertools.product(("removed", "moved", "by a copy"), range(7)):
            self.setUp()
            with self.subTest(how, call=number):
                table, sink = self.table(), self.sink()
                granted = table.claim("r", "A", now=0, ttl=10)
                old = self.plain()
                before = [
                    old.execute(f"SELECT * FROM {name}").fetchall() for name in ("lease", "sink")
                ]
                self.replace(how)
                call = writing(table, sink, granted)[number]
                with self.assertRaisesRegex(sqlite3.OperationalError, "replaced.*leases.db"):
                    call()
                after = [
                    old.execute(f"SELECT * FROM {name}").fetchall() for name in ("lease", "sink")
                ]
                self.assertEqual(after, before)
                if how == "by a copy":
                    self.assertEqual([self.stored(), self.sunk()], before)

    @unittest.skipIf(os.name == "nt", "Windows cannot replace an open file")
    def test_a_file_replaced_while_a_call_waits_is_noticed(self) -> None:
        table, other = self.table(), self.plain()
        other.execute("BEGIN IMMEDIATE")

        def during() -> None:
            if other.in_transaction:
                self.path.replace(self.folder / "aside.db")
                other.execute("ROLLBACK")

        with waiting(Time(during)), self.assertRaisesRegex(sqlite3.OperationalError, "moved"):
            table.claim("r", "A", now=0, ttl=10)
        self.assertEqual(other.execute("SELECT * FROM lease").fetchall(), [])

    @unittest.skipIf(os.name == "nt", "Windows cannot replace an open file")
    def test_nothing_of_a_block_is_kept_in_a_file_that_was_moved(self) -> None:
        table, sink, old = self.table(), self.sink(), self.plain()
        granted = table.claim("r", "A", now=0, ttl=10)
        for block in (partial(sink.transaction, "r", 1), partial(table.guard, granted, now=0)):
            with self.assertRaisesRegex(sqlite3.OperationalError, "moved"):
                with block() as connection:
                    connection.execute("CREATE TABLE work (id)")
                    self.path.replace(self.folder / "aside.db")
            (self.folder / "aside.db").replace(self.path)
        self.assertEqual(
            old.execute("SELECT name FROM sqlite_master WHERE name='work'").fetchall(), []
        )
        self.assert_usable(table, sink)  # it is back at its place

    def test_a_link_to_the_same_file_is_the_same_file(self) -> None:
        table = self.table()
        hard, soft = self.folder / "hard.db", self.folder / "soft.db"
        hard.hardlink_to(self.path)
        soft.symlink_to(self.path)
        with LeaseTable(soft) as other:
            self.assertEqual(
                other.claim("s", "A", now=0, ttl=1), lease(resource="s")._replace(deadline=1)
            )
            self.path.unlink()
            hard.rename(self.path)
            self.assertIsNotNone(table.claim("t", "A", now=0, ttl=1))
            self.assertIsNotNone(other.claim("u", "A", now=0, ttl=1))

"""`transaction` checks the fence and runs the caller's SQL in one transaction."""

from __future__ import annotations

import contextlib
import itertools
import sqlite3
import sys
import unittest
from collections.abc import Callable
from functools import partial
from typing import Any, ClassVar

from leases import SinkRow
from tests.support.core import DatabaseTest


class BlockTest(DatabaseTest):
    """`transaction`: a block's SQL and the fence stay together or go together."""

    def setUp(self) -> None:
        super().setUp()
        self.business = self.sink()
        self.plain().execute("CREATE TABLE work (id INTEGER PRIMARY KEY, text TEXT NOT NULL)")

    def work(self) -> list[Any]:
        return self.stored("SELECT id, text FROM work ORDER BY id")

    def insert(self, connection: sqlite3.Connection, number: int = 1) -> None:
        connection.execute("INSERT INTO work VALUES (?, 'done')", (number,))

    def test_any_exception_rolls_back_the_fence_and_the_sql(self) -> None:
        class Odd(BaseException):
            pass

        self.business.write("r", 1, "v")
        for error in (ValueError, KeyboardInterrupt, SystemExit, GeneratorExit, StopIteration, Odd):
            with self.subTest(error=error), self.assertRaises(error):
                with self.business.transaction("r", 2) as connection:
                    self.insert(connection)
                    raise error
            self.assertEqual(self.work(), [])
            self.assertEqual(self.sunk()[0], ("r", 1, 1, 0, "v"))
            self.assert_usable()
        self.assert_usable(self.business)

    def test_a_failing_statement_of_the_block_rolls_back_all(self) -> None:
        with (
            self.assertRaises(sqlite3.IntegrityError),
            self.business.transaction("r", 2) as connection,
        ):
            self.insert(connection)
            connection.execute("INSERT INTO work VALUES (2, NULL)")
        self.assertEqual(self.work() + self.sunk(), [])
        self.assert_usable(self.business)

    def test_a_block_may_go_on_after_a_failed_statement(self) -> None:
        with self.business.transaction("r", 2) as connection:
            self.insert(connection)
            with self.assertRaises(sqlite3.IntegrityError):
                self.insert(connection)
            self.insert(connection, 2)
        self.assertEqual(self.work(), [(1, "done"), (2, "done")])

    def test_a_block_may_run_many_statements(self) -> None:
        with self.business.transaction("r", 2) as connection:
            for number in range(300):
                connection.execute(f"INSERT INTO work VALUES ({number}, 'done')")
        self.assertEqual(len(self.work()), 300)

    def test_a_constraint_that_fails_at_the_commit_keeps_nothing(self) -> None:
        deferred = "INTEGER REFERENCES work DEFERRABLE INITIALLY DEFERRED"
        self.plain().execute(f"CREATE TABLE part (work {deferred})")
        self.business._db.query("PRAGMA foreign_keys = ON")
        with self.assertRaisesRegex(sqlite3.IntegrityError, "FOREIGN KEY.*leases.db"):
            with self.business.transaction("r", 2) as connection:
                connection.execute("INSERT INTO part VALUES (7)")
        self.assertEqual(self.sunk() + self.stored("SELECT * FROM part"), [])
        self.assert_usable(self.business)

    ENDINGS: ClassVar[dict[str, Callable[[Any], object]]] = {
        "commit()": lambda c: c.commit(),
        "rollback()": lambda c: c.rollback(),
        "executescript()": lambda c: c.executescript("SELECT 1;"),
        "with connection": lambda c: c.__exit__(None, None, None),
        "isolation_level = None": lambda c: setattr(c, "isolation_level", None),
        "isolation_level = DEFERRED": lambda c: setattr(c, "isolation_level", "DEFERRED"),
        "COMMIT": lambda c: c.execute("COMMIT"),
        "commented": lambda c: c.execute("/* a */ -- b\n commit transaction"),
        "END": lambda c: c.execute("END"),
        "ROLLBACK": lambda c: c.execute("ROLLBACK"),
        "BEGIN": lambda c: c.execute("BEGIN"),
        "SAVEPOINT": lambda c: c.execute("SAVEPOINT s"),
        "RELEASE": lambda c: c.execute("RELEASE s"),
        "cursor": lambda c: c.cursor().execute("COMMIT"),
    }
    if sys.version_info >= (3, 12):
        ENDINGS["autocommit = True"] = lambda c: setattr(c, "autocommit", True)
        ENDINGS["autocommit = False"] = lambda c: setattr(c, "autocommit", False)

    def test_a_block_cannot_end_its_own_transaction(self) -> None:
        for (name, end), survived in itertools.product(self.ENDINGS.items(), (False, True)):
            with self.subTest(name, survived=survived):
                survives = contextlib.suppress(*[sqlite3.Error] * survived)
                with (
                    self.assertRaises(sqlite3.Error),
                    self.business.transaction("r", 2) as connection,
                ):
                    self.insert(connection)
                    with survives:
                        end(connection)
                        self.assertNotIn(
                            "COMMIT", name.upper().split("(")[0].split(), "not refused"
                        )
                    with contextlib.suppress(sqlite3.Error):
                        self.insert(connection, 2)
                self.assertEqual(self.work(), [])
                self.assertEqual(self.sunk(), [])
                self.assert_usable()
        with self.business.transaction("r", 2) as connection:
            self.insert(connection)
        self.assertEqual(self.work(), [(1, "done")])
        self.assert_usable(self.business)

    def test_after_sqlites_own_rollback_nothing_more_is_run(self) -> None:
        self.plain().executescript(
            "CREATE TRIGGER stop BEFORE INSERT ON work WHEN new.id = 9 "
            "BEGIN SELECT RAISE(ROLLBACK, 'no'); END;"
        )
        for fatal in (
            "INSERT OR ROLLBACK INTO work VALUES (1, NULL)",
            "INSERT INTO work VALUES (9, '')",
        ):
            with (
                self.subTest(fatal),
                self.assertRaisesRegex(sqlite3.Error, "block was rolled back"),
            ):
                with self.business.transaction("r", 2) as connection:
                    self.insert(connection)
                    connection.execute("UPDATE work SET text = 'more'")
                    with self.assertRaises(sqlite3.IntegrityError):
                        connection.execute(fatal)
                    for sql in (
                        "INSERT INTO work VALUES (3, 'unfenced')",
                        "UPDATE work SET text = 'more'",
                        "WITH w AS (SELECT 4) INSERT INTO work SELECT *, 'unfenced' FROM w",
                        "CREATE TABLE unfenced (x)",
                        "SELECT 1",
                        "BEGIN",
                        "SAVEPOINT s",
                    ):
                        with self.assertRaises(sqlite3.Error):
                            connection.execute(sql)
                    with self.assertRaisesRegex(sqlite3.Error, "block was rolled back"):
                        self.business.write("s", 1, "v")
            self.assertEqual(self.work() + self.sunk(), [])
        self.assert_usable(self.business)

    TAMPERING: ClassVar = (
        "DELETE FROM sink",
        "UPDATE sink SET fence = 1",
        "REPLACE INTO SINK VALUES ('r',9,0,0,NULL)",
        "DELETE FROM main.lease",
        "DROP TABLE lease",
        "DROP TABLE Sink",
        "DROP INDEX by_owner",
        "ALTER TABLE sink RENAME TO s",
        "ALTER TABLE lease ADD COLUMN more",
        "CREATE INDEX i ON lease (owner)",
        "CREATE TEMP TABLE sink (x)",
        "CREATE TEMP VIEW lease AS SELECT 1",
        "CREATE TRIGGER t AFTER UPDATE ON sink BEGIN SELECT 1; END",
        "CREATE TEMP TRIGGER t AFTER INSERT ON main.lease BEGIN SELECT 1; END",
        "INSERT INTO tampering VALUES (1)",
        "PRAGMA writable_schema = ON",
        "PRAGMA query_only = 1",
        "PRAGMA locking_mode = EXCLUSIVE",
        "PRAGMA busy_timeout = 5",
        "PRAGMA ignore_check_constraints(1)",
    )

    def test_c29_a_block_cannot_change_its_own_fence(self) -> None:
        table = self.table()
        granted = table.claim("r", "A", now=0, ttl=10)
        self.business.write("r", 1, "v")
        self.plain().executescript(
            "CREATE INDEX by_owner ON lease (owner); CREATE TABLE tampering (x);"
            "CREATE TRIGGER tamper AFTER INSERT ON tampering BEGIN DELETE FROM sink; END"
        )
        before = (
            self.stored("SELECT * FROM sqlite_master ORDER BY name"),
            self.stored(),
            self.sunk(),
        )
        for sql, survived, block in itertools.product(
            self.TAMPERING,
            (False, True),
            (partial(self.business.transaction, "r", 2), partial(table.guard, granted, now=0)),
        ):
            survives = contextlib.suppress(*[sqlite3.DatabaseError] * survived)
            with self.subTest(sql, survived=survived):
                with self.assertRaises(sqlite3.DatabaseError), block() as connection:
                    self.insert(connection)
                    with survives:
                        connection.execute(sql)
                        self.fail("the statement should have been denied")
                found = self.stored("SELECT * FROM sqlite_master ORDER BY name")
                self.assertEqual((found, self.stored(), self.sunk()), before)
                self.assertEqual(self.work(), [])
        self.assert_usable(self.business, table)

    def test_a_block_reads_both_tables_and_its_schema(self) -> None:
        self.table().claim("r", "A", now=0, ttl=10)
        self.plain().execute("CREATE TABLE flat (lease TEXT, sink TEXT)")
        with self.business.transaction("r", 1) as connection:
            connection.execute("INSERT INTO flat SELECT owner, fence FROM lease, sink")
            connection.execute("UPDATE flat SET lease = lease || '!', sink = 'x'")
            self.assertEqual(len(connection.execute("PRAGMA table_info(sink)").fetchall()), 5)
            connection.execute("PRAGMA user_version = 7")
            connection.execute("CREATE INDEX by_lease ON flat (lease)")
        self.assertEqual(self.stored("SELECT * FROM flat"), [("A!", "x")])
        self.assertEqual(self.stored("PRAGMA user_version"), [(7,)])

    def test_what_a_block_sets_is_reset_after_it(self) -> None:
        with self.business.transaction("r", 1) as connection:
            connection.row_factory = sqlite3.Row
            connection.text_factory = bytes
        self.business.write("r", 1, "v")
        self.assertEqual(self.business.get("r"), SinkRow("r", 1, 1, 0, "v"))

    def test_a_block_whose_connection_was_closed_keeps_nothing(self) -> None:
        with (
            self.assertRaises(sqlite3.ProgrammingError),
            self.business.transaction("r", 1) as connection,
        ):
            self.insert(connection)
            connection.close()
        self.assertEqual(self.work() + self.sunk(), [])

    def test_a_lent_connection_does_nothing_later(self) -> None:
        """After the block, even a statement that it has already run is denied."""
        with self.business.transaction("r", 1) as connection:
            self.insert(connection)
        for sql in (
            "INSERT INTO work VALUES (?, 'done')",
            "UPDATE sink SET fence = 9",
            "SELECT 1",
        ):
            with self.assertRaisesRegex(sqlite3.DatabaseError, "not authorized"):
                connection.execute(sql, (2,) * sql.count("?"))
        self.assertEqual(self.business.write("r", 1, "v"), "written")
        self.assertEqual(self.work(), [(1, "done")])

    def test_a_block_that_was_never_left_is_rolled_back(self) -> None:
        block = self.business.transaction("r", 1)
        self.insert(block.__enter__())
        del block
        self.assertEqual(self.work() + self.sunk(), [])
        self.assert_usable(self.business)

    def test_what_a_block_has_set_is_off_in_later_calls(self) -> None:
        table, sink, traced = self.table(), self.sink(), list[str]()
        granted = table.claim("r", "A", now=0, ttl=10)
        for block in (partial(sink.transaction, "r", 1), partial(table.guard, granted, now=0)):
            with block() as connection:
                connection.set_trace_callback(traced.append)
                connection.set_progress_handler(lambda: 1, 1)
            traced.clear()
            self.assertEqual(table.renew(granted, now=0, ttl=10), granted)
            self.assertEqual((sink.seal("r", 1), traced), ("replay", []))
        self.assert_usable(table, sink)

    @unittest.skipIf(sys.version_info < (3, 11), "Python 3.10 cannot remove an authorizer")
    def test_outside_blocks_sqlite_asks_no_authorizer(self) -> None:
        sink, asked = self.sink(), list[str]()
        with sink.transaction("r", 1):
            pass
        sys.setprofile(lambda frame, event, _: asked.append(frame.f_code.co_name))
        try:
            sink.write("r", 1, "v")
        finally:
            sys.setprofile(None)
        self.assertEqual({"authorize", "<lambda>"} & {*asked} - {"write"}, set())
        self.assertIn("write", asked)

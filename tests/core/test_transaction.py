"""`transaction` checks the fence and runs the caller's SQL in one transaction."""

import contextlib
import itertools
import sqlite3
import unittest
from functools import partial
from unittest import mock

import leases
from leases import SinkRow
from tests.core.helpers import suppress_if
from tests.support.core import DatabaseTest
from tests.support.slow import slow

TRANSACTION_ENDINGS = {
    "commit()": lambda connection: connection.commit(),
    "rollback()": lambda connection: connection.rollback(),
    "executescript()": lambda connection: connection.executescript("SELECT 1;"),
    "with connection": lambda connection: connection.__exit__(None, None, None),
    "isolation_level = None": lambda connection: setattr(connection, "isolation_level", None),
    "isolation_level = DEFERRED": lambda connection: setattr(
        connection, "isolation_level", "DEFERRED"
    ),
    "COMMIT": lambda connection: connection.execute("COMMIT"),
    "commented": lambda connection: connection.execute("/* a */ -- b\n commit transaction"),
    "END": lambda connection: connection.execute("END"),
    "ROLLBACK": lambda connection: connection.execute("ROLLBACK"),
    "BEGIN": lambda connection: connection.execute("BEGIN"),
    "SAVEPOINT": lambda connection: connection.execute("SAVEPOINT s"),
    "RELEASE": lambda connection: connection.execute("RELEASE s"),
    "cursor": lambda connection: connection.cursor().execute("COMMIT"),
}
TRANSACTION_ENDINGS["autocommit = True"] = lambda connection: setattr(
    connection, "autocommit", True
)
TRANSACTION_ENDINGS["autocommit = False"] = lambda connection: setattr(
    connection, "autocommit", False
)

FORBIDDEN_STATEMENTS = (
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


class SinkTransactionTest(DatabaseTest):
    def setUp(self):
        super().setUp()
        self.fenced_sink = self.sink()
        self.connect().execute("CREATE TABLE work (id INTEGER PRIMARY KEY, text TEXT NOT NULL)")

    def work_rows(self):
        return self.stored("SELECT id, text FROM work ORDER BY id")

    def insert(self, connection, number=1):
        connection.execute("INSERT INTO work VALUES (?, 'done')", (number,))

    def test_any_exception_rolls_back_the_fence_and_the_sql(self):
        class CustomInterrupt(BaseException):
            pass

        self.fenced_sink.write("r", 1, "v")
        for error in (
            ValueError,
            KeyboardInterrupt,
            SystemExit,
            GeneratorExit,
            StopIteration,
            CustomInterrupt,
        ):
            with self.subTest(error=error), self.assertRaises(error):
                with self.fenced_sink.transaction("r", 2) as connection:
                    self.insert(connection)
                    raise error
            self.assertEqual(self.work_rows(), [])
            self.assertEqual(self.stored_sink_rows()[0], ("r", 1, 1, 0, "v"))
            self.assert_usable()
        self.assert_usable(self.fenced_sink)

    def test_failed_statement_rolls_back_the_block(self):
        with (
            self.assertRaises(sqlite3.IntegrityError),
            self.fenced_sink.transaction("r", 2) as connection,
        ):
            self.insert(connection)
            connection.execute("INSERT INTO work VALUES (2, NULL)")
        self.assertEqual(self.work_rows() + self.stored_sink_rows(), [])
        self.assert_usable(self.fenced_sink)

    def test_block_can_continue_after_a_caught_statement_error(self):
        with self.fenced_sink.transaction("r", 2) as connection:
            self.insert(connection)
            with self.assertRaises(sqlite3.IntegrityError):
                self.insert(connection)
            self.insert(connection, 2)
        self.assertEqual(self.work_rows(), [(1, "done"), (2, "done")])

    def test_block_can_run_many_statements(self):
        with self.fenced_sink.transaction("r", 2) as connection:
            for number in range(300):
                connection.execute(f"INSERT INTO work VALUES ({number}, 'done')")
        self.assertEqual(len(self.work_rows()), 300)

    def test_deferred_constraint_failure_rolls_back_the_block(self):
        deferred = "INTEGER REFERENCES work DEFERRABLE INITIALLY DEFERRED"
        self.connect().execute(f"CREATE TABLE part (work {deferred})")
        self.fenced_sink._db.query("PRAGMA foreign_keys = ON")
        with self.assertRaisesRegex(sqlite3.IntegrityError, "FOREIGN KEY.*leases.db"):
            with self.fenced_sink.transaction("r", 2) as connection:
                connection.execute("INSERT INTO part VALUES (7)")
        self.assertEqual(self.stored_sink_rows() + self.stored("SELECT * FROM part"), [])
        self.assert_usable(self.fenced_sink)

    def test_block_cannot_end_its_own_transaction(self):
        for (name, end), is_caught in itertools.product(TRANSACTION_ENDINGS.items(), (False, True)):
            with self.subTest(name, is_caught=is_caught):
                error_handler = suppress_if(is_caught, sqlite3.Error)
                with (
                    self.assertRaises(sqlite3.Error),
                    self.fenced_sink.transaction("r", 2) as connection,
                ):
                    self.insert(connection)
                    with error_handler:
                        end(connection)
                        # Some endings are only detected when the block exits, but not these.
                        self.assertNotIn(name, ("commit()", "COMMIT"), "the commit was not denied")
                    with contextlib.suppress(sqlite3.Error):
                        self.insert(connection, 2)
                self.assertEqual(self.work_rows(), [])
                self.assertEqual(self.stored_sink_rows(), [])
                self.assert_usable()
        with self.fenced_sink.transaction("r", 2) as connection:
            self.insert(connection)
        self.assertEqual(self.work_rows(), [(1, "done")])
        self.assert_usable(self.fenced_sink)

    def test_statements_are_denied_after_sqlite_rolls_back(self):
        self.connect().executescript(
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
                with self.fenced_sink.transaction("r", 2) as connection:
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
                        self.fenced_sink.write("s", 1, "v")
            self.assertEqual(self.work_rows() + self.stored_sink_rows(), [])
        self.assert_usable(self.fenced_sink)

    @slow
    def test_block_cannot_modify_library_tables_or_connection_settings(self):
        table = self.table()
        lease = table.claim("r", "A", now=0, ttl=10)
        self.fenced_sink.write("r", 1, "v")
        self.connect().executescript(
            "CREATE INDEX by_owner ON lease (owner); CREATE TABLE tampering (x);"
            "CREATE TRIGGER tamper AFTER INSERT ON tampering BEGIN DELETE FROM sink; END"
        )
        before = (
            self.stored("SELECT * FROM sqlite_master ORDER BY name"),
            self.stored(),
            self.stored_sink_rows(),
        )
        for sql, is_caught, block in itertools.product(
            FORBIDDEN_STATEMENTS,
            (False, True),
            (partial(self.fenced_sink.transaction, "r", 2), partial(table.guard, lease, now=0)),
        ):
            error_handler = suppress_if(is_caught, sqlite3.DatabaseError)
            with self.subTest(sql, is_caught=is_caught):
                with self.assertRaises(sqlite3.DatabaseError), block() as connection:
                    self.insert(connection)
                    with error_handler:
                        connection.execute(sql)
                        self.fail("the statement should have been denied")
                schema = self.stored("SELECT * FROM sqlite_master ORDER BY name")
                self.assertEqual((schema, self.stored(), self.stored_sink_rows()), before)
                self.assertEqual(self.work_rows(), [])
        self.assert_usable(self.fenced_sink, table)

    def test_block_can_read_library_tables_and_change_its_own_schema(self):
        self.table().claim("r", "A", now=0, ttl=10)
        self.connect().execute("CREATE TABLE flat (lease TEXT, sink TEXT)")
        with self.fenced_sink.transaction("r", 1) as connection:
            connection.execute("INSERT INTO flat SELECT owner, fence FROM lease, sink")
            connection.execute("UPDATE flat SET lease = lease || '!', sink = 'x'")
            self.assertEqual(len(connection.execute("PRAGMA table_info(sink)").fetchall()), 5)
            connection.execute("PRAGMA user_version = 7")
            connection.execute("CREATE INDEX by_lease ON flat (lease)")
        self.assertEqual(self.stored("SELECT * FROM flat"), [("A!", "x")])
        self.assertEqual(self.stored("PRAGMA user_version"), [(7,)])

    def test_row_and_text_factories_do_not_affect_later_calls(self):
        with self.fenced_sink.transaction("r", 1) as connection:
            connection.row_factory = sqlite3.Row
            connection.text_factory = bytes
        self.fenced_sink.write("r", 1, "v")
        self.assertEqual(self.fenced_sink.get("r"), SinkRow("r", 1, 1, 0, "v"))

    def test_closing_the_connection_rolls_back_the_block(self):
        with (
            self.assertRaises(sqlite3.ProgrammingError),
            self.fenced_sink.transaction("r", 1) as connection,
        ):
            self.insert(connection)
            connection.close()
        self.assertEqual(self.work_rows() + self.stored_sink_rows(), [])

    def test_connection_cannot_be_used_after_the_block(self):
        """After the block, even a statement that it has already run is denied."""
        with self.fenced_sink.transaction("r", 1) as connection:
            self.insert(connection)
        for sql in (
            "INSERT INTO work VALUES (?, 'done')",
            "UPDATE sink SET fence = 9",
            "SELECT 1",
        ):
            with self.assertRaisesRegex(sqlite3.ProgrammingError, "block has ended"):
                connection.execute(sql, (2,) * sql.count("?"))
            with self.assertRaisesRegex(sqlite3.DatabaseError, "not authorized"):
                sqlite3.Cursor(connection).execute(sql, (2,) * sql.count("?"))
        self.assertEqual(self.fenced_sink.write("r", 1, "v"), "written")
        self.assertEqual(self.work_rows(), [(1, "done")])

    def test_cached_statement_is_refused_after_sqlite_has_rolled_back(self):
        insert = "WITH new (id) AS (VALUES (?)) INSERT OR ROLLBACK INTO work SELECT id, '' FROM new"
        with self.assertRaises(sqlite3.ProgrammingError):
            with self.fenced_sink.transaction("r", 1) as connection:
                cursor = connection.execute(insert, [1])
                self.assertRaises(sqlite3.IntegrityError, connection.execute, insert, [1])
                for each in connection, cursor:
                    for call in (
                        partial(each.execute, insert, [2]),
                        partial(each.executemany, insert, [[2]]),
                    ):
                        self.assertRaisesRegex(sqlite3.ProgrammingError, "rolled back", call)
        self.assertEqual(self.work_rows(), [])

    def test_attached_file_can_be_read_but_not_written(self):
        other = self.connect(self.folder / "other.db")
        other.execute("CREATE TABLE item AS SELECT 1 AS id")
        with self.fenced_sink.together() as connection:
            connection.execute("ATTACH ? AS other", [str(self.folder / "other.db")])
            connection.execute("PRAGMA other.table_info(item)").fetchall()
            connection.execute("CREATE TEMP TABLE copy AS SELECT * FROM other.item")
            connection.execute("INSERT INTO work SELECT id, 'copied' FROM copy")
        for sql in (
            "INSERT INTO other.item VALUES (2)",
            "DELETE FROM item",
            "ALTER TABLE other.item ADD COLUMN more",
            "CREATE TABLE other.more (id)",
            "PRAGMA other.user_version = 1",
        ):
            with self.subTest(sql), self.assertRaisesRegex(sqlite3.Error, "attached file"):
                with self.fenced_sink.together() as connection:
                    connection.execute(sql)
        self.assertEqual(self.work_rows(), [(1, "copied")])

    def test_attached_rtree_can_be_read_but_not_written(self):
        other = self.connect(self.folder / "other.db")
        try:
            other.executescript("CREATE VIRTUAL TABLE box USING rtree (id, a, b)")
        except sqlite3.OperationalError:
            self.skipTest("it requires SQLite's R-tree module")
        with self.assertRaisesRegex(sqlite3.Error, "attached file"):
            with self.fenced_sink.together() as connection:
                connection.execute("ATTACH ? AS other", [str(self.folder / "other.db")])
                rows = connection.execute("SELECT id FROM box WHERE a < 3").fetchall()
                connection.execute("INSERT INTO box VALUES (1, 2, 3)")
        self.assertEqual(rows, [])

    def test_attached_memory_can_be_written(self):
        with self.fenced_sink.together() as connection:
            connection.execute("ATTACH ':memory:' AS scratch")
            connection.execute("CREATE TABLE scratch.item AS SELECT 1 AS id")
            connection.execute("INSERT INTO work SELECT id, 'copied' FROM item")
        self.assertEqual(self.work_rows(), [(1, "copied")])

    def test_attached_memory_can_be_written_beside_an_attached_file(self):
        with self.fenced_sink.together() as connection:
            connection.text_factory = bytes
            connection.execute("ATTACH ? AS other", [str(self.folder / "other.db")])
            connection.execute("ATTACH ? AS scratch", [":memory:"])
            connection.execute("CREATE TABLE scratch.item AS SELECT 1 AS id")
            connection.execute("INSERT INTO work SELECT id, 'copied' FROM item")
        self.assertEqual(self.work_rows(), [(1, "copied")])

    def test_file_that_takes_the_name_of_attached_memory_cannot_be_written(self):
        with self.assertRaisesRegex(sqlite3.Error, "attached file"):
            with self.fenced_sink.together() as connection:
                connection.execute("ATTACH ':memory:' AS scratch")
                connection.execute("DETACH scratch")
                cursor = connection.cursor(sqlite3.Cursor)  # which skips the block's own checks
                cursor.execute("ATTACH ? AS scratch", [str(self.folder / "scratch.db")])
                cursor.execute("CREATE TABLE scratch.item (id)")

    @unittest.skipIf(sqlite3.sqlite_version_info < (3, 35), "DROP COLUMN requires SQLite 3.35")
    def test_own_column_can_be_dropped_beside_an_attached_file(self):
        with self.fenced_sink.together() as connection:
            connection.execute("ATTACH ? AS other", [str(self.folder / "other.db")])
            connection.execute("CREATE TABLE item AS SELECT 1 AS id, 2 AS spare")
            connection.execute("ALTER TABLE item DROP COLUMN spare")
        self.assertEqual(self.stored("SELECT * FROM item"), [(1,)])

    def test_backup_is_refused(self):
        def give_up(*_):
            self.fail("the backup waits for the block")

        target = self.connect(self.folder / "copy.db")
        with self.fenced_sink.together() as connection:
            with self.assertRaisesRegex(sqlite3.ProgrammingError, "another connection"):
                connection.backup(target, progress=give_up)

    def test_abandoned_block_is_rolled_back(self):
        block = self.fenced_sink.transaction("r", 1)
        self.insert(block.__enter__())
        del block
        self.assertEqual(self.work_rows() + self.stored_sink_rows(), [])
        self.assert_usable(self.fenced_sink)

    def test_trace_and_progress_callbacks_are_removed_after_the_block(self):
        table = self.table()
        sink = self.sink()
        traced = []
        lease = table.claim("r", "A", now=0, ttl=10)
        for block in (partial(sink.transaction, "r", 1), partial(table.guard, lease, now=0)):
            with block() as connection:
                connection.set_trace_callback(traced.append)
                connection.set_progress_handler(lambda: 1, 1)
            traced.clear()
            self.assertEqual(table.renew(lease, now=0, ttl=10), lease)
            self.assertEqual((sink.seal("r", 1), traced), ("replay", []))
        self.assert_usable(table, sink)

    def test_block_does_not_invalidate_prepared_statements(self):
        """SQLite calls the authorizer only when it compiles a statement."""
        sink = self.fenced_sink
        with mock.patch.object(leases, "_is_forbidden", return_value=False) as is_forbidden:
            with sink.transaction("r", 1) as connection:
                self.insert(connection, 1)
            is_forbidden.assert_called()
            is_forbidden.reset_mock()
            with sink.transaction("r", 2) as connection:
                self.insert(connection, 2)
            is_forbidden.assert_not_called()

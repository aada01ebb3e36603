"""How a fenced transaction ends. `tests.integration.drivers` repeats the contract."""

import asyncio
import sqlite3
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from unittest import mock

from leasekit import add, sql
from leasekit.records.events.logger import warn_once
from leasekit.sql.hooks import for_sqlite3
from tests.project.documentation import requires_leasekit_sql
from tests.sql.ending_contract import CLOSED, SPLIT, EndingContract, EndingTestCase, begin_step
from tests.sql.support import Application
from tests.support.commands import CommandTest
from tests.support.slow import slow

DEFERRED_KEY = """
PRAGMA foreign_keys = ON;
CREATE TABLE parent (id PRIMARY KEY);
CREATE TABLE child (id REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
"""


def interrupt(*_):
    raise KeyboardInterrupt


class DefaultModeTest(EndingContract, EndingTestCase):
    pass


class AutocommitOffTest(DefaultModeTest):
    def connect(self):
        return super().connect(autocommit=False)


class SQLiteTest(EndingTestCase):
    def test_helper_that_commits_inside_the_block_is_noticed(self):
        def script(app, held):
            with app.begin():
                begin_step(app, held)
                app.connection.executescript("-- a comment\ninsert into item values ('rest')")

        def nested_block(app, held):
            with app.begin():
                begin_step(app, held)
                with app.begin():
                    app.insert("first half")
                app.insert("second half")

        def cached_statements(app, held):
            for _ in range(2):
                begin_step(app, held, str(_))
                app.insert("row")
                app.execute("COMMIT")
            app.insert("row")

        for program in script, nested_block, cached_statements:
            self.assert_fails(SPLIT, program)

    def test_savepoints_end_only_a_transaction_that_they_have_begun(self):
        def inner(app, held):
            begin_step(app, held)
            for statement in "SAVEPOINT p", "ROLLBACK TO p", "RELEASE p":
                app.execute(statement)
            app.call("record_once", held, "other")
            app.end("close")

        def outermost(app, held):
            app.execute("SAVEPOINT p")
            begin_step(app, held)
            app.execute("RELEASE p")
            app.end("close")

        self.assert_fails(CLOSED, inner)
        self.assert_succeed(outermost)
        self.assertEqual(self.items(), ["step"])

    def test_nothing_follows_a_loss(self):
        def lose(held):
            with closing(self.connect().connection) as connection:
                sql.fence(connection, held)
                connection.execute("INSERT INTO item VALUES ('lost')")

        calls = []
        with self.assertRaisesRegex(RuntimeError, CLOSED), self.hold(once=True) as held:
            lose(held)
            self.assertRaisesRegex(RuntimeError, CLOSED, self.app.write, held, "later")
            self.assertRaisesRegex(RuntimeError, CLOSED, held.effect, "mail", calls.append)
        self.assertEqual((calls, self.items()), ([], []))

    def test_effect_whose_transaction_is_lost_records_no_result(self):
        def store(held):
            app = self.connect()
            begin_step(app, held)
            app.end("commit" if held.attempt > 1 else "close")

        add("job")
        self.work(lambda held: held.effect("store", lambda key: store(held), repeat=True))
        self.assertEqual((self.jobs("state, attempts"), self.items()), ([("done", 2)], ["step"]))

    def test_loss_inside_a_failed_effect_is_reported_with_that_failure(self):
        def store(key):
            begin_step(self.app, held)
            self.app.end("close")
            raise KeyError

        with self.assertRaisesRegex(RuntimeError, CLOSED) as caught, self.hold(once=True) as held:
            held.effect("store", store, repeat=True)
        self.assertIsInstance(caught.exception.__context__, KeyError)

    def test_asynchronous_tool_cannot_write_in_its_callers_transaction(self):
        async def charge():
            self.app.insert("receipt")

        async def pay():
            with self.app.begin():
                self.app.call("fence", held)
                await held.tool(once_per=[])(charge)()

        with self.assertRaisesRegex(RuntimeError, "has written rows"), self.hold(once=True) as held:
            asyncio.run(pay())

    def test_own_exception_of_the_work_stands(self):
        with self.assertRaises(KeyError), self.hold(once=True) as held:
            begin_step(self.app, held)
            self.app.end("close")
            raise KeyError

    def test_both_holders_of_one_transaction_fail(self):
        with self.assertRaisesRegex(RuntimeError, CLOSED), self.hold("outer", once=True) as outer:
            with self.assertRaisesRegex(RuntimeError, CLOSED), self.hold(once=True) as inner:
                self.app.call("fence", outer)
                begin_step(self.app, inner)
                self.app.end("close")

    def test_authorizer_of_the_user_is_kept(self):
        def hide_values(action, table, *_):
            return sqlite3.SQLITE_IGNORE if action == sqlite3.SQLITE_READ and table == "item" else 0

        connection = self.app.connection
        connection.set_authorizer(hide_values)
        with self.assertRaisesRegex(RuntimeError, CLOSED), self.hold(once=True) as held:
            with self.app.begin():
                begin_step(self.app, held)
                results = connection.execute("SELECT value FROM item").fetchall()
            results += connection.execute("SELECT value FROM item").fetchall()
            begin_step(self.app, held, "lost")
            self.app.end("close")
        self.assertEqual(results, [(None,), (None,)])

    def test_delete_that_the_users_authorizer_ignores_is_still_a_write(self):
        def ignore_deletes(action, *_):
            return sqlite3.SQLITE_IGNORE if action == sqlite3.SQLITE_DELETE else sqlite3.SQLITE_OK

        self.app.connection.set_authorizer(ignore_deletes)
        with self.assertRaisesRegex(RuntimeError, CLOSED), self.hold(once=True) as held:
            sql.fence(self.app.connection, held)
            self.app.execute("DELETE FROM item")
            self.app.end("close")

    def test_authorizer_that_is_set_in_the_transaction_is_reported(self):
        warn_once.cache_clear()
        with self.assertLogs("leasekit", "WARNING") as logs, self.hold(once=True) as held:
            with self.app.begin():
                self.app.call("fence", held)
                self.app.connection.set_authorizer(None)
                self.assertIs(self.app.call("record_once", held, "step"), True)
        self.assertIn("set_authorizer", logs.output[0])

    def test_interrupt_in_the_callback_reaches_the_caller(self):
        with self.hold(once=True) as held, self.assertRaises(KeyboardInterrupt), self.app.begin():
            self.app.call("fence", held)
            with mock.patch.object(for_sqlite3._Hooks, "_note_write", interrupt):
                self.app.insert("discarded")
        self.assertEqual(self.items(), [])

    def test_caught_failure_of_a_commit_leaves_the_transaction_open(self):
        connection = self.connect_sqlite(self.app_file, check_same_thread=True)
        connection.executescript(DEFERRED_KEY)
        with self.assertRaisesRegex(RuntimeError, "still open"), self.hold(once=True) as held:
            begin_step(Application(connection), held)
            connection.execute("INSERT INTO child VALUES (1)")
            self.assertRaises(sqlite3.IntegrityError, connection.commit)

    def test_open_transaction_of_another_thread_fails_the_work(self):
        with ThreadPoolExecutor(1) as thread:
            connection = thread.submit(sqlite3.connect, self.app_file).result()
            with self.assertRaisesRegex(RuntimeError, "still open"), self.hold(once=True) as held:
                thread.submit(sql.fence, connection, held).result()
            thread.submit(connection.close)

    def test_rollback_by_a_conflict_clause_ends_the_fence(self):
        self.app.execute("CREATE TABLE once (value UNIQUE ON CONFLICT ROLLBACK)")
        with self.hold(once=True) as held:
            with self.assertRaises(sqlite3.IntegrityError), self.app.begin():
                begin_step(self.app, held)
                self.app.execute("INSERT INTO once VALUES (1), (1)")
            with self.app.begin():
                self.app.insert("log")
                self.assertRaisesRegex(ValueError, "fence", self.app.call, "record_once", held, "b")


# Jobs take turns on one connection, and a hold's threads each have their own.
THREADS = """
import sqlite3, sys, threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from leasekit import add, hold, sql, work

def write(connection, held, number):
    with connection if number % 2 else nullcontext():
        sql.fence(connection, held)
        sql.record_once(connection, held, str(number))
        connection.executemany("INSERT INTO item VALUES (?)", zip(range(50)))
    connection.commit()

def handler(held):
    with lock:
        write(shared, held, int(held.name))

def write_alone(number):
    with closing(sqlite3.connect(":memory:")) as connection:
        sql.create_tables(connection)
        connection.execute("CREATE TABLE item (value)")
        for step in range(10 * number, 10 * number + 10):
            write(connection, held, step)

sys.setswitchinterval(1e-5)
lock, shared = threading.Lock(), sqlite3.connect(":memory:", check_same_thread=False)
sql.create_tables(shared)
shared.execute("CREATE TABLE item (value)")
add(*map(str, range(200)), db="jobs.db")
print(work(handler, db="jobs.db", concurrency=4, attempts=1))
shared.close()
with hold("threads", db="jobs.db", once=True) as held, ThreadPoolExecutor(4) as pool:
    held.allow_skipping()
    list(pool.map(write_alone, range(12)))
"""


@slow
@requires_leasekit_sql
class ThreadTest(CommandTest):
    def test_callback_deadlocks_no_thread(self):
        self.assertEqual(self.leases(program=(sys.executable, "-c", THREADS)), (0, "[]\n", ""))

"""How a fenced transaction ends. `tests.integration.drivers` repeats the contract."""

import signal
import sqlite3
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from itertools import chain, count

from leasekit import add, sql
from leasekit.records.events.logger import warn_once
from tests.project.documentation import requires_leasekit_sql
from tests.sql.support import Application, SqlTestCase
from tests.support.commands import CommandTest
from tests.support.slow import slow

CLOSED = "closed without a commit"
CAUGHT = "an error was caught inside it"
SPLIT = "a retry would skip the step, so finish it by hand"
DEFERRED_KEY = """
PRAGMA foreign_keys = ON;
CREATE TABLE parent (id PRIMARY KEY);
CREATE TABLE child (id REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
"""


class EndingTestCase(SqlTestCase):
    def setUp(self):
        super().setUp()
        self.names = (f"job{number}" for number in count())

    def assert_fails(self, message, program):
        """Run a program on a new connection, in a hold that must fail."""
        with self.subTest(program.__name__), self.assertRaisesRegex(RuntimeError, message):
            self.run_program(program)

    def run_program(self, program):
        app = self.connect()
        try:
            with self.hold(next(self.names), once=True) as held:
                program(app, held)
        finally:
            app.end("close")

    def assert_succeed(self, *programs):
        for program in programs:
            with self.subTest(program.__name__):
                self.run_program(program)


def begin_step(app, held, step="step"):
    app.call("fence", held)
    app.call("record_once", held, step)
    app.insert(step)


def fail_a_statement(app):
    with suppress(Exception):
        app.execute("SELECT 1 FROM missing")


class EndingContract(EndingTestCase):
    """For connections that begin their transactions by themselves."""

    def test_writes_that_are_closed_without_a_commit_fail_the_work(self):
        def step(app, held):
            app.call("fence", held)
            app.call("record_once", held, "step")
            app.end("close")

        def plain_write(app, held):
            app.call("fence", held)
            app.insert("lost")
            app.end("close")

        def inside_except(app, held):
            try:
                raise KeyError
            except KeyError:
                plain_write(app, held)

        for program in step, plain_write, inside_except:
            self.assert_fails(CLOSED, program)
        self.assertEqual(self.items(), [])

    def test_close_that_loses_nothing_or_has_a_cause_is_accepted(self):
        def reads(app, held):
            app.call("fence", held)
            app.execute("SELECT * FROM item")
            app.end("close")

        def rolls_back(app, held):
            begin_step(app, held)
            app.end("rollback")
            app.end("close")

        def raises(app, held):
            with suppress(KeyError):
                try:
                    begin_step(app, held)
                    raise KeyError
                finally:
                    app.end("close")

        self.assert_succeed(reads, rolls_back, raises)

    def test_unfenced_write_after_an_early_commit_gives_the_job_up(self):
        def handler(held):
            begin_step(self.app, held)
            self.app.end("commit")
            self.app.insert("second half")
            self.app.end("rollback")
            raise ConnectionError

        add("job")
        self.work(handler)
        ((state, attempts, reason),) = self.jobs("state, attempts, reason")
        self.assertEqual((state, attempts), ("given up", 1))
        self.assertIn(SPLIT, reason)

    def test_other_sequels_of_a_commit_are_accepted(self):
        def logs_after_its_block(app, held):
            with app.begin():
                begin_step(app, held)
            with app.begin():
                app.insert("log")

        def logs_after_its_own_context_manager(app, held):
            @contextmanager
            def transaction():
                yield
                app.end("commit")

            with transaction():
                begin_step(app, held)
            with transaction():
                app.insert("log")

        def reads_and_fences_again(app, held):
            for step in "ab":
                begin_step(app, held, step)
                app.end("commit")
                app.execute("SELECT * FROM item")
            app.end("close")

        def has_no_step(app, held):
            app.call("fence", held)
            app.end("commit")
            app.insert("log")
            app.end("commit")

        self.assert_succeed(
            logs_after_its_block,
            logs_after_its_own_context_manager,
            reads_and_fences_again,
            has_no_step,
        )

    def test_record_once_is_refused_in_a_later_transaction(self):
        with self.hold(once=True) as held:
            self.app.call("fence", held)
            self.app.end("commit")
            self.app.insert("begins a transaction")
            with self.assertRaisesRegex(ValueError, "must follow a call of fence"):
                self.app.call("record_once", held, "step")
        self.assertEqual(self.committed("SELECT * FROM leases_operation"), [])


class AutocommitOffTest(EndingContract):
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

        for program in script, nested_block:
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

    def test_callback_of_the_user_is_kept_and_reported(self):
        warn_once.cache_clear()
        statements = []
        with self.assertLogs("leasekit", "WARNING") as logs, self.hold(once=True) as held:
            with self.app.begin():
                self.app.call("fence", held)
                self.app.connection.set_trace_callback(statements.append)
                self.assertIs(self.app.call("record_once", held, "step"), True)
        self.app.execute("SELECT 1")
        self.assertEqual(statements[-1], "SELECT 1")
        self.assertIn("set_trace_callback", logs.output[0])

    @slow
    def test_signal_is_not_lost_among_the_rows_of_a_bulk_insert(self):
        def interrupt(*_):
            raise InterruptedError

        self.addCleanup(signal.signal, signal.SIGVTALRM, signal.signal(signal.SIGVTALRM, interrupt))
        rows = chain(zip(range(100_000)), ([0] for _ in "a"))  # only the last runs Python code
        with self.hold(once=True) as held, self.assertRaises(InterruptedError), self.app.begin():
            self.app.call("fence", held)
            signal.setitimer(signal.ITIMER_VIRTUAL, 0.02)
            self.app.connection.executemany("INSERT INTO item VALUES (?)", rows)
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

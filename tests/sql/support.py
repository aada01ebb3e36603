"""Fixtures for tests of `leasekit.sql`: one interface to the application's database."""

import sqlite3
from contextlib import ExitStack, closing, contextmanager, suppress

from leasekit import GiveUp, LeaseLost, add, check_health, hold, sql
from tests.project.documentation import requires_leasekit_sql
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.queues import QueueTestCase

LONG_TTL_SECONDS = 600  # no renewal happens during a test


def _raise_interrupted():
    raise InterruptedError


class Application:
    """A connection to the application's database. Subclasses adapt it to other drivers."""

    functions = sql

    def __init__(self, connection):
        self.connection = connection

    def call(self, function, *arguments, **options):
        """Call a function of `leasekit.sql` on the connection."""
        return getattr(self.functions, function)(self.connection, *arguments, **options)

    def begin(self):
        """Return a context manager for one transaction."""
        return self.connection

    def execute(self, statement):
        self.connection.execute(statement)

    def end(self, method):
        """Call `commit`, `rollback` or `close`."""
        getattr(self.connection, method)()

    def insert(self, value):
        self.execute(f"INSERT INTO item VALUES ('{value}')")

    def write(self, held, value):
        """Insert a value in a fenced transaction."""
        with self.begin():
            self.call("fence", held)
            self.insert(value)

    def write_once(self, held, step):
        """Insert the name of a step unless it is recorded, and return whether it was new."""
        with self.begin():
            self.call("fence", held)
            if is_new := self.call("record_once", held, step):
                self.insert(step)
        return is_new


@requires_leasekit_sql
class SqlTestCase(QueueTestCase):
    """Provides `app`, whose database has the table `item` and the tables of `leasekit.sql`."""

    def setUp(self):
        super().setUp()
        self.app_file = self.folder / "app.db"
        self.app_address = self.address_of_application()
        self.app = self.connect()
        self.app.call("create_tables")
        with self.app.begin():
            self.app.execute("CREATE TABLE item (value text)")

    def address_of_application(self):
        """Return the `db` of a queue in the application's database."""
        return self.app_file

    def connect(self, **options):
        """Return a new `Application`."""
        return Application(self.connect_sqlite(self.app_file, **options))

    def connect_sqlite(self, file, **options):
        options = {"timeout": TIMEOUT_SECONDS, "check_same_thread": False, **options}
        connection = sqlite3.connect(file, **options)
        self.addCleanup(connection.close)
        return connection

    def committed(self, query):
        """Run a query on a separate connection to the application's database."""
        with closing(sqlite3.connect(self.app_file, timeout=TIMEOUT_SECONDS)) as connection:
            return connection.execute(query).fetchall()

    def items(self):
        return sorted(value for (value,) in self.committed("SELECT value FROM item"))

    def hold(self, name="job", **options):
        return hold(name, ttl=LONG_TTL_SECONDS, **options)

    @contextmanager
    def losing_hold(self, name="job", **options):
        """Hold a lease that must turn out to be lost when the block ends."""
        with self.assertRaises(LeaseLost), self.hold(name, **options) as held:
            try:
                yield held
            except LeaseLost as error:
                raise AssertionError("the lease was lost too early") from error

    @contextmanager
    def failing_hold(self, name="job"):
        """Hold a lease with `once=True`, and release it without completing the work."""
        with suppress(InterruptedError), self.hold(name, once=True) as held:
            yield held
            raise InterruptedError

    @contextmanager
    def paused_writer(self, name="job", *, before=None):
        """Keep another worker's fenced transaction open. Yield a function that rolls it back."""
        other = self.connect()
        with ExitStack() as stack:
            stack.enter_context(suppress(InterruptedError))
            held = stack.enter_context(self.hold(name, db=self.folder / "paused.db"))
            stack.enter_context(other.begin())
            stack.callback(_raise_interrupted)
            if before:
                before(other)
            other.call("fence", held)
            end_pause = stack.pop_all().close
        try:  # outside the stack, which would suppress the test's own failure
            yield end_pause
        finally:
            end_pause()

    def do_not_wait_for_locks(self, app):
        """Make SQLite report a lock at once. PostgreSQL has no timeout by default."""
        if self.app_address == self.app_file:
            with app.begin():
                app.execute("PRAGMA busy_timeout = 0")

    def run_job(self, handler, **options):
        """Run a worker, and raise any exception that its handler raised."""
        errors = []

        def record_error(held):
            try:
                handler(held)
            except Exception as error:
                errors.append(error)

        given_up = self.work(record_error, attempts=1, ttl=LONG_TTL_SECONDS, **options)
        if errors:
            raise errors[0]
        return given_up


class OperationTestCase(SqlTestCase):
    def attempt(self, name="job", *, succeeds=True, **options):
        """Run a hold that writes one step, and return whether the step was new."""
        manager = self.hold(name, once=True, **options) if succeeds else self.failing_hold(name)
        with manager as held:
            return self.app.write_once(held, "step")

    def give_up(self, name="job"):
        """Run a job that writes one step and then fails. Return whether the step was new."""
        results = []

        def handler(held):
            results.append(self.app.write_once(held, "step"))
            raise RuntimeError("failed after its commit")

        self.assertEqual(self.work(handler, attempts=1), [name])
        return results.pop()


def is_healthy():
    return not check_health()


class WaitingTestCase(SqlTestCase):
    def setUp(self):
        super().setUp()
        self.do_not_wait_for_locks(self.app)
        self.runs = 0
        add("job")

    def work_once(self, handler, **options):
        """Run a worker with one attempt, and count the runs of its handler."""

        def count(held):
            self.runs += 1
            if self.runs > 200:
                raise GiveUp("the job does not end")
            return handler(held)

        return self.work(count, **{"attempts": 1, "ttl": 0.3, **options})

    def seal(self, held):
        self.app.call("seal", held)

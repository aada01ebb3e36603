"""A worker rolls back what a failed attempt has left open in SQLAlchemy, and nothing else.

python3 -m unittest tests.integration.drivers.test_sqlalchemy_worker
"""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from unittest import mock

import sqlalchemy
from psycopg.errors import DivisionByZero
from psycopg.sql import SQL
from sqlalchemy import orm, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from leasekit import add, coroutines, sql
from leasekit.queue.worker import sqlalchemy_transactions
from leasekit.sql.statements import COUNT_WRITES
from tests.integration.support.applications import PostgresApplicationMixin
from tests.sql.support import SqlTestCase
from tests.support.commands import CommandTest
from tests.support.holds import TIMEOUT_SECONDS

READ = text("SELECT count(*) FROM item")


class Base(orm.DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "item"
    value: orm.Mapped[str] = orm.mapped_column(primary_key=True)


def insert(target, value):
    return target.execute(sqlalchemy.insert(Item).values(value=value))


class SQLiteTest(SqlTestCase):
    def arguments(self, *, is_async=False):
        return {"url": f"sqlite{'+aiosqlite' if is_async else ''}:///{self.app_file}"}

    def setUp(self):
        super().setUp()
        self.engine = sqlalchemy.create_engine(**self.arguments())
        self.addCleanup(self.engine.dispose)
        self.session = orm.Session(self.engine)
        self.addCleanup(self.session.close)

    def run_jobs(self, target, write, *names):
        """Run jobs that write their names, and then fail, commit or leave a transaction open."""

        def handler(held):
            if not held.name.startswith("reads"):
                write(held.name)
            if held.name.startswith("fails"):
                raise ValueError
            if held.name.startswith("commits"):
                target.commit()
            target.execute(READ)

        add(*names)
        self.work(handler, attempts=1)

    def test_next_job_does_not_commit_the_rows_of_a_failed_one(self):
        with self.engine.connect() as connection:
            for kind, target, write in (
                ("add", self.session, lambda name: self.session.add(Item(value=name))),
                ("execute", self.session, lambda name: insert(self.session, name)),
                ("core", connection, lambda name: insert(connection, name)),
            ):
                names = "fails first", "reads", "fails after a read", "commits"
                self.run_jobs(target, write, *(f"{name} {kind}" for name in names))
                target.rollback()
        self.assertEqual(self.items(), ["commits add", "commits core", "commits execute"])

    def test_transaction_that_began_before_any_worker_is_rolled_back_unless_it_has_writes(self):
        for number, begin in enumerate(
            [lambda: self.session.execute(READ), lambda: insert(self.session, "caller")]
        ):
            begin()
            sqlalchemy_transactions._transactions.clear()
            self.run_jobs(self.session, lambda name: insert(self.session, name), f"fails {number}")
            self.session.commit()
        self.assertEqual(self.items(), ["caller", "fails 1"])

    def test_rows_of_a_job_that_is_done_are_not_rolled_back(self):
        def handler(held):
            if held.name == "leaves add":
                self.session.add(Item(value=held.name))
            elif held.name == "leaves execute":
                insert(self.session, held.name)
            else:
                self.session.execute(READ)
                raise ValueError

        for kind in "add", "execute":
            add(f"leaves {kind}", f"fails {kind}")
            self.work(handler, attempts=1)
            self.session.commit()
        self.assertEqual(self.items(), ["leaves add", "leaves execute"])

    def test_outer_transaction_of_a_test_stays_open(self):
        with self.engine.connect() as connection, connection.begin() as outer:
            session = orm.Session(connection)
            self.run_jobs(session, lambda name: session.execute(READ), "fails")
            self.assertTrue(outer.is_active)

    def test_begin_block_of_the_caller_stays_open(self):
        with self.session.begin() as block:
            self.run_jobs(self.session, lambda name: self.session.execute(READ), "fails")
            self.assertTrue(block.is_active)

    def test_session_with_several_binds_after_a_read_that_is_no_select(self):
        def handler(held):
            if held.name == "reads":
                query = text("WITH one AS (SELECT 1) SELECT * FROM one")
                session.execute(query, bind_arguments={"mapper": Item})
            else:
                insert(session, held.name)
                raise ValueError

        add("reads", "fails")
        with orm.Session(binds={Base: self.engine}) as session:
            self.work(handler, attempts=1)
            session.commit()
        self.assertEqual(self.items(), [])

    def test_transaction_that_another_thread_has_used_is_left_alone(self):
        def handler(held):
            self.session.execute(READ)
            with ThreadPoolExecutor(1) as pool:
                pool.submit(copy_context().run, self.session.add, Item(value="other")).result()
            raise ValueError

        add("a")
        self.work(handler, attempts=1)
        self.session.commit()
        self.assertEqual(self.items(), ["other"])

    def test_asynchronous_worker_rolls_back_too(self):
        async def main():
            async def write(name):
                await insert(session, name)

            async def handler(held):
                await asyncio.create_task(write(held.name))
                if held.name == "fails":
                    raise ValueError
                await session.commit()

            engine = create_async_engine(**self.arguments(is_async=True))
            async with AsyncSession(engine) as session:
                await coroutines.work(handler, attempts=1, concurrency=1)
            await engine.dispose()

        add("fails", "commits")
        asyncio.run(main())
        self.assertEqual(self.items(), ["commits"])

    def test_attempt_that_fails_although_its_handler_returns_is_rolled_back(self):
        def handler(held):
            self.session.add(Item(value="late"))
            held.lost.wait(TIMEOUT_SECONDS)

        add("a")
        self.work(handler, attempts=1, limit=0.05)
        self.session.commit()
        self.assertEqual(self.items(), [])

    def test_transaction_of_a_task_that_is_still_running_is_left_alone(self):
        async def write():
            self.session.add(Item(value="task"))
            await asyncio.sleep(0.2)
            self.session.commit()

        async def handler(held):
            tasks.append(asyncio.create_task(write()))
            await asyncio.sleep(0)
            raise ValueError

        async def main():
            await coroutines.work(handler, attempts=1)
            await tasks[0]

        tasks = []
        add("a")
        asyncio.run(main())
        self.assertEqual(self.items(), ["task"])

    def test_failed_task_does_not_undo_a_concurrent_job(self):
        async def main():
            async def handler(held):
                self.session.add(Item(value=held.name))
                await asyncio.sleep(0.05 if held.name == "fails" else 0.3)
                if held.name == "fails":
                    raise ValueError
                self.session.commit()

            await coroutines.work(handler, attempts=1, concurrency=2)

        add("fails", "commits")
        asyncio.run(main())
        self.assertIn("commits", self.items())

    def test_step_is_blamed_for_its_own_unflushed_change_and_not_for_an_autoflush(self):
        with self.assertRaisesRegex(RuntimeError, "'charge' has"), self.hold(once=True) as held:
            with self.session.begin():
                sql.fence(self.session, held)
                self.session.add(Item(value="flushed by the step"))
                held.effect("read", lambda key: len(self.session.query(Item).all()))
                self.session.add(item := Item())
                held.effect("charge", lambda key: setattr(item, "value", "receipt"))


class PostgresTest(PostgresApplicationMixin, SQLiteTest):
    def arguments(self, *, is_async=False):
        return {"url": "postgresql+psycopg://", "connect_args": {"options": self.options}}

    def test_statement_need_not_be_a_string(self):
        with self.engine.connect() as connection:
            add("a")
            self.assertEqual(
                self.work(lambda held: bool(connection.exec_driver_sql(SQL("SELECT 1")))), []
            )

    def test_error_in_counting_the_writes_is_raised_unless_the_transaction_had_failed(self):
        with self.failing_hold() as held, self.app.begin():
            self.app.call("fence", held)
            with mock.patch.dict(COUNT_WRITES, postgresql="SELECT 1 / 0"):
                self.assertRaises(DivisionByZero, held.effect, "first", self.fail)
            self.assertEqual(held.effect("second", lambda key: 1), 1)


class StartupTest(CommandTest):
    """A process starts to watch SQLAlchemy once, and no job fails because of that."""

    def run_worker(self, setup, handler="time.sleep(0.003)"):
        """Run jobs on four threads of a new process, and return what it prints."""
        source = (
            f"import time, leasekit\n{setup}\ndef handler(held):\n    {handler}\n"
            "leasekit.add(*map(str, range(100)))\n"
            "print(leasekit.work(handler, attempts=1, concurrency=4))"
        )
        status, output, errors = self.leases(program=(sys.executable, "-c", source))
        self.assertEqual((status, errors), (0, ""))
        return output

    def test_first_jobs_wait_until_one_of_them_has_added_the_listeners(self):
        setup = """
import sqlalchemy.orm
events, listen = [], sqlalchemy.event.listen
def listen_slowly(target, name, function):
    assert name not in events, f"{name} has a listener already"
    events.append(name)
    time.sleep(0.02)
    listen(target, name, function)
sqlalchemy.event.listen = listen_slowly
"""
        self.assertEqual(self.run_worker(setup, "assert 'do_orm_execute' in events"), "[]\n")

    def test_handler_can_import_sqlalchemy_while_other_jobs_start(self):
        handler = "time.sleep(0.003)\n    if held.name == '0': import sqlalchemy.orm"
        self.assertEqual(self.run_worker("", handler), "[]\n")

    def test_first_job_is_rolled_back_if_it_imports_sqlalchemy_itself(self):
        program = """
import functools, sys, leasekit
lazy from sqlalchemy import create_engine, orm, text
@functools.cache
def connect():
    engine = create_engine("sqlite://")
    with engine.begin() as connection:
        connection.execute(text("CREATE TABLE item (name)"))
    return orm.Session(engine) if sys.argv[1] == "session" else engine.connect()
def handler(held):
    if held.name.endswith("plain"):
        return print("sqlalchemy" in sys.modules)
    connect().execute(text("INSERT INTO item VALUES (:name)"), {"name": held.name})
    if held.name.endswith("fails"):
        raise ValueError
    print(*connect().scalars(text("SELECT name FROM item")))
leasekit.add(*(f"{sys.argv[1]}/{name}" for name in ("plain", "fails", "next")))
leasekit.work(handler, attempts=1)
print(type(sys.modules["sqlalchemy"].__loader__).__name__)
"""
        for kind in "session", "connection":
            _, output, errors = self.leases(kind, program=(sys.executable, "-c", program))
            self.assertEqual(output.split(), ["False", f"{kind}/next", "SourceFileLoader"], errors)

    def test_release_without_the_events_is_left_alone(self):
        setup = """
import sqlalchemy.orm
sqlalchemy.__version__ = "1.3.24"
del sqlalchemy.event.listen
"""
        self.assertEqual(self.run_worker(setup), "[]\n")

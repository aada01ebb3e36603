"""Run the contract of `leasekit.sql` with each driver and framework, on SQLite and PostgreSQL.

python3 -m unittest tests.integration.drivers.test_sql_drivers
"""

import asyncio
import unittest
from unittest import mock

import django.db
import django.test
import psycopg
import sqlalchemy
from psycopg.rows import dict_row
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from leasekit import JobConflict, add, coroutines, sql
from leasekit.sql import adding
from leasekit.sql import coroutines as async_sql
from tests.integration.support.applications import (
    DjangoApplication,
    ImplicitPsycopgApplication,
    PostgresApplicationMixin,
)
from tests.integration.support.connections import (
    WithAsyncPsycopg,
    WithAsyncSession,
    WithDjango,
    WithSession,
)
from tests.sql import test_contract
from tests.sql.support import SqlTestCase

# ---- psycopg


class PsycopgTest(PostgresApplicationMixin, test_contract.ContractTest):
    def connect_in_autocommit_mode(self):
        return self.connect(autocommit=True)


class PsycopgBlockInAutocommitModeTest(PsycopgTest):
    def connect(self, **options):
        return super().connect(autocommit=True)

    def test_record_once_is_refused_after_the_block(self):
        with self.hold(once=True) as held:
            self.app.call("seal", held)
            self.assertRaises(ValueError, self.app.call, "record_once", held, "step")
        self.assertEqual(self.committed("SELECT * FROM leases_operation"), [])


class ImplicitPsycopgTest(PsycopgTest):
    def connect(self, **options):
        factories = {"row_factory": dict_row, "cursor_factory": psycopg.RawCursor}
        return ImplicitPsycopgApplication(self.connect_psycopg(**factories, **options))

    def test_fenced_transaction_that_has_failed_counts_as_open(self):
        with self.assertRaisesRegex(RuntimeError, "still open"), self.hold(once=True) as held:
            self.app.call("fence", held)
            self.assertRaises(psycopg.Error, self.app.execute, "SELECT 1 / 0")

    def test_pipeline_mode_is_refused(self):
        with self.hold() as held, self.app.connection.pipeline():
            self.assertRaisesRegex(ValueError, "pipeline", self.app.call, "fence", held)


class AsyncMixin:
    def test_synchronous_function_is_refused(self):
        self.assertRaisesRegex(TypeError, "coroutines", sql.create_tables, self.app.connection)


class AsyncPsycopgTest(AsyncMixin, WithAsyncPsycopg, PsycopgTest):
    def test_conflict_in_one_add_undoes_nothing_of_other_tasks(self):
        connection = self.app.connection

        async def write():
            for value in "abcdefgh":
                await connection.execute("INSERT INTO item VALUES (%s)", [value])

        async def main():
            calls = async_sql.add(connection, "new", "taken"), async_sql.add(connection, "x", "y")
            outcomes = await asyncio.gather(*calls, write(), return_exceptions=True)
            await connection.commit()
            return outcomes

        add("taken", payload=1, db=self.app_address)
        conflict, count, _ = self.app.run(main())
        self.assertEqual((type(conflict), count, self.items()), (JobConflict, 2, [*"abcdefgh"]))
        self.assertEqual(self.committed("SELECT count(*) FROM leases_queue"), [(3,)])

    def test_open_transaction_fails_its_job_and_is_not_committed_by_the_next(self):
        connection = self.app.connection

        async def handler(held):
            await async_sql.fence(connection, held)
            await connection.execute("INSERT INTO item VALUES (%s)", [held.name])
            if held.name == "commits":
                await connection.commit()

        add("returns", "commits")
        given_up = self.app.run(coroutines.work(handler, attempts=1, concurrency=1))
        self.assertEqual((given_up, self.items()), (["returns"], ["commits"]))


# ---- SQLAlchemy


class SessionOnSQLiteTest(WithSession, test_contract.ContractTest):
    def connect_in_autocommit_mode(self):
        return self.connect(isolation_level="AUTOCOMMIT")


class JoinedSessionTest(SqlTestCase):
    def test_seal_refuses_the_transaction_of_the_sessions_connection(self):
        engine = sqlalchemy.create_engine(f"sqlite:///{self.app_file}")
        self.addCleanup(engine.dispose)
        with engine.connect() as connection, self.hold() as held:
            for mode in "conditional_savepoint", "create_savepoint":
                with connection.begin(), Session(connection, join_transaction_mode=mode) as session:
                    self.assertRaisesRegex(ValueError, "open", sql.seal, session, held)
            with Session(connection) as session:
                sql.seal(session, held)
            self.assertEqual(self.committed("SELECT name FROM leases_fence"), [("job",)])


class ScopedSessionOnSQLiteTest(SessionOnSQLiteTest):
    def wrap(self, engine):
        return scoped_session(sessionmaker(engine))


class SessionOnPostgresTest(PostgresApplicationMixin, SessionOnSQLiteTest):
    scheme = "postgresql+psycopg"
    connect = SessionOnSQLiteTest.connect


class ConnectionOnPsycopg2Test(SessionOnPostgresTest):
    scheme = "postgresql+psycopg2"

    def wrap(self, engine):
        return engine.connect()


class AsyncSQLAlchemyMixin(AsyncMixin, WithAsyncSession):
    def test_concurrent_adds_take_turns(self):
        async def main():
            async with self.app.connection.begin():
                calls = (async_sql.add(self.app.connection, f"{n}a", f"{n}b") for n in range(3))
                return await asyncio.gather(*calls)

        async def add_alone(*arguments, real_add=adding.add):
            self.assertFalse(alone.locked())
            async with alone:
                return await real_add(*arguments)

        alone = asyncio.Lock()
        add(db=self.app_address)
        with mock.patch.object(adding, "add", add_alone):
            self.assertEqual(self.app.run(main()), [2, 2, 2])


class AsyncSessionOnSQLiteTest(AsyncSQLAlchemyMixin, SessionOnSQLiteTest):
    scheme = "sqlite+aiosqlite"


class AsyncConnectionOnPsycopgTest(AsyncSQLAlchemyMixin, SessionOnPostgresTest):
    def wrap(self, engine):
        return self.loop.run_until_complete(engine.connect().start())


class AsyncSessionOnAsyncpgTest(AsyncSQLAlchemyMixin, SessionOnPostgresTest):
    scheme = "postgresql+asyncpg"


# ---- Django


class DjangoOnSQLiteTest(WithDjango, test_contract.ContractTest):
    def connect_in_autocommit_mode(self):
        return self.connect()  # outside `atomic`

    def test_default_connection_is_accepted(self):
        with mock.patch.object(django.db.connections._connections, "default", create=True):
            django.db.connections["default"] = self.app.connection
            with self.hold() as held:
                sql.seal(django.db.connection, held)
        self.assertEqual(self.committed("SELECT name FROM leases_fence"), [("job",)])

    def test_seal_commits_with_autocommit_turned_off(self):
        self.app.connection.set_autocommit(False)
        self.test_seal_commits()
        self.test_rejected_seal_leaves_no_transaction()

    def test_open_transaction_is_noticed_with_autocommit_turned_off(self):
        self.app.connection.set_autocommit(False)
        with self.assertRaisesRegex(RuntimeError, "still open"), self.hold(once=True) as held:
            self.app.call("fence", held)
        self.app.connection.rollback()
        with self.hold(once=True) as held:
            self.app.call("fence", held)
            self.app.connection.commit()
            self.app.insert("begins a later transaction")

    def test_transaction_of_a_django_test_case_does_not_count_as_open(self):
        class Case(django.test.TestCase):
            databases = frozenset([self.app.alias])

            def test(_):
                with self.hold(once=True) as held:
                    self.app.write(held, "rolled back after the test")

        outcome = unittest.TestResult()
        unittest.TestSuite([Case("test")]).run(outcome)
        self.assertEqual((outcome.testsRun, outcome.errors, self.items()), (1, [], []))


class DjangoOnPostgresTest(PostgresApplicationMixin, DjangoOnSQLiteTest):
    connect = DjangoOnSQLiteTest.connect

    def test_atomic_block_does_not_end_the_transaction_with_autocommit_turned_off(self):
        self.app.connection.set_autocommit(False)
        with self.assertRaisesRegex(RuntimeError, "still open"), self.hold(once=True) as held:
            self.app.write(held, "uncommitted")


class UnsupportedTest(SqlTestCase):
    """Each is refused before it connects, so the drivers need not be installed."""

    def test_other_engines_and_drivers_are_refused(self):
        for scheme, expected in ("mysql+pymysql", "mysql"), ("postgresql+pg8000", "pg8000"):
            driver = mock.Mock(paramstyle="format", __version__="99.0")
            engine = sqlalchemy.create_engine(f"{scheme}://", module=driver)
            with self.hold() as held, self.assertRaisesRegex(ValueError, expected):
                sql.fence(Session(engine), held)
            driver.connect.assert_not_called()

    def test_other_django_engine_is_refused(self):
        app = DjangoApplication(ENGINE="django.db.backends.dummy")
        self.assertRaisesRegex(ValueError, "only SQLite and PostgreSQL", app.call, "create_tables")

    def test_sqlalchemy_engine_is_refused(self):
        engine = sqlalchemy.create_engine("sqlite://")
        self.assertRaisesRegex(TypeError, "Connection or Session", sql.create_tables, engine)

"""How each driver and framework ends a fenced transaction.

python3 -m unittest tests.integration.drivers.test_sql_endings
"""

import asyncio
import traceback
from contextlib import suppress
from unittest import mock

import django.db
import psycopg
import psycopg_pool
import sqlalchemy
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, mapped_column

from leasekit import add, cancel, coroutines, history
from leasekit.sql import coroutines as async_sql
from leasekit.sql import one_file
from tests.integration.support.applications import (
    PostgresApplicationMixin,
    PsycopgApplication,
    SQLAlchemyApplication,
)
from tests.integration.support.connections import (
    WithAsyncPsycopg,
    WithAsyncSession,
    WithDjango,
    WithSession,
)
from tests.sql.ending_contract import (
    CAUGHT,
    CLOSED,
    SPLIT,
    EndingContract,
    EndingTestCase,
    begin_step,
    fail_a_statement,
)
from tests.sql.support import Application, SqlTestCase


class ServerContract(PostgresApplicationMixin):
    def test_error_that_is_caught_inside_the_transaction_fails_the_work(self):
        def block(app, held):
            with app.begin():
                begin_step(app, held)
                fail_a_statement(app)

        def commit(app, held):
            begin_step(app, held)
            fail_a_statement(app)
            app.end("commit")

        def rolls_back(app, held):
            begin_step(app, held)
            fail_a_statement(app)
            app.end("rollback")

        def catches_outside(app, held):
            with suppress(Exception), app.begin():
                begin_step(app, held)
                app.execute("SELECT 1 FROM missing")

        for program in block, commit:
            self.assert_fails(CAUGHT, program)
        self.assert_succeed(rolls_back, catches_outside)
        self.assertEqual(self.items(), [])


# ---- psycopg


class PsycopgTest(ServerContract, EndingContract, EndingTestCase):
    def test_commands_in_sql_count_as_the_methods_do(self):
        def rolls_back(app, held):
            begin_step(app, held)
            fail_a_statement(app)
            app.execute("rollback")

        def forces_a_rollback(app, held):
            with app.connection.transaction(force_rollback=True):
                begin_step(app, held)
                fail_a_statement(app)

        def commits(app, held):
            begin_step(app, held)
            app.execute("COMMIT")
            app.insert("second half")

        self.assert_succeed(rolls_back, forces_a_rollback)
        self.assert_fails(SPLIT, commits)

    def test_step_is_refused_after_its_fence_was_rolled_back(self):
        with self.hold(once=True) as held:
            self.app.call("seal", held)
            with self.assertRaisesRegex(ValueError, "savepoint"), self.app.begin():
                with suppress(KeyError), self.app.begin():
                    self.app.call("fence", held)
                    raise KeyError
                self.app.call("record_once", held, "step")

    def test_pool_gets_no_hook_and_does_not_hide_a_missing_commit(self):
        options = {"min_size": 1, "kwargs": {"options": self.options}}
        pool = self.enterContext(psycopg_pool.ConnectionPool(**options))
        with self.hold("outer", once=True) as outer, self.hold(once=True) as held:
            with pool.connection() as connection:
                attributes = set(vars(connection))
                app = PsycopgApplication(connection)
                app.call("fence", outer)
                begin_step(app, held)
                app.end("commit")
            self.assertEqual(set(vars(connection)), attributes)
        with self.assertRaisesRegex(RuntimeError, CLOSED), self.hold("next", once=True) as held:
            begin_step(PsycopgApplication(connection := pool.getconn()), held)
            with self.assertLogs("psycopg.pool"):
                pool.putconn(connection)

    def test_hooks_of_earlier_transactions_do_not_accumulate(self):
        def measure_stack(_):
            depths.append(len(traceback.extract_stack()))

        depths = []
        self.app.connection.add_notice_handler(measure_stack)
        with self.hold(once=True) as held:
            for step in "abcd":
                begin_step(self.app, held, step)
                self.app.execute("DO $$ BEGIN RAISE NOTICE ''; END $$")
                self.app.end("commit")  # whose hooks stay until the next `fence` has its own
        self.assertEqual(depths, depths[:1] * 4)
        self.assertNotIn("wait", vars(self.app.connection))

    def test_release_without_a_hook_is_refused(self):
        with mock.patch.object(psycopg.Connection, "close"):
            del psycopg.Connection.close
            with self.hold(once=True) as held, self.assertRaisesRegex(TypeError, "no hook 'close'"):
                self.app.write(held, "refused")
            psycopg.Connection.close = None  # for the patch to replace
        self.assertEqual(self.items(), [])


class AsyncPsycopgTest(WithAsyncPsycopg, ServerContract, EndingContract, EndingTestCase):
    pass


# ---- SQLAlchemy


class Base(DeclarativeBase):
    pass


class Tag(Base):
    __tablename__ = "tag"
    name = mapped_column(sqlalchemy.Text, primary_key=True)


class SessionOnSQLiteTest(WithSession, EndingContract, EndingTestCase):
    def test_objects_count_as_writes(self):
        def closes(app, held):
            app.call("fence", held)
            app.connection.add(Tag(name="lost"))
            app.end("close")

        def fences_its_connection(app, held):
            begin_step(SQLAlchemyApplication(app.connection.connection()), held)
            app.end("close")

        def catches_a_flush(app, held):
            with app.begin():
                begin_step(app, held)
                app.connection.add(Tag(name="taken"))
                with suppress(IntegrityError):
                    app.connection.flush()

        def catches_a_commit(app, held):
            begin_step(app, held)
            app.connection.add(Tag(name="taken"))
            with suppress(IntegrityError):
                app.end("commit")
            app.end("close")

        def adds_after_a_commit(app, held):
            begin_step(app, held)
            app.end("commit")
            app.connection.add(Tag(name="second half"))
            app.end("close")

        with self.app.begin():
            Base.metadata.create_all(self.app.connection.connection())
            self.app.connection.add(Tag(name="taken"))
        self.assert_fails(CLOSED, closes)
        self.assert_fails(CLOSED, fences_its_connection)
        self.assert_fails(CAUGHT, catches_a_flush)
        self.assert_succeed(catches_a_commit)
        self.assert_fails(SPLIT, adds_after_a_commit)

    def test_commit_inside_a_begin_block_gives_the_job_up(self):
        def handler(held):
            with self.app.connection, self.app.begin():
                begin_step(self.app, held)
                self.app.end("commit")
                self.app.execute("SELECT 1")  # which the block refuses

        add("job")
        self.work(handler)
        self.assertEqual(self.jobs("state, attempts"), [("given up", 1)])


class ConnectionOnPsycopg2Test(WithSession, ServerContract, EndingContract, EndingTestCase):
    scheme = "postgresql+psycopg2"

    def wrap(self, engine):
        return engine.connect()


class AsyncSessionOnAsyncpgTest(WithAsyncSession, ServerContract, EndingContract, EndingTestCase):
    scheme = "postgresql+asyncpg"

    def test_async_with_is_told_from_an_exception(self):
        async def handler(held):
            kind, ending = held.name.split()
            with suppress(KeyError):
                async with AsyncSession(engine) if kind == "session" else engine.connect() as db:
                    await async_sql.fence(db, held)
                    await async_sql.record_once(db, held, "step")
                    if ending == "raises":
                        raise KeyError

        engine = create_async_engine(**self.engine_arguments())
        self.close_later(engine.dispose)
        add("session forgets", "session raises", "connection forgets", "connection raises")
        given_up = self.app.run(coroutines.work(handler, attempts=1, concurrency=1))
        self.assertEqual(given_up, ["session forgets", "connection forgets"])


class AsyncSessionInLeaseFileTest(SqlTestCase):
    def test_synchronous_effect_does_not_freeze_the_loop_during_another_jobs_fence(self):
        async def handler(held):
            if held.name == "fences":
                async with AsyncSession(engine) as session, session.begin():
                    await async_sql.fence(session, held)
            else:
                await is_locked.wait()
                held.effect("mail", lambda key: None)

        async def confirm_slowly(*arguments, confirm=one_file.confirm_by_reading):
            is_locked.set()
            await asyncio.sleep(0.01)
            await confirm(*arguments)

        async def main():
            given_up = await coroutines.work(handler, attempts=1, concurrency=2)
            await engine.dispose()
            return given_up

        add("fences", "blocks")
        Application(self.connect_sqlite(self.db)).call("create_tables")
        engine, is_locked = create_async_engine(f"sqlite+aiosqlite:///{self.db}"), asyncio.Event()
        with mock.patch.object(one_file, "confirm_by_reading", confirm_slowly):
            self.assertEqual(asyncio.run(main()), ["blocks"])
        self.assertIn("await the call's asynchronous form", self.jobs("reason")[1][0])


# ---- Django


def fail_as_a_model_does(app):
    with suppress(Exception), django.db.transaction.mark_for_rollback_on_error(app.alias):
        app.execute("SELECT 1 FROM missing")


class DjangoOnSQLiteTest(WithDjango, EndingTestCase):
    def test_error_that_is_caught_inside_the_block_fails_the_work(self):
        def outermost(app, held):
            with app.begin():
                begin_step(app, held)
                fail_as_a_model_does(app)

        def nested(app, held):
            with app.begin():
                app.call("fence", held)
                with app.begin():
                    app.call("record_once", held, "step")
                    fail_as_a_model_does(app)

        def refusal_of_the_library(app, held):
            with app.begin():
                begin_step(app, held)
                with suppress(ValueError):
                    app.call("record_once", held, "")

        for program in outermost, nested, refusal_of_the_library:
            self.assert_fails(CAUGHT, program)
        self.assertEqual(self.items(), [])

    def test_other_endings_are_accepted(self):
        def catches_outside(app, held):
            with suppress(KeyError), app.begin():
                begin_step(app, held)
                raise KeyError

        def catches_in_a_savepoint(app, held):
            with app.begin():
                begin_step(app, held)
                with app.begin():
                    fail_as_a_model_does(app)
            app.insert("log")

        def sets_rollback(app, held):
            with app.begin():
                begin_step(app, held)
                app.connection.set_rollback(True)
            self.assertNotIn("commit", vars(app.connection))

        self.assert_succeed(catches_outside, catches_in_a_savepoint, sets_rollback)
        self.assertEqual(self.items(), ["log", "step"])

    def test_endings_with_autocommit_turned_off(self):
        def closes(app, held):
            app.connection.set_autocommit(False)
            begin_step(app, held)
            app.end("close")

        def commits_early(app, held):
            app.connection.set_autocommit(False)
            begin_step(app, held)
            app.end("commit")
            app.insert("second half")

        self.assert_fails(CLOSED, closes)
        self.assert_fails(SPLIT, commits_early)


class DjangoOnPostgresTest(PostgresApplicationMixin, DjangoOnSQLiteTest):
    connect = WithDjango.connect

    def test_error_of_a_cursor_that_is_caught_inside_the_block_fails_the_work(self):
        def program(app, held):
            with app.begin():
                begin_step(app, held)
                fail_a_statement(app)

        self.assert_fails(CAUGHT, program)


class DjangoInLeaseFileTest(WithDjango, SqlTestCase):
    def database(self):
        self.app_file = self.db
        return super().database()

    def test_rejection_is_recorded_once_the_block_has_freed_the_lock(self):
        add()
        with self.losing_hold() as held:
            cancel("job")
            self.assertRaisesRegex(Exception, "cancelled", self.app.write, held, "stale")
        self.assertIn("transaction_rejected", [event.event for event in history("job")])

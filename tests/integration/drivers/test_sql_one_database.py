"""Test `fence` when the application and the leases share a database, and so may share a pool."""

import asyncio
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from unittest import mock

import psycopg
from psycopg import IsolationLevel
from sqlalchemy import NullPool
from sqlalchemy.ext.asyncio import create_async_engine

from leasekit import Cancelled, GiveUp, LeaseLost, add, cancel, forget, history, hold, status, work
from leasekit.backends.retry import is_transient
from leasekit.backends.shared_session import SharedSession
from leasekit.errors import SchemaTooNew, ServerError, Superseded
from leasekit.holds.held import gate_of
from leasekit.sql import coroutines, fence, record_once
from tests.integration.drivers import test_sql_drivers, test_sql_postgres
from tests.integration.support.applications import PostgresApplicationMixin
from tests.integration.support.backend import PostgresMixin
from tests.integration.support.postgres import server
from tests.sql.support import SqlTestCase
from tests.support.holds import run_empty_block
from tools import servers


@contextmanager
def no_second_connection():
    error = AssertionError("the call used a second connection")
    with mock.patch.multiple(
        SharedSession, call=mock.Mock(side_effect=error), submit=mock.Mock(side_effect=error)
    ):
        yield


class OneConnectionMixin:
    """Adds these tests to those of a driver or an isolation level."""

    def test_fence_and_record_once_need_no_second_connection(self):
        add("job")
        with self.failing_hold() as held, no_second_connection():
            self.assertIs(self.app.write_once(held, "step"), True)
        with (
            self.hold(once=True) as held,
            mock.patch(
                "leasekit.sql.protocol.confirm_in_transaction", mock.AsyncMock(return_value=False)
            ),
        ):
            self.assertIs(self.app.write_once(held, "step"), False)  # the same operation ID
        forget("job")
        with self.hold(once=True) as held, no_second_connection():
            self.assertIs(self.app.write_once(held, "step"), True)

    def test_retry_checks_its_path_without_a_second_connection(self):
        def write_once(step):
            with no_second_connection():
                return self.app.write_once(held, step)

        with self.failing_hold() as held:
            held.effect("mail to é", lambda key: write_once("inside"))
        with self.assertRaisesRegex(GiveUp, "mail to é"), self.hold(once=True) as held:
            held.require_replay(wait=0)
            write_once("credit")
        self.assertEqual(self.items(), ["inside"])


class ReadCommittedTest(OneConnectionMixin, PostgresMixin, test_sql_postgres.ScheduleTest):
    def test_cancel_after_the_snapshot_is_noticed(self):
        with self.losing_hold() as held:
            self.app.execute("SELECT FROM item")
            cancel("job")
            self.assertRaises(Cancelled, self.app.call, "fence", held)

    def test_renewal_after_the_snapshot_does_not_fail_the_transaction(self):
        with self.hold() as held:
            self.app.execute("SELECT FROM item")
            self.execute("UPDATE lease SET deadline = deadline + 1")
            self.app.call("fence", held)
            self.app.connection.commit()

    def test_lease_of_another_owner_or_with_a_result_is_not_held(self):
        for name, change in ("restored", "owner = 'other'"), ("completed", "result = 'done'"):
            with self.losing_hold(name) as held:
                self.execute(f"UPDATE lease SET {change} WHERE resource = '{name}'")
                self.assertRaises(LeaseLost, self.app.write, held, "stale")

    def test_record_once_refuses_the_queue_of_a_later_release(self):
        add("job")
        with self.failing_hold() as held:
            self.execute("UPDATE leases_schema SET version = version + 1")
            self.assertRaises(SchemaTooNew, self.app.write_once, held, "step")

    def test_expired_lease_is_claimed_again(self):
        with self.hold() as held:
            self.expire_leases()
            self.app.write(held, "value")
            self.assertEqual(self.query("SELECT epoch FROM lease"), [(2,)])

    def test_forgotten_job_is_rejected_after_its_lease_was_claimed_again(self):
        def handler(held):
            self.expire_leases()
            self.app.call("seal", held)
            with no_second_connection():
                self.app.write(held, "current")
            self.execute("DELETE FROM leases_queue")
            self.assertRaises(LeaseLost, self.app.write, held, "stale")

        add("job")
        self.run_job(handler)
        self.assertEqual(self.items(), ["current"])

    def test_open_transaction_keeps_its_settings_and_no_lock_on_the_lease_tables(self):
        settings = "SELECT current_setting('search_path'), current_setting('row_security')"
        add("job")
        with self.losing_hold() as held, self.app.begin():
            before = self.app.connection.execute(settings).fetchall()
            with no_second_connection():
                self.app.call("fence", held)
            self.assertEqual(self.app.connection.execute(settings).fetchall(), before)
            self.execute("LOCK TABLE lease, leases_installation NOWAIT")
            cancel("job")

    def test_holder_that_has_begun_to_release_its_lease_is_rejected(self):
        with self.losing_hold() as held:
            gate_of(held).client.stop_renewal()
            self.assertRaises(LeaseLost, self.app.write, held, "late")

    def test_role_that_cannot_see_the_lease_tables_uses_a_second_connection(self):
        role = f"app_{self.schema}"
        server().ask(
            f"CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {self.app_schema} TO {role};"
            f"GRANT ALL ON ALL TABLES IN SCHEMA {self.app_schema} TO {role}"
        )
        app = self.connect(user=role)
        for change in (
            "SELECT",
            f"GRANT USAGE ON SCHEMA {self.schema} TO {role}",
            f"GRANT ALL ON ALL TABLES IN SCHEMA {self.schema} TO {role};"
            f"ALTER TABLE {self.schema}.leases_generation ENABLE ROW LEVEL SECURITY",
        ):
            server().ask(change)
            with self.hold(once=True) as held:
                self.assertIs(app.write_once(held, "step"), True)
            forget("job")


class RepeatableReadTest(ReadCommittedTest):
    isolation_level = IsolationLevel.REPEATABLE_READ


class SerializableTest(ReadCommittedTest):
    isolation_level = IsolationLevel.SERIALIZABLE


class Psycopg2Test(OneConnectionMixin, PostgresMixin, test_sql_drivers.ConnectionOnPsycopg2Test):
    pass


class AsyncpgTest(OneConnectionMixin, PostgresMixin, test_sql_drivers.AsyncSessionOnAsyncpgTest):
    pass


class DjangoTest(OneConnectionMixin, PostgresMixin, test_sql_drivers.DjangoOnPostgresTest):
    pass


class TokenTest(PostgresMixin, PostgresApplicationMixin, SqlTestCase):
    def test_holder_notices_that_its_row_was_deleted(self):
        with self.hold() as earlier:
            self.app.call("seal", earlier)
        with self.losing_hold() as held:
            self.app.write(held, "first")
            with self.app.begin():
                self.app.execute("DELETE FROM leases_fence")
            self.assertRaises(Superseded, self.app.write, held, "second")
        self.assertEqual(self.items(), ["first"])

    def test_token_is_stored_only_after_the_lease_is_confirmed(self):
        def read_token(*_):
            tokens.extend(self.app.connection.execute("SELECT token FROM leases_fence"))

        tokens = []
        with self.hold() as held, mock.patch("leasekit.sql.protocol._confirm", read_token):
            self.expire_leases()  # so that only the lease database can confirm it
            self.app.call("seal", held)
        self.assertEqual(tokens, [(0,)])
        self.assertNotEqual(self.committed("SELECT token FROM leases_fence"), tokens)


class ConcurrentFencesTest(PostgresMixin, PostgresApplicationMixin, SqlTestCase):
    def fence_at_once(self, *holders):
        """Fence one transaction for all holders, and record the same step for each."""

        async def main():
            connection = await psycopg.AsyncConnection.connect(options=self.options)
            async with connection:
                await asyncio.gather(*(coroutines.fence(connection, held) for held in holders))
                return [await coroutines.record_once(connection, held, "step") for held in holders]

        return asyncio.run(main())

    def test_stale_holder_is_not_admitted_with_the_confirmation_of_another(self):
        with self.losing_hold("a", once=True) as stale, self.hold("b", once=True) as current:
            cancel("a")
            self.assertRaises(Cancelled, self.fence_at_once, stale, current)

    def test_each_holder_gets_its_own_generation_without_a_second_connection(self):
        add("first")
        with self.hold("a", once=True) as held:
            self.app.write_once(held, "step")
        forget("a")
        with self.hold("a", once=True) as a, self.hold("b", once=True) as b, no_second_connection():
            self.assertEqual(self.fence_at_once(a, b), [True, True])

    def test_statements_that_interleave_need_no_second_connection(self):
        async def main(holders):
            engine = create_async_engine(
                "postgresql+psycopg://", connect_args={"options": self.options}, poolclass=NullPool
            )
            async with engine.begin() as connection:
                await asyncio.gather(*(coroutines.fence(connection, held) for held in holders))

        with ExitStack() as stack:
            holders = [stack.enter_context(self.hold(name)) for name in "abcd"]
            with no_second_connection():
                asyncio.run(main(holders))
        self.assertEqual(self.committed("SELECT count(*) FROM leases_fence"), [(4,)])


class CopiedDatabaseTest(PostgresMixin, PostgresApplicationMixin, SqlTestCase):
    def test_copy_of_the_lease_table_on_another_server_confirms_nothing(self):
        with servers.postgres() as other, self.losing_hold() as held:
            with mock.patch.dict(os.environ, other.environment):
                app = self.connect(options="", autocommit=True)
            app.call("create_tables")
            app.execute(f"CREATE SCHEMA {self.schema}")
            columns = "resource text, owner text, epoch bigint, deadline bigint, result text"
            app.execute(f"CREATE TABLE {self.schema}.lease ({columns})")
            (row,) = self.query("TABLE lease")
            app.connection.execute(
                f"INSERT INTO {self.schema}.lease VALUES (%s, %s, %s, %s, %s)", row
            )
            cancel("job")
            self.assertRaises(Cancelled, app.call, "seal", held)


class PgBouncerTest(PostgresMixin, PostgresApplicationMixin, SqlTestCase):
    def use_pooler(self, **settings):
        stack = ExitStack()
        self.addCleanup(stack.close)
        pooler = stack.enter_context(servers.pgbouncer(server(), **settings))
        stack.enter_context(mock.patch.dict(os.environ, pooler.environment))
        return stack

    @contextmanager
    def pooled_transaction(self, level="READ COMMITTED"):
        connection = psycopg.connect(prepare_threshold=None, autocommit=True)
        with closing(connection), connection.transaction():
            connection.execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
            connection.execute(f"SET LOCAL search_path = {self.app_schema}")
            yield connection

    def test_fenced_jobs_that_fill_the_pool_all_finish(self):
        def handler(held):
            with self.pooled_transaction(held.payload) as connection:
                fence(connection, held)
                if record_once(connection, held, "step"):
                    connection.execute("INSERT INTO item VALUES (%s)", [held.name])
                time.sleep(0.05)

        names = [f"job/{number:02}" for number in range(48)]
        with self.use_pooler(default_pool_size=5):
            add(*names[:24], payload="READ COMMITTED")
            add(*names[24:], payload="REPEATABLE READ")
            self.assertEqual(work(handler, concurrency=12, attempts=1), [])
            self.assertEqual({event.event for event in history()}, {"started", "succeeded"})
            self.assertEqual(status().counts["done"], 48)
        self.assertEqual(self.items(), names)

    def test_worker_waits_longer_after_a_full_pool_made_it_give_up(self):
        def occupy_pool():
            while not has_finished.is_set():
                with self.pooled_transaction():
                    has_finished.wait(2.5)  # longer than a worker's first response timeout

        def handler(held):
            for _ in range(2):
                pool.submit(occupy_pool)
            time.sleep(0.3)

        has_finished = threading.Event()
        is_done = f"SELECT 1 FROM {self.schema}.leases_queue WHERE state = 'done'"
        self.addCleanup(self.app.connection.rollback)
        self.use_pooler(default_pool_size=1)
        add("job")
        with ThreadPoolExecutor(3) as pool:
            try:
                pool.submit(work, handler, attempts=1)
                self.wait_until(lambda: self.app.connection.execute(is_done).fetchall())
            finally:
                has_finished.set()

    def test_full_pool_is_reported_with_a_sizing_rule(self):
        self.use_pooler(default_pool_size=1)
        with hold("job", ttl=2) as held, self.pooled_transaction() as connection:
            # An expired lease can only be claimed again on a second connection.
            connection.execute(f"UPDATE {self.schema}.lease SET deadline = 1")
            with self.assertRaisesRegex(ServerError, "default_pool_size must exceed") as caught:
                fence(connection, held)
            raise psycopg.Rollback
        self.assertTrue(is_transient(caught.exception))

    def test_pgoptions_selects_the_schema_although_the_pooler_ignores_it(self):
        self.use_pooler(ignore_startup_parameters="options")
        with mock.patch.dict(os.environ, PGOPTIONS=f"-csearch_path={self.schema}"):
            add("job", db="postgresql://")
        self.assertEqual(status().counts["waiting"], 1)

    def test_misconfiguration_is_not_retried(self):
        for settings, variables, message in (
            ({"pool_mode": "statement"}, {}, "pool_mode = transaction"),
            ({}, {"PGUSER": "stranger"}, "authentication failed|no such user"),
            ({}, {"PGSSLMODE": "require"}, "SSL was required"),
        ):
            with self.subTest(message), self.use_pooler(**settings):
                with mock.patch.dict(os.environ, variables):
                    with self.assertRaisesRegex(ServerError, message) as caught:
                        run_empty_block(hold("job"))
                self.assertFalse(is_transient(caught.exception))

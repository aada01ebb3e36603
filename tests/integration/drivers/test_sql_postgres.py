"""Test `leasekit.sql` with PostgreSQL as the lease database, the application's database, or both.

python3 -m unittest tests.integration.drivers.test_sql_postgres
"""

import asyncio
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import psycopg
from psycopg import IsolationLevel
from psycopg.errors import SerializationFailure

from leasekit import LeaseLost, add, coroutines, forget, retry
from leasekit.holds.lease_client import LeaseClient
from leasekit.sql import coroutines as async_sql
from tests.integration.support.applications import PostgresApplicationMixin
from tests.integration.support.backend import PostgresMixin
from tests.integration.support.postgres import BLOCKED, TIMEOUT_SECONDS
from tests.sql import test_holders, test_operations, test_replay_rule
from tests.sql.support import OperationTestCase
from tools import servers

HAS_BLOCKED_CLIENT = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"

# ---- The lease database is on the server


class AdmissionTest(PostgresMixin, test_holders.AdmissionTest):
    pass


class LostEpochsTest(PostgresMixin, PostgresApplicationMixin, test_holders.LostEpochsTest):
    pass


class ThreadTest(PostgresMixin, test_holders.ThreadTest):
    pass


class OperationIdTest(PostgresMixin, test_operations.OperationIdTest):
    pass


class RecordOnceRuleTest(
    PostgresMixin, PostgresApplicationMixin, test_replay_rule.RecordOnceRuleTest
):
    pass


class PruneTest(PostgresMixin, PostgresApplicationMixin, test_operations.PruneTest):
    def test_recent_rows_are_kept(self):
        self.attempt()
        self.assertEqual(self.app.call("prune", before=3600), 0)


class ForgetRaceTest(PostgresMixin, OperationTestCase):
    """Each statement of `forget` has its own snapshot."""

    def forget_while_locked(self, lock, change):
        """Block `forget` with one statement, commit another, and return its exception."""
        with ThreadPoolExecutor(1) as pool:
            with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
                connection.execute(lock)
                forgetting = pool.submit(forget, "job")
                self.wait_until(lambda: forgetting.done() or self.query(HAS_BLOCKED_CLIENT))
                connection.execute(change)
            return forgetting.exception()

    def test_job_that_is_retried_at_the_same_time_keeps_its_steps(self):
        add("job")
        self.give_up()
        error = self.forget_while_locked(
            "SELECT FROM leases_queue FOR UPDATE", "UPDATE leases_queue SET state = 'open'"
        )
        self.assertIsInstance(error, ValueError)
        retry("job")
        self.assertIs(self.give_up(), False)

    def test_name_that_is_completed_at_the_same_time_is_not_forgotten(self):
        self.attempt(succeeds=False)
        error = self.forget_while_locked("LOCK TABLE sink", "UPDATE lease SET result = 'done'")
        self.assertIsInstance(error, ValueError)
        self.assertEqual(self.query("SELECT result FROM lease"), [("done",)])


# ---- The application's database is on the server


class ScheduleTest(PostgresApplicationMixin, OperationTestCase):
    isolation_level = IsolationLevel.READ_COMMITTED

    def connect(self, **options):
        app = super().connect(**options)
        app.connection.isolation_level = self.isolation_level
        return app

    def start_blocked(self, app, function, *arguments, **options):
        """Call a function in a thread, and return its future once `app` waits for a lock."""
        pool = ThreadPoolExecutor(1)
        self.addCleanup(pool.shutdown)
        is_blocked = BLOCKED % app.connection.info.backend_pid
        future = pool.submit(function, *arguments, **options)
        self.wait_until(lambda: future.done() or self.committed(is_blocked) == [(True,)])
        self.assertFalse(future.done(), "the call did not wait")
        return future

    def result_after_retry(self, future, function, *arguments, **options):
        """Return the result of a call that waited, repeating it at the stricter levels."""
        if self.isolation_level == IsolationLevel.READ_COMMITTED:
            return future.result()
        self.assertIsInstance(future.exception(), SerializationFailure)
        return function(*arguments, **options)

    def test_successor_waits_for_a_transaction_that_has_passed_the_fence(self):
        other = self.connect()
        with self.losing_hold(once=True) as stale:
            self.app.call("seal", stale)
            self.app.call("fence", stale)  # its token is already stored, so it only locks
            self.assertIs(self.app.call("record_once", stale, "step"), True)
            self.app.insert("step")
            self.expire_leases()
            with self.hold(once=True) as held:
                write = self.start_blocked(other, other.write_once, held, "step")
                self.app.connection.commit()
                self.assertIs(self.result_after_retry(write, other.write_once, held, "step"), False)
        self.assertEqual(self.items(), ["step"])

    def test_takeover_while_fence_waits_for_the_lock_is_noticed(self):
        other = self.connect()
        with self.losing_hold() as stale:
            self.app.call("fence", stale)
            write = self.start_blocked(other, other.write, stale, "stale")
            self.expire_leases()
            with self.hold():
                self.app.connection.rollback()
                self.assertIsInstance(write.exception(), LeaseLost)
        self.assertEqual(self.items(), [])

    def test_successor_never_works_on_a_snapshot_from_before_the_last_stale_commit(self):
        other = self.connect()
        with self.losing_hold() as stale:
            self.app.call("seal", stale)
            self.app.call("fence", stale)
            self.app.insert("late")
            self.expire_leases()
            with self.hold() as held:
                other.execute("SELECT FROM item")  # takes a snapshot
                self.app.connection.commit()
                if self.isolation_level != IsolationLevel.READ_COMMITTED:
                    self.assertRaises(SerializationFailure, other.call, "fence", held)
                other.call("fence", held)
                self.assertEqual(other.connection.execute("TABLE item").fetchall(), [("late",)])

    def test_prune_locks_names_in_order_and_excludes_another_call(self):
        for name in "z", "a":
            with self.hold(name, once=True) as held:
                self.app.write_once(held, name)
        lock = "SELECT FROM leases_fence WHERE name = '{}' FOR UPDATE NOWAIT".format
        others = [self.connect(options=f"{self.options} -cenable_indexscan=off") for _ in range(2)]
        with self.app.begin():
            self.app.execute(lock("a"))
            calls = [self.start_blocked(app, app.call, "prune", before=0) for app in others]
            self.app.execute(lock("z"))
            waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'"
            self.assertEqual(self.committed(waits), [(1,)])
        self.assertEqual(calls[0].result(TIMEOUT_SECONDS), 2)
        self.assertEqual(self.result_after_retry(calls[1], others[1].call, "prune", before=0), 0)

    def test_prune_waits_for_a_stale_transaction(self):
        other = self.connect()
        with self.failing_hold() as earlier:
            self.app.write_once(earlier, "step")
        with self.losing_hold(once=True) as stale:
            stale.allow_skipping()
            self.app.call("seal", stale)
            self.app.call("fence", stale)
            self.app.call("record_once", stale, "other")  # which reads the scope while it can
            self.app.connection.rollback()
            self.app.call("fence", stale)
            self.expire_leases()
            with self.hold(once=True):
                pass
            pruning = self.start_blocked(other, other.call, "prune", before=0)
            self.assertIs(self.app.call("record_once", stale, "step"), False)
            self.app.connection.commit()
            self.assertEqual(self.result_after_retry(pruning, other.call, "prune", before=0), 1)

    def test_concurrent_create_tables_all_succeed(self):
        for autocommit in False, True:
            options = f"-csearch_path={self.create_schema()}"
            first, *others = [self.connect(options=options, autocommit=autocommit) for _ in "abc"]
            with first.begin():
                first.call("create_tables")
                calls = [self.start_blocked(app, app.call, "create_tables") for app in others]
            self.assertEqual([call.exception() for call in calls], [None, None])


class RepeatableReadTest(ScheduleTest):
    isolation_level = IsolationLevel.REPEATABLE_READ


class SerializableTest(ScheduleTest):
    isolation_level = IsolationLevel.SERIALIZABLE


class OneDatabaseTest(PostgresMixin, PostgresApplicationMixin, OperationTestCase):
    def test_application_can_share_the_schema_of_the_lease_tables(self):
        app = self.connect(options=f"-csearch_path={self.schema}")
        with self.hold(once=True) as held, app.begin():
            app.call("create_tables")
            app.call("fence", held)
            self.assertIs(app.call("record_once", held, "step"), True)  # creates the queue

    def test_holder_can_write_to_several_schemas(self):
        other = self.connect(options=f"-csearch_path={self.create_schema()}")
        other.call("create_tables")
        for app in self.app, other:  # each schema gets a different token
            with self.hold() as held:
                app.call("seal", held)
        with self.hold() as held:
            for app in self.app, other:
                app.call("seal", held)
            self.app.write(held, "value")
        self.assertEqual(self.items(), ["value"])

    def test_holder_can_write_to_two_servers_with_identical_catalogs(self):
        table_id = "SELECT 'leases_fence'::regclass::oid"
        with servers.postgres() as first, servers.postgres() as second:
            apps, table_ids = [], set()
            for server in first, second:
                with mock.patch.dict(os.environ, server.environment):
                    app = self.connect(options="", autocommit=True)
                app.call("create_tables")
                table_ids.add(app.connection.execute(table_id).fetchone())
                with self.hold() as held:  # each server gets a different token
                    app.call("seal", held)
                apps.append(app)
            self.assertEqual(len(table_ids), 1)
            with self.hold() as held:
                for app in apps:
                    app.call("seal", held)
            tokens = {app.connection.execute("TABLE leases_fence").fetchone() for app in apps}
            self.assertEqual(len(tokens), 1)

    def test_async_fence_leaves_the_event_loop_running_and_can_be_cancelled(self):
        is_confirming, may_continue = threading.Event(), threading.Event()

        def confirm_slowly(client, session, confirm=LeaseClient.confirm_while_running):
            is_confirming.set()
            self.assertTrue(may_continue.wait(TIMEOUT_SECONDS))
            confirm(client, session)

        async def main():
            connection = await psycopg.AsyncConnection.connect(options=self.options)
            async with connection, coroutines.hold("job") as held:
                self.expire_leases()  # so that `fence` needs the lease database's own connection
                sealing = asyncio.create_task(async_sql.seal(connection, held))
                await asyncio.to_thread(is_confirming.wait, TIMEOUT_SECONDS)
                self.assertTrue(sealing.cancel())
                await asyncio.wait([sealing])
                may_continue.set()
                self.assertEqual(self.committed("SELECT name FROM leases_fence"), [])
                await async_sql.seal(connection, held)

        with mock.patch.object(LeaseClient, "confirm_while_running", confirm_slowly):
            asyncio.run(main())
        self.assertEqual(self.committed("SELECT name FROM leases_fence"), [("job",)])

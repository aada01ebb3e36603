"""Test tasks on PostgreSQL, with the races that SQLite's one writer rules out.

python3 -m unittest tests.integration.postgres.test_tasks
"""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from unittest import mock

import psycopg

from leasekit import LeaseLost, OutcomeUnknown, add, connect, forget, sql
from leasekit.backends.postgres.backend import PostgresBackend
from leasekit.backends.postgres.dialect import render_sql
from leasekit.backends.postgres.session import PostgresSession, PostgresTransaction
from leasekit.postgres import fresh
from leasekit.records.jobs.store import JobStore
from leasekit.records.tasks import removal
from leasekit.records.tasks.sql import EXCLUDE_MOVES, MOVE_BETWEEN_CLAIMS
from leasekit.tasks import Tasks
from tests.cli import test_prefix
from tests.integration.support.backend import CONNECTIONS, PostgresMixin, PostgresQueueTestCase
from tests.queue.tasks import (
    test_adding,
    test_arguments,
    test_children,
    test_hooks,
    test_locks,
    test_removal,
    test_schedules,
    test_unique,
    test_unserved,
    test_working,
)
from tests.queue.tasks.support import TaskTestCase
from tests.support.holds import TIMEOUT_SECONDS

COUNT_LOCK_WAITERS = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'"


class PostgresTaskTestCase(PostgresQueueTestCase, TaskTestCase):
    def stop_clock(self):
        super().stop_clock()
        self.freeze()

    def connect_application(self):
        connection = self.enterContext(psycopg.connect(self.url, autocommit=True))
        sql.create_tables(connection)
        return connection

    def transaction(self, connection):
        return connection.transaction()


class AddTest(PostgresTaskTestCase, test_adding.AddTest):
    def test_connection_adds_the_job_in_its_transaction(self):
        async def add_async():
            async with await psycopg.AsyncConnection.connect(self.url) as connection:
                await task.using(connection=connection, schema=self.schema).add_async("async")

        task, connection = self.define("task"), self.connect_application()
        add()
        with suppress(InterruptedError), connection.transaction():
            task.using(connection=connection).add("rolled back")
            raise InterruptedError
        with connection.transaction():
            task.using(connection=connection).add("sync")
        asyncio.run(add_async())
        self.tasks.work()
        self.assertEqual(self.calls, [("task", "sync"), ("task", "async")])

    def test_connection_must_lead_to_the_database_and_the_schema_of_the_tasks(self):
        connection = self.connect_application()
        add()
        with fresh() as (schema, _):
            for db in self.url.replace(self.schema, schema), self.folder / "jobs.db":
                with connect(db) as handle, connection.transaction():
                    add(db=handle)
                    task = self.define("task", Tasks(handle)).using(connection=connection)
                    self.assertRaisesRegex(ValueError, "no worker would run", task.add)
        with psycopg.connect(dbname="template1") as other:
            task = self.define("task").using(connection=other)
            self.assertRaisesRegex(ValueError, "no worker would run", task.add)

    def test_connection_needs_no_second_one_if_it_has_the_same_address(self):
        connection = self.connect_application()
        add()
        with connection.transaction(), mock.patch.object(PostgresBackend, "read") as read:
            self.define("task").using(connection=connection).add()
        read.assert_not_called()
        with (
            connection.transaction(),
            mock.patch.object(PostgresBackend, "has_address_of", return_value=False),
        ):
            self.define("other").using(connection=connection).add()
        self.wait_until(lambda: self.query(CONNECTIONS) == [(0,)])

    def add_over_a_dropped_connection(self, instead):
        """Call `instead` with the first try, whose reply is then lost."""

        def lose_reply(session, *query, original=PostgresSession._write_once):
            patch.stop()
            instead(partial(original, session, *query))
            raise OutcomeUnknown

        task = self.define("task")
        patch = mock.patch.object(PostgresSession, "_write_once", lose_reply)
        patch.start()
        self.addCleanup(patch.stop)
        with mock.patch.object(PostgresSession, "was_dropped", return_value=True):
            return task.add()

    def test_add_that_was_lost_is_repeated(self):
        earlier = self.define("earlier").add()
        self.tasks.work()
        forget(earlier)
        name = self.add_over_a_dropped_connection(lambda send: None)
        self.assertEqual(self.jobs("name"), [(name,)])

    def test_add_whose_job_has_been_removed_is_not_repeated(self):
        def run_and_remove(send):
            send()
            self.tasks.work()
            forget(before=0)

        self.assertRaises(OutcomeUnknown, self.add_over_a_dropped_connection, run_and_remove)
        self.assertEqual((self.calls, self.jobs()), (["task"], []))


class SelectionTest(PostgresTaskTestCase, test_working.SelectionTest):
    pass


class ScheduleTest(PostgresTaskTestCase, test_schedules.ScheduleTest):
    pass


class LockTest(PostgresTaskTestCase, test_locks.LockTest):
    pass


class LookTest(PostgresTaskTestCase, test_locks.LookTest):
    pass


class UnservedTest(PostgresTaskTestCase, test_unserved.UnservedTest):
    def test_claim_waits_for_a_move_and_does_not_skip_its_jobs(self):
        task, store = self.define("task"), JobStore(self.session())
        names = [task.add() for _ in range(3)]
        parameters = {"queue": "default", "lane": "tasks", "list": "", "count": 2}
        move = MOVE_BETWEEN_CLAIMS, {**parameters, "new_lane": "unserved by other"}
        with ThreadPoolExecutor(1) as thread:
            with psycopg.connect(self.url, cursor_factory=psycopg.ClientCursor) as connection:
                connection.execute(render_sql(move[0]), move[1])
                thread.submit(self.wait_until, lambda: self.query(COUNT_LOCK_WAITERS) == [(1,)])
                thread.submit(connection.commit)
                self.assertEqual(self.claim_next(store, "task"), names[:1])

    def test_move_gives_way_to_a_slow_claim(self):
        task = self.define("task")
        task.add(), task.add()
        with psycopg.connect(self.url) as connection:
            connection.execute(EXCLUDE_MOVES)
            self.move_for("other")
        self.assertEqual(self.count_digests(), [0, 0])


class HookTest(PostgresTaskTestCase, test_hooks.HookTest):
    pass


class KeptLockTest(PostgresTaskTestCase, test_locks.KeptLockTest):
    pass


class HandoverTest(PostgresTaskTestCase, test_locks.HandoverTest):
    pass


class ChildTest(PostgresTaskTestCase, test_children.ChildTest):
    pass


class UniqueTest(PostgresTaskTestCase, test_unique.UniqueTest):
    pass


class ReleaseTest(PostgresTaskTestCase, test_arguments.ReleaseTest):
    pass


class HoldTest(PostgresTaskTestCase, test_working.HoldTest):
    pass


class RemovalTest(PostgresTaskTestCase, test_removal.RemovalTest):
    def refuse_removal(self, names):
        self.execute("CREATE TABLE download (job text REFERENCES leases_queue (name))")
        for name in names:
            self.execute(f"INSERT INTO download VALUES ('{name}')")

    def test_removal_does_not_wait_for_a_locked_job(self):
        task, connection = self.define("task", keep=60), self.connect_application()
        locked, _ = task.add(), task.add()
        self.tasks.work()
        self.clock.sleep(120)
        with connection.transaction():
            connection.execute("SELECT FROM leases_queue WHERE name = %s FOR SHARE", [locked])
            with mock.patch.object(removal, "is_transient", side_effect=AssertionError):
                self.tasks.work()
        self.assertEqual(self.jobs("name"), [(locked,)])


class PrefixTest(PostgresMixin, test_prefix.PrefixTest):
    pass


class RaceTest(PostgresTaskTestCase):
    @contextmanager
    def before_the_first_commit(self, action):
        """Run `action` between a transaction's reads and its writes."""
        actions = [action]

        def commit(transaction, commit=PostgresTransaction.commit):
            if actions and transaction._pending:
                with ThreadPoolExecutor(1) as thread:  # which has its own connection
                    thread.submit(actions.pop()).result()
            commit(transaction)

        with mock.patch.object(PostgresTransaction, "commit", commit):
            yield
        self.assertEqual(actions, [])

    def test_two_claims_that_find_a_lock_free_do_not_both_take_it(self):
        self.define("one", lock="lock").add()
        winner = self.define("other", lock="lock").add()
        with self.before_the_first_commit(lambda: self.calls.extend(self.claim("other"))):
            self.assertEqual(self.claim("one"), [])
        self.assertEqual(self.calls, [winner])

    def test_lock_is_not_taken_from_a_holder_that_has_just_renewed(self):
        self.define("holder", lock="lock").add()
        self.claim("holder")
        self.expire_leases()
        self.define("rival", lock="lock").add()
        renew = "UPDATE lease SET epoch = epoch + 1, deadline = 9e12"
        with self.before_the_first_commit(lambda: self.execute(renew)):
            self.assertEqual(self.claim("rival"), [])

    def test_lock_is_not_taken_from_the_next_attempt_of_its_holder(self):
        self.define("holder", lock="lock").add()
        self.claim("holder")
        self.execute("UPDATE lease SET deadline = 0")  # as `reconcile` does
        self.define("rival", lock="lock").add()
        with self.before_the_first_commit(lambda: self.claim("holder")):
            self.assertEqual(self.claim("rival"), [])

    def test_parent_is_not_taken_over_between_the_check_and_the_insert_of_its_child(self):
        def add_child(held):
            self.expire_leases()
            with self.before_the_first_commit(lambda: self.calls.extend(self.claim("parent"))):
                child.add()

        child = self.define("child")
        self.define("parent", action=add_child).add()
        self.tasks.work()
        self.assertEqual(self.calls, ["parent", "child"])

    def test_unique_job_that_commits_after_the_claim_gets_its_own_run(self):
        task, connection = self.define("task", unique=True), self.connect_application()
        add()
        with connection.transaction():
            task.using(connection=connection).add()
            task.add()
            self.tasks.work()
        self.tasks.work()
        self.assertEqual(self.calls, ["task"] * 2)

    def test_two_workers_that_find_a_time_due_add_one_run(self):
        def run_and_remove():
            self.tasks.work()
            self.execute("DELETE FROM leases_queue")

        self.define("task", every=3600)
        self.tasks.work()
        self.clock.sleep(3600)
        with self.before_the_first_commit(run_and_remove):
            self.tasks.work()
        self.assertEqual((self.calls, self.jobs()), (["task"], []))

    def test_next_holder_writes_only_after_a_paused_holders_transaction(self):
        def write(held, connection):
            sql.fence(connection, held)
            connection.execute("INSERT INTO entry (name) VALUES (%s)", [held.name])

        def write_as_rival(held):
            with other.transaction():
                write(held, other)

        def pause_in_a_transaction(held):
            with first.transaction():
                sql.fence(first, held)
            self.assertEqual(sql.prune(other, before=0), 0)  # the lock is not idle
            with first.transaction():
                sql.fence(first, held)
                self.expire_leases()
                rival.using(name="rival").add()
                future = thread.submit(rivals.work)
                self.wait_until(lambda: future.done() or self.query(COUNT_LOCK_WAITERS) == [(1,)])
                first.execute("INSERT INTO entry (name) VALUES ('paused')")
            future.result(TIMEOUT_SECONDS)
            with self.assertRaises(LeaseLost), first.transaction():
                write(held, first)

        first, other, rivals = self.connect_application(), self.connect_application(), Tasks()
        first.execute("CREATE TABLE entry (number serial, name text)")
        rival = self.define("rival", rivals, write_as_rival, lock="lock")
        self.define("paused", action=pause_in_a_transaction, lock="lock", attempts=1).add()
        with ThreadPoolExecutor(1) as thread:
            self.tasks.work()
        self.assertEqual(
            self.query("SELECT name FROM entry ORDER BY number"), [("paused",), ("rival",)]
        )
        self.assertEqual(sql.prune(other, before=0), 1)
        self.assertEqual(len(self.query("SELECT name FROM leases_fence")), 2)  # the two jobs

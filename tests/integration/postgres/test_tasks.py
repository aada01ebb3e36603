"""Test tasks on PostgreSQL, with the races that SQLite's one writer rules out.

python3 -m unittest tests.integration.postgres.test_tasks
"""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from unittest import mock

import psycopg

from leasekit import LeaseLost, add, sql
from leasekit.backends.postgres.session import PostgresTransaction
from leasekit.tasks import Tasks
from tests.cli import test_prefix
from tests.integration.support.backend import PostgresMixin, PostgresQueueTestCase
from tests.queue.tasks import (
    test_adding,
    test_hooks,
    test_locks,
    test_removal,
    test_schedules,
    test_working,
)
from tests.queue.tasks.support import TaskTestCase
from tests.support.holds import TIMEOUT_SECONDS

COUNT_LOCK_WAITERS = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'"


class PostgresTaskTestCase(PostgresQueueTestCase, TaskTestCase):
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


class SelectionTest(PostgresTaskTestCase, test_working.SelectionTest):
    pass


class ScheduleTest(PostgresTaskTestCase, test_schedules.ScheduleTest):
    pass


class LockTest(PostgresTaskTestCase, test_locks.LockTest):
    pass


class HookTest(PostgresTaskTestCase, test_hooks.HookTest):
    pass


class RemovalTest(PostgresTaskTestCase, test_removal.RemovalTest):
    pass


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

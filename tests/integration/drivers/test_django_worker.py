"""Test that a worker cleans up Django's connections between jobs, and checks a hook's.

python3 -m unittest tests.integration.drivers.test_django_worker
"""

import asyncio
import threading
from contextlib import nullcontext, suppress

from asgiref.sync import sync_to_async
from django.db import DatabaseError, connections, transaction

from leasekit import add, coroutines, hold, result, sql, status
from leasekit.agents import current
from tests.integration.support.applications import DjangoApplication, PostgresApplicationMixin
from tests.sql.support import SqlTestCase
from tests.support.holds import TIMEOUT_SECONDS

NAMES = "a", "b", "c"


class DjangoWorkerTest(PostgresApplicationMixin, SqlTestCase):
    def configure(self, options=(), **settings):
        """Add a database to Django's settings, and some jobs to the queue."""
        self.django = DjangoApplication(
            ENGINE="django.db.backends.postgresql",
            NAME="postgres",
            OPTIONS={"options": self.options, "application_name": self.app_schema, **dict(options)},
            **settings,
        )
        self.addCleanup(self.django.connection.close)
        self.clients = f"FROM pg_stat_activity WHERE application_name = '{self.app_schema}'"
        add(*NAMES)

    def get_pid(self, held=None):
        with connections[self.django.alias].cursor() as cursor:
            cursor.execute("SELECT pg_backend_pid()")
            return cursor.fetchone()[0]

    def query_and_lose_connection(self, held=None):
        self.committed(f"SELECT pg_terminate_backend({self.get_pid()}, 5000)")

    def assert_no_connection_remains(self):
        self.wait_until(lambda: not self.committed(f"SELECT 1 {self.clients}"))

    def test_dropped_connection_fails_no_later_job(self):
        self.configure(CONN_MAX_AGE=None)
        self.query_and_lose_connection()
        self.assertEqual(self.work(self.query_and_lose_connection, attempts=1), [])

    def test_dropped_connection_fails_no_later_coroutine(self):
        async def handler(held):
            await sync_to_async(self.query_and_lose_connection)()

        self.configure()
        self.assertEqual(asyncio.run(coroutines.work(handler, attempts=1, concurrency=1)), [])

    def test_dropped_connection_fails_none_of_the_coroutines_that_start_together(self):
        async def handler(held):
            await sync_to_async(self.get_pid)()

        async def main():
            await sync_to_async(self.query_and_lose_connection)()
            try:
                return await coroutines.work(handler, attempts=1)
            finally:
                await sync_to_async(connections.close_all)()

        self.configure()
        self.assertEqual(asyncio.run(main()), [])

    def test_coroutine_without_queries_does_not_wait_for_djangos_thread(self):
        async def handler(held):
            if held.name == "a":
                return await sync_to_async(last_job_ran.wait)(TIMEOUT_SECONDS)
            if held.name == "c":
                last_job_ran.set()
            return await asyncio.sleep(0.1)

        last_job_ran = threading.Event()
        self.configure()
        asyncio.run(coroutines.work(handler, concurrency=2))
        self.assertIs(result("a"), True)

    def test_connection_is_closed_after_each_job_by_default(self):
        self.configure()
        self.work(self.get_pid)
        self.assertEqual(len(set(map(result, NAMES))), 3)
        self.assert_no_connection_remains()

    def test_persistent_connection_is_reused_and_closed_with_its_thread(self):
        def handler(held):
            wrappers.append(connections[self.django.alias])  # so that only a close can end it
            return self.get_pid()

        wrappers = []
        self.configure(CONN_MAX_AGE=None)
        self.work(handler, concurrency=2)
        self.assertLessEqual(len(set(map(result, NAMES))), 2)
        self.assert_no_connection_remains()

    def test_pool_that_is_smaller_than_the_concurrency_serves_all_jobs(self):
        self.configure({"pool": {"min_size": 1, "max_size": 1, "timeout": 10}})
        self.addCleanup(self.django.connection.close_pool)
        self.assertEqual(self.work(self.get_pid, concurrency=3, attempts=1), [])

    def test_callers_connection_stays_open(self):
        self.configure()
        pid = self.get_pid()
        self.work(self.get_pid)
        self.assertEqual({self.get_pid(), *map(result, NAMES)}, {pid})

    def test_callers_atomic_block_survives_as_in_a_test_case(self):
        self.configure()
        with self.django.begin():
            self.work(lambda held: self.django.insert(held.name))
        self.assertEqual(self.items(), [*NAMES])

    def test_writes_without_autocommit_wait_for_the_callers_commit(self):
        self.configure(AUTOCOMMIT=False)
        self.work(lambda held: self.django.insert(held.name))
        self.django.connection.commit()
        self.assertEqual(self.items(), [*NAMES])

    def test_fenced_transaction_that_is_left_open_still_fails_its_job(self):
        def handler(held):
            self.django.execute("BEGIN")
            sql.fence(self.django.connection, held)

        self.configure()
        self.assertEqual(self.work(handler, attempts=1), [*NAMES])

    def work_in_transaction(self, end):
        """Write a row for each job, call `end(name)`, and return the jobs that were given up."""

        def handler(held):
            self.django.insert(held.name)
            end(held.name)

        return self.work(handler, around=lambda held: self.django.begin(), attempts=1)

    def catch_error(self, **options):
        with suppress(ValueError), transaction.atomic(self.django.alias, **options):
            raise ValueError

    def test_job_fails_if_a_caught_error_keeps_its_hook_from_committing(self):
        def end(name):
            if name == "a":
                self.catch_error(savepoint=False)  # as in `bulk_create`
            elif name == "b":
                with suppress(DatabaseError):
                    self.django.execute("SELECT 1 / 0")
            else:
                self.django.connection.close()

        self.configure()
        self.assertEqual((self.work_in_transaction(end), self.items()), ([*NAMES], []))
        for job in status().jobs:
            self.assertIn("nested atomic block", job.reason)

    def test_handler_can_reconnect_and_repeat_its_writes(self):
        def end(name):
            self.django.connection.close()
            self.django.connection.connect()
            self.django.insert(name)

        self.configure()
        self.assertEqual((self.work_in_transaction(end), self.items()), ([], [*NAMES]))

    def test_effect_that_writes_in_the_hooks_transaction_is_refused(self):
        def end(name):
            query = "WITH one AS (SELECT 'delete') SELECT * FROM item FOR UPDATE"
            current().effect("ask", lambda key: bool(self.django.execute(query)))
            if name == "a":
                current().effect("charge", lambda key: self.django.insert("receipt"))

        self.configure()
        with hold("outer", once=True) as outer:
            given_up = outer.effect("drain", lambda key: self.work_in_transaction(end))
        self.assertEqual((given_up, self.items()), (["a"], ["b", "c"]))
        self.assertIn("'charge' has written rows", status("a").jobs[0].reason)

    def test_effect_can_write_in_the_block_of_a_test_case(self):
        self.configure()
        block = self.django.begin()
        block._from_testcase = True
        with block:
            given_up = self.work(
                lambda held: held.effect("store", self.django.insert), around=nullcontext
            )
        self.assertEqual(given_up, [])

    def test_hook_commits_after_an_error_in_a_savepoint(self):
        self.configure()
        self.assertEqual(self.work_in_transaction(lambda name: self.catch_error()), [])
        self.assertEqual(self.items(), [*NAMES])

    def test_handler_can_ask_for_the_rollback_of_its_hook(self):
        def end(name):
            if name == "a":
                transaction.set_rollback(True, self.django.alias)
            elif name == "b":
                with self.django.begin():  # this request does not excuse a later error
                    transaction.set_rollback(True, self.django.alias)
                self.catch_error(savepoint=False)
                with self.django.begin():  # nor does this one excuse an earlier error
                    transaction.set_rollback(True, self.django.alias)

        self.configure()
        self.assertEqual((self.work_in_transaction(end), self.items()), (["b"], ["c"]))
        self.assertNotIn("set_rollback", vars(self.django.connection))
        self.assertEqual(self.django.connection.execute_wrappers, [])

    def test_handler_can_ask_for_that_rollback_in_a_block_without_a_savepoint(self):
        def end(name):
            with transaction.atomic(self.django.alias, savepoint=False):
                transaction.set_rollback(True, self.django.alias)

        self.configure()
        self.assertEqual((self.work_in_transaction(end), self.items()), ([], []))

    def test_caught_error_does_not_fail_a_job_that_has_written_nothing(self):
        def handler(held):
            self.get_pid()
            with suppress(DatabaseError):
                self.django.execute("INSERT INTO item VALUES (1 / 0)")

        self.configure()
        self.assertEqual(
            self.work(handler, around=lambda held: self.django.begin(), attempts=1), []
        )

    def test_handler_can_run_another_worker_in_its_transaction(self):
        def end(name):
            add(f"inner {name}", queue="inner")
            self.work(lambda held: None, around=lambda held: self.django.begin(), queue="inner")
            transaction.set_rollback(True, self.django.alias)

        self.configure()
        self.assertEqual((self.work_in_transaction(end), self.items()), ([], []))

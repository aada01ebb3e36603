"""A signal handler, a finalizer or an asyncio task makes a call during another one."""

import asyncio
import itertools
import os
import signal
import sqlite3
from contextlib import ExitStack, closing
from unittest import mock

from leasekit import LeasesError, add, add_many, hold, sql
from leasekit.backends.urls import locate
from leasekit.errors import ServerBusy
from leasekit.postgres import LeaseTable
from tests.integration.support.backend import CONNECTIONS
from tests.integration.support.postgres import TIMEOUT_SECONDS, PostgresTestCase
from tests.support.inner_calls import call_at_each_point


class Hang(BaseException):
    pass


class SweepTestCase(PostgresTestCase):
    number = 0  # of the current run

    def sweep(self, outer, inner, prepare=lambda: None, depth=1):
        """Like `call_at_each_point`, but raise `Hang` if a run does not end."""

        def raise_hang(*_):
            raise Hang

        def start_run():
            signal.setitimer(signal.ITIMER_REAL, TIMEOUT_SECONDS, 1)  # the cleanup can hang too
            self.number = next(numbers)
            prepare()

        numbers = itertools.count(self.number + 1)
        self.addCleanup(signal.signal, signal.SIGALRM, signal.signal(signal.SIGALRM, raise_hang))
        self.addCleanup(signal.setitimer, signal.ITIMER_REAL, 0)
        return call_at_each_point(outer, inner, prepare=start_run, depth=depth)

    def wait_for_connections(self, count):
        self.wait_for_query(f"SELECT ({CONNECTIONS}) = {count}")


class LeaseTableTest(SweepTestCase):
    def setUp(self):
        super().setUp()
        self.table = self.enter_context(LeaseTable(self.lease_schema))

    def claim(self, prefix):
        return self.table.claim(f"{prefix}/{self.number}", "A", now=0, ttl=10)

    def claim_both(self):
        self.outer, self.inner = self.claim("outer"), self.claim("inner")

    def complete_in_block(self, lease):
        with self.table.guard(lease, now=0):
            return self.table.complete(lease, "done", now=0)

    def test_claim_during_a_claim(self):
        for outcomes in self.sweep(lambda: self.claim("outer"), lambda: self.claim("inner")):
            for lease in outcomes.outer, outcomes.inner:
                self.assertNotIsInstance(lease, Exception, outcomes)
                self.assertEqual(self.table.get(lease.resource), (*lease, None), outcomes)
        self.wait_for_connections(2)
        self.table.close()
        self.wait_for_connections(0)

    def test_block_during_a_read(self):
        for outcomes in self.sweep(
            lambda: self.table.get(self.outer.resource),
            lambda: self.complete_in_block(self.inner),
            self.claim_both,
        ):
            self.assertEqual(outcomes[:2], ((*self.outer, None), True), outcomes)
            self.assertEqual(self.table.get(self.inner.resource).result, "done", outcomes)

    def test_complete_during_a_block_that_calls_complete(self):
        def outer():
            with self.table.guard(self.outer, now=0):
                return self.table.complete(self.outer._replace(epoch=2), "done", now=0)

        def inner():
            return self.table.complete(self.inner, "done", now=0)

        for outcomes in self.sweep(outer, inner, self.claim_both, depth=None):
            self.assertIs(outcomes.outer, False, outcomes)
            is_completed = self.table.get(self.inner.resource).result is not None
            self.assertIsInstance(outcomes.inner, bool if is_completed else RuntimeError, outcomes)
            self.assertIsNot(outcomes.inner, False, outcomes)

    def test_complete_of_another_task_cannot_join_a_block(self):
        async def complete():
            return self.table.complete(self.inner, "done", now=0)

        async def main():
            with self.table.guard(self.outer, now=0):
                self.assertIs(self.table.complete(self.outer, "done", now=0), True)
                with self.assertRaisesRegex(RuntimeError, "suspended"):
                    await asyncio.create_task(complete())

        self.claim_both()
        asyncio.run(main())
        self.assertEqual([row.result for row in self.lease_rows()], [None, "done"])


class QueueTest(SweepTestCase):
    def setUp(self):
        super().setUp()
        self.url = f"postgresql:///postgres?options=-csearch_path%3D{self.lease_schema}"
        self.enter_context(mock.patch("leasekit.backends.retry.POLL_SECONDS", 0))
        # This keeps the thread's connection open, which all calls with the URL then share.
        self.session = self.enter_context(closing(locate(self.url).session(TIMEOUT_SECONDS)))
        add("first", db=self.url)

    def count_new_jobs(self):
        query = f"SELECT FROM {self.lease_schema}.leases_queue WHERE name LIKE '%/{self.number}'"
        return self.observer.execute(query).rowcount

    def add_inner(self):
        return add(f"inner/{self.number}", db=self.url)

    def fence(self, held):
        with closing(sqlite3.connect(":memory:")) as connection:
            sql.create_tables(connection)
            sql.seal(connection, held)

    def test_add_during_a_transaction_of_several_round_trips(self):
        def outer():
            return add_many(dict.fromkeys([f"b/{self.number}", f"a/{self.number}"]), db=self.url)

        for outcomes in self.sweep(outer, self.add_inner):
            self.assertEqual((*outcomes[:2], self.count_new_jobs()), (2, 1, 3), outcomes)
        self.wait_for_connections(2)
        self.session.close()
        self.wait_for_connections(0)

    def test_add_during_a_scan(self):
        def outer():
            _, (rows,) = locate(self.url).scan(("SELECT 1", {}))
            return list(rows)

        for outcomes in self.sweep(outer, self.add_inner):
            self.assertEqual((outcomes.inner, self.count_new_jobs()), (1, 1), outcomes)
            if outcomes.outer != [(1,)]:  # which is possible only until it has begun
                self.assertIsInstance(outcomes.outer, ServerBusy, outcomes)
                self.assertIn("_begin", outcomes.place)

    def test_add_during_a_commit(self):
        def outer():
            with session.transaction() as transaction:
                transaction.execute("INSERT INTO work VALUES ({number})", {"number": self.number})

        session = self.enter_context(closing(locate(self.url).session(TIMEOUT_SECONDS)))
        self.observer.execute(f"CREATE TABLE {self.lease_schema}.work (number int)")
        count_rows = f"SELECT count(*) FROM {self.lease_schema}.work WHERE number = %s"
        for outcomes in self.sweep(outer, self.add_inner, depth=None):
            self.assertIsInstance(outcomes.outer, ServerBusy | None, outcomes)
            self.assertEqual(self.query_value(count_rows, self.number), outcomes.outer is None)

    def test_schema_is_chosen_during_another_call(self):
        def inner():
            return add(f"inner/{self.number}", db="postgresql:///postgres")

        self.enter_context(
            mock.patch.dict(os.environ, PGOPTIONS=f"-csearch_path={self.lease_schema}")
        )
        for outcomes in self.sweep(lambda: add(f"outer/{self.number}", db=self.url), inner):
            self.assertEqual((*outcomes[:2], self.count_new_jobs()), (1, 1, 2), outcomes)

    def test_fence_during_a_fence_of_the_same_holder(self):
        with hold("job", ttl=600, db=self.url) as held:
            for outcomes in self.sweep(lambda: self.fence(held), lambda: self.fence(held)):
                self.assertEqual(outcomes[:2], (None, None), outcomes)

    def test_neither_fence_takes_the_others_claim_for_a_takeover(self):
        def expire():
            self.observer.execute(f"UPDATE {self.lease_schema}.lease SET deadline = 1")

        with hold("job", ttl=600, db=self.url) as held:
            for outcomes in self.sweep(lambda: self.fence(held), lambda: self.fence(held), expire):
                self.assertIsNone(outcomes.outer, outcomes)
                self.assertIsInstance(outcomes.inner, RuntimeError | None, outcomes)

    def test_hold_is_ended_during_its_own_fence(self):
        def start_hold():
            self.held = stack.enter_context(hold("job", ttl=600, db=self.url))

        with ExitStack() as stack:
            for outcomes in self.sweep(lambda: self.fence(self.held), stack.close, start_hold):
                self.assertIsInstance(outcomes.outer, LeasesError | None, outcomes)
                self.assertIsNone(outcomes.inner, outcomes)
                self.assertEqual([row.deadline for row in self.lease_rows()], [0], outcomes)

"""Nothing is acknowledged or acted on until a synchronous standby has confirmed it.

These tests name a standby that does not exist, so that every wait lasts until they end it.

python3 -m unittest tests.integration.postgres.test_replication
"""

import asyncio
import os
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial

import psycopg
from sqlalchemy.ext.asyncio import create_async_engine

import leasekit
from leasekit import add, hold, sql
from leasekit.backends.base import clock
from leasekit.backends.urls import locate
from leasekit.errors import ServerBusy
from leasekit.jobs import transitions
from leasekit.jobs.claims import ClaimRequest
from leasekit.jobs.store import JobStore
from leasekit.postgres import FencedSink, LeaseTable, fresh
from leasekit.sql import coroutines as async_sql
from leases import Lease, OutcomeUnknown
from tests.integration.support.failover import FROM_WAITING, ClusterTestCase
from tests.integration.support.postgres import server
from tests.support.holds import TIMEOUT_SECONDS, run_empty_block


class ReplicationTestCase(ClusterTestCase):
    def start_cluster(self):
        return server()

    def setUp(self):
        super().setUp()
        self.schema, _ = self.stack.enter_context(fresh())
        # The second setting would hide the warning about a cancelled wait.
        os.environ["PGOPTIONS"] = f"-csearch_path={self.schema} -cclient_min_messages=error"
        self.threads = self.stack.enter_context(ThreadPoolExecutor())
        with psycopg.connect() as connection:
            sql.create_tables(connection)

    @contextmanager
    def standby_away(self):
        self.configure("synchronous_standby_names", "absent")
        try:
            self.ask("CHECKPOINT")  # the checkpointer applies the setting
            yield
        finally:
            self.configure("synchronous_standby_names", "")

    def interrupt_wait(self, call, function="pg_cancel_backend"):
        """Check that a call waits for the standby, and interrupt that wait."""
        self.wait_until(lambda: call.done() or self.ask(f"SELECT 1 {FROM_WAITING}"))
        self.assertFalse(call.done(), call.done() and call.exception())
        (start,) = self.ask(f"SELECT query_start, {function}(pid) {FROM_WAITING}")
        self.wait_until(lambda: start not in self.ask(f"SELECT query_start {FROM_WAITING}"))

    def assert_outcome_unknown(self, function):
        call = self.threads.submit(function)
        self.interrupt_wait(call)
        self.assertIsInstance(call.exception(TIMEOUT_SECONDS), OutcomeUnknown)


class RetryTest(ReplicationTestCase):
    def test_repeated_call_waits_although_it_finds_its_work_done(self):
        def call_table(kind, method, *arguments, **options):
            with kind(self.schema) as table:
                getattr(table, method)(*arguments, **options)

        add("unknown", "failed")
        leasekit.work(
            lambda held: held.effect("step", int, repeat=held.name == "failed"), attempts=1
        )
        call_table(LeaseTable, "claim", "low", "A", now=0, ttl=9)
        run_empty_block(hold("once", once=True))
        with self.standby_away():
            for function in (
                partial(add, "job"),
                partial(leasekit.cancel, "job"),
                partial(leasekit.retry, "job"),
                partial(leasekit.resolve, "unknown", "step", attempt=1, done=1),
                partial(leasekit.retry, queue="empty"),
                partial(leasekit.forget, before=3600),
                partial(run_empty_block, hold("once")),
                partial(call_table, LeaseTable, "complete", Lease("low", "A", 1, 9), "r", now=0),
                partial(call_table, FencedSink, "write", "low", 1, "r"),
            ):
                with self.subTest(function):
                    self.assert_outcome_unknown(function)
                    self.assert_outcome_unknown(function)

    def test_transaction_that_adds_an_existing_job_waits(self):
        def add_again():
            with psycopg.connect() as connection:
                return sql.add(connection, "job")

        add("job")
        with self.standby_away():
            for _ in range(2):  # the first use of a sequence after a checkpoint waits anyway
                call = self.threads.submit(add_again)
                self.interrupt_wait(call)
                self.assertEqual(call.result(TIMEOUT_SECONDS), 0)

    def test_worker_waits_for_its_claim_its_intent_its_result_and_its_completion(self):
        def pause(stage):
            reached.append(stage)
            self.assertTrue(resume.acquire(timeout=TIMEOUT_SECONDS))

        def handler(held):
            pause("claimed")
            held.effect("step", lambda key: pause("called"))
            pause("recorded")

        reached, resume, worker = [], threading.Semaphore(0), None
        add("job")
        for count in range(4):
            self.wait_until(lambda count=count: len(reached) == count)
            with self.standby_away():
                if worker:
                    resume.release()
                worker = worker or self.threads.submit(leasekit.work, handler, attempts=1, ttl=600)
                for function in "pg_terminate_backend", "pg_cancel_backend", "pg_cancel_backend":
                    self.interrupt_wait(worker, function)
                self.assertEqual(len(reached), count)
        self.assertEqual(worker.result(TIMEOUT_SECONDS), [])
        self.assertEqual(reached, ["claimed", "called", "recorded"])
        self.assertEqual(self.ask("SELECT state FROM leases_queue"), ["done"])

    def test_expired_lease_is_not_claimed_while_no_holder_can_renew(self):

        def claim_job(store):
            claim = partial(transitions.claim, worker="A", max_attempts=2, ttl_ms=1)
            return store.complete_and_claim([], ClaimRequest(claim)).claims

        add("job")
        (claim,) = locate().call(lambda session: claim_job(JobStore(session)))
        self.ask("UPDATE leases_queue SET due = 0")
        with self.standby_away():
            for operation in (
                lambda session: claim_job(JobStore(session)),
                lambda session: session.reclaim_unlocked([claim.lease], 1),
                lambda session: session.leases.claim("job", "A", now=clock(), ttl=1),
            ):
                self.assert_outcome_unknown(partial(locate().call, operation))
                self.assertEqual(self.ask("SELECT epoch FROM lease"), [1])

    def test_hold_waits_for_the_installation_id_of_its_steps(self):
        def record():
            with closing(sqlite3.connect(":memory:")) as connection:
                sql.create_tables(connection)
                sql.fence(connection, held)
                sql.record_once(connection, held, "step")

        with hold("once", once=True, ttl=600) as held, self.standby_away():
            self.assert_outcome_unknown(record)  # creates the queue
            self.assert_outcome_unknown(record)

    def test_retries_do_not_use_up_the_servers_connections(self):
        with closing(locate().session(0.1)) as session, self.standby_away():
            self.assertRaises(OutcomeUnknown, session.read_replicated, ("SELECT 1", {}))
            self.assertRaises(ServerBusy, session.read_replicated, ("SELECT 1", {}))
            self.assertEqual(self.ask(f"SELECT count(*) {FROM_WAITING}"), [1])


class FencedCommitTest(ReplicationTestCase):
    """The leases are in a SQLite file, so no later commit confirms the application's."""

    def test_fence_makes_only_its_own_transaction_synchronous(self):
        def show():
            return connection.execute("SHOW synchronous_commit").fetchone()[0]

        with hold("job", db=self.db) as held, psycopg.connect(autocommit=True) as connection:
            for chosen, used in ("off", "on"), ("local", "on"), ("remote_apply", "remote_apply"):
                connection.execute(f"SET synchronous_commit = {chosen}")
                with connection.transaction():
                    sql.fence(connection, held)
                    self.assertEqual(show(), used)
                self.assertEqual(show(), chosen)

    def test_server_without_fsync_is_reported_once(self):
        self.configure("fsync", "off")
        self.addCleanup(self.configure, "fsync", "on")
        with self.assertLogs("leasekit", "WARNING") as logs, psycopg.connect() as connection:
            for _ in range(2):
                with hold("job", db=self.db) as held:
                    sql.seal(connection, held)
        self.assertEqual(["fsync" in line for line in logs.output], [True])

    def test_cancelled_wait_keeps_the_work_and_its_step_from_completing(self):
        def with_psycopg(held):
            with psycopg.connect() as connection:
                sql.fence(connection, held)

        async def with_asyncpg(held):
            arguments = {"server_settings": {"search_path": self.schema}}
            engine = create_async_engine("postgresql+asyncpg://", connect_args=arguments)
            async with engine.begin() as connection:
                await async_sql.fence(connection, held)
            await engine.dispose()

        def run(write):
            with hold("job", once=True, db=self.db) as held:
                write(held)

        with self.standby_away():
            for write in (
                with_psycopg,
                lambda held: asyncio.run(with_asyncpg(held)),
                lambda held: held.effect("step", lambda key: with_psycopg(held)),
            ):
                self.assert_outcome_unknown(partial(run, write))
        self.assertEqual(self.rows("SELECT result FROM lease"), [(None,)])
        self.assertEqual(self.rows("SELECT state FROM leases_effect"), [("open",)])

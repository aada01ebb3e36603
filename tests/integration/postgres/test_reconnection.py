"""Test how the PostgreSQL backend and its callers handle a lost connection."""

import multiprocessing
import os
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from unittest import mock

import psycopg

from leasekit import add, cancel, hold, result, status, work
from leasekit.backends.postgres.connection import ConnectionManager
from leasekit.backends.urls import locate
from leasekit.errors import ServerBusy
from leasekit.holds.lease_client import LeaseClient
from leasekit.postgres import FencedSink
from leasekit.records.jobs.store import JobStore
from leasekit.records.leases import grants
from leases import OutcomeUnknown
from tests.integration.support.backend import PostgresMixin
from tests.integration.support.postgres import GONE, TERMINATE, commit_reply_proxy, server
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase, run_empty_block

SERVER_PID = ("SELECT pg_backend_pid()", {})
INSERT_LEASE = "INSERT INTO lease VALUES ('job', 'A', 1, 0)"


def server_pid(snapshot):
    """Return the result of SERVER_PID from a snapshot or a transaction."""
    ((pid,),) = snapshot.results[0]
    return pid


class SessionTest(PostgresMixin, HoldTestCase):
    def open_session(self, timeout_seconds=TIMEOUT_SECONDS):
        session = locate().session(timeout_seconds)
        self.addCleanup(session.close)
        return session

    def wait_for_exit(self, pid):
        self.wait_until(lambda: self.query(GONE % pid) == [(True,)])

    def terminate(self, session):
        pid = server_pid(session.read(SERVER_PID))
        self.query(TERMINATE % pid)
        self.wait_for_exit(pid)

    def test_begin_reconnects_if_the_connection_is_dead(self):
        session = self.open_session()
        self.terminate(session)
        with session.transaction() as transaction:
            transaction.execute(INSERT_LEASE, {})
        self.terminate(session)
        self.assertEqual(session.read(("SELECT owner FROM lease", {})).results, [[("A",)]])
        self.terminate(session)
        self.assertEqual(session.leases.get("job").owner, "A")

    def test_lock_timeout_does_not_reconnect(self):
        session = self.open_session(2)
        pid = server_pid(session.read(SERVER_PID))
        with psycopg.connect() as locker:
            locker.execute(f"LOCK TABLE {self.schema}.lease")
            self.assertRaises(ServerBusy, session.read, ("SELECT 1 FROM lease", {}))
        self.assertEqual(server_pid(session.read(SERVER_PID)), pid)

    def test_idle_timeout_before_commit_is_a_definite_failure(self):
        session = self.open_session(2)
        with self.assertRaisesRegex(ServerBusy, "idle-in-transaction"):
            with session.transaction(SERVER_PID) as transaction:
                transaction.execute(INSERT_LEASE, {})
                self.wait_for_exit(server_pid(transaction))
        self.assertIsNone(session.leases.get("job"))

    def test_idle_timeout_is_a_definite_failure_for_the_public_tables_too(self):
        commit = ConnectionManager.commit

        def commit_late(manager):
            self.wait_for_exit(manager.connection.info.backend_pid)
            commit(manager)

        with FencedSink(self.schema, timeout=2) as sink:
            with mock.patch.object(ConnectionManager, "commit", commit_late):
                with self.assertRaises(psycopg.errors.IdleInTransactionSessionTimeout):
                    sink.seal("job", 1)
            self.assertIsNone(sink.get("job"))

    def test_lost_reply_to_commit_raises_outcome_unknown(self):
        with (
            psycopg.connect() as direct,
            commit_reply_proxy(direct.info) as (variables, lose_reply),
            mock.patch.dict(os.environ, variables),
        ):
            session = self.open_session()
            with self.assertRaises(OutcomeUnknown), session.transaction() as transaction:
                transaction.execute(INSERT_LEASE, {})
                lose_reply.set()
            self.assertEqual(session.leases.get("job").owner, "A")

    def test_forked_child_leaves_the_parents_connection_alone(self):
        session = self.open_session()
        pid = server_pid(session.read(SERVER_PID))

        def use_database():
            self.assertFalse(session.is_usable())
            self.assertRaises(RuntimeError, session.read, SERVER_PID)
            session.close()
            self.assertNotEqual(server_pid(locate().read(SERVER_PID)), pid)

        child = multiprocessing.get_context("fork").Process(target=use_database, daemon=True)
        child.start()
        child.join(TIMEOUT_SECONDS)
        self.assertEqual(child.exitcode, 0)
        self.assertEqual(server_pid(session.read(SERVER_PID)), pid)


class LostReplyTest(PostgresMixin, HoldTestCase):
    """A queue worker loses the reply to one particular COMMIT."""

    def setUp(self):
        super().setUp()
        stack = ExitStack()
        self.addCleanup(stack.close)
        with psycopg.connect() as direct:
            variables, self.lose_reply = stack.enter_context(commit_reply_proxy(direct.info))
        stack.enter_context(mock.patch.dict(os.environ, variables))

    def test_batches_keep_their_results_and_claims(self):
        names = [f"job/{number}" for number in range(7)]
        for name in names:
            add(name, payload=name)
        step = JobStore._step
        attempts, disrupted = [], set()

        def step_and_lose_reply(*arguments):
            outcome = step(*arguments)
            effects = {("claim", claim.job.name) for claim in outcome.claims}
            effects |= {("completion", each.job.name) for each in outcome.decisions}
            if not effects <= disrupted:  # a repeated step must be able to succeed
                disrupted.update(effects)
                self.lose_reply.set()
            return outcome

        def handler(held):
            attempts.append(held.name)
            return [held.payload, held.epoch]

        with mock.patch.object(JobStore, "_step", step_and_lose_reply):
            given_up = work(handler, concurrency=3, attempts=1, ttl=TIMEOUT_SECONDS)
        self.assertEqual(given_up, [])
        self.assertCountEqual(attempts, names)
        # An epoch can exceed 1, because the worker may requeue a claim before starting its job.
        for name, epoch in self.query("SELECT name, epoch FROM leases_queue"):
            self.assertEqual(result(name), [name, epoch])

    def test_lease_that_was_claimed_again_does_not_use_up_an_attempt(self):
        add("job")
        reclaim = grants.reclaim_unlocked
        has_lost_reply = threading.Event()
        skipped_renewals = ExitStack()  # until the lease has expired, as in a pause
        self.addCleanup(skipped_renewals.close)
        for patch in (
            mock.patch.object(grants, "renew_unlocked", return_value=[]),
            mock.patch.object(LeaseClient, "renew_or_reclaim", return_value=None),
        ):
            skipped_renewals.enter_context(patch)

        def reclaim_and_lose_reply(*arguments):
            if has_lost_reply.is_set():
                return reclaim(*arguments)
            skipped_renewals.close()
            self.lose_reply.set()
            try:
                return reclaim(*arguments)
            finally:
                has_lost_reply.set()

        def handler(held):
            self.assertTrue(has_lost_reply.wait(TIMEOUT_SECONDS))
            held.lost.wait(1)  # lets the renewal thread react
            return "finished"

        with mock.patch.object(grants, "reclaim_unlocked", reclaim_and_lose_reply):
            self.assertEqual(work(handler, attempts=1, ttl=2), [])
        self.assertEqual(result("job"), "finished")


class RestartTest(PostgresMixin, HoldTestCase):
    def test_public_calls_wait_for_a_restarting_server(self):
        add("cancelled", "waiting")
        ttl = 2 * TIMEOUT_SECONDS
        leaving = hold("leaving", ttl=ttl, once=True)
        with (
            # On a loaded machine, a restart can take longer than the default timeout.
            mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", TIMEOUT_SECONDS),
            mock.patch("leasekit.holds.lease_client.BUSY_TIMEOUT_SECONDS", TIMEOUT_SECONDS),
            ThreadPoolExecutor(1) as holder,
            ThreadPoolExecutor(4) as pool,
        ):
            holder.submit(leaving.__enter__).result(TIMEOUT_SECONDS)
            server().end()
            try:
                calls = {
                    "add": pool.submit(add, "added"),
                    "status": pool.submit(status, "waiting"),
                    "cancel": pool.submit(cancel, "cancelled"),
                    "enter": pool.submit(run_empty_block, hold("entering", ttl=ttl, once=True)),
                    "leave": holder.submit(leaving.__exit__, None, None, None),
                }
                wait(calls.values(), timeout=2)
                self.assertEqual([name for name, call in calls.items() if call.done()], [])
            finally:
                server().start()
            results = {name: call.result(TIMEOUT_SECONDS) for name, call in calls.items()}
        self.assertEqual([job.name for job in results["status"].jobs], ["waiting"])
        self.assertEqual(
            dict(self.query("SELECT name, state FROM leases_queue")),
            {"added": "open", "cancelled": "cancelled", "waiting": "open"},
        )
        completed = self.query("SELECT resource, epoch FROM lease WHERE result = 'done'")
        self.assertEqual(dict(completed), {"entering": 1, "leaving": 1})

"""Nothing is acknowledged or acted on until a synchronous standby has confirmed it.

These tests name a standby that does not exist, so that every wait lasts until they end it.

python3 -m unittest tests.integration.postgres.test_replication
"""

import sqlite3
import threading
from contextlib import closing
from functools import partial
from unittest import mock

import psycopg

import leasekit
from leasekit import add, hold, sql
from leasekit.backends.postgres.session import PostgresTransaction
from leasekit.backends.urls import locate
from leasekit.errors import ServerBusy, ServerError
from leasekit.postgres import FencedSink, LeaseTable
from leasekit.records.jobs import transitions
from leasekit.records.jobs.claims import ClaimRequest
from leasekit.records.jobs.store import JobStore
from leasekit.records.leases import grants
from leases import Lease, OutcomeUnknown
from tests.integration.support.failover import FROM_WAITING, ReplicationTestCase
from tests.support.holds import TIMEOUT_SECONDS, run_empty_block

LIST_EMITTERS = (
    "SELECT oid::regprocedure::text FROM pg_proc WHERE proname = 'pg_logical_emit_message'"
)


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
                lambda session: grants.reclaim_unlocked(session, [claim.lease], 1),
                lambda session: grants.reclaim(session, [claim.lease], 1),
            ):
                self.assert_outcome_unknown(partial(locate().call, operation))
                self.assertEqual(self.ask("SELECT epoch FROM lease"), [1])

    def test_jobs_that_keep_becoming_due_do_not_delay_a_takeover(self):
        def step(store):
            add(f"delayed/{len(steps)}", delay=0.001)
            self.wait_until(lambda: not leasekit.status(f"delayed/{len(steps)}").jobs[0].seconds)
            steps.append(store.complete_and_claim([], ClaimRequest(claim)))
            return steps[-1].claims

        steps, claim = [], partial(transitions.claim, worker="A", max_attempts=2, ttl_ms=1)
        add("job")
        locate().call(lambda session: JobStore(session).complete_and_claim([], ClaimRequest(claim)))
        self.ask("UPDATE leases_queue SET due = 0")
        has_standbys = property(lambda _: True, lambda _, value: None)  # and they confirm at once
        with closing(JobStore(locate().session(TIMEOUT_SECONDS))) as store:
            with mock.patch.object(PostgresTransaction, "has_standbys", has_standbys, create=True):
                self.assertTrue(any(step(store) for _ in range(3)))

    def test_revoked_function_is_reported_with_its_remedy(self):
        role = f"{self.schema}_role"
        add("first")
        self.ask(f"CREATE ROLE {role} LOGIN IN ROLE pg_read_all_data, pg_write_all_data")
        self.addCleanup(self.ask, f"DROP ROLE {role}")
        for function in self.ask(LIST_EMITTERS):
            self.ask(f"REVOKE EXECUTE ON FUNCTION {function} FROM PUBLIC")
            self.addCleanup(self.ask, f"GRANT EXECUTE ON FUNCTION {function} TO PUBLIC")
        with self.standby_away(), self.assertRaisesRegex(ServerError, "GRANT EXECUTE"):
            leasekit.cancel("first", db=f"postgresql://{role}@")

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

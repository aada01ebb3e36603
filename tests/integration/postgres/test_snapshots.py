"""A transition is not applied if the lease that it decided on has changed on PostgreSQL.

python3 -m unittest tests.integration.postgres.test_snapshots
"""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from unittest import mock

import psycopg

from leasekit import add, cancel, retry, status
from leasekit.backends.postgres.session import PostgresTransaction
from leasekit.records.jobs import sql, transitions
from leasekit.records.jobs.claims import ClaimRequest
from leasekit.records.jobs.store import JobStore
from tests.integration.support.backend import COUNT_LOCK_WAITERS, PostgresQueueTestCase

HOUR_MS = 3_600_000
# This waits for a lock after the statement has taken its snapshot, and before it locks any job.
WAIT_AFTER_SNAPSHOT = "WHERE (SELECT pg_advisory_xact_lock(74)::text) = '' AND state = 'open'"
RENEW_ALL = "UPDATE lease SET epoch = epoch + 1, deadline = 9e12"


class SnapshotTest(PostgresQueueTestCase):
    def claim(self, worker, slots=1):
        claim = partial(transitions.claim, worker=worker, max_attempts=1, ttl_ms=HOUR_MS)
        store = JobStore(self.session())
        return store.complete_and_claim([], ClaimRequest(claim, slots))

    def write_before_the_first_commit(self, statement):
        """Let another client change a lease between a transaction's reads and its writes."""
        statements = [statement]

        def commit(transaction, commit=PostgresTransaction.commit):
            if statements:
                with psycopg.connect(options=f"-csearch_path={self.schema}") as other:
                    other.execute(statements.pop())
            commit(transaction)

        return mock.patch.object(PostgresTransaction, "commit", commit)

    def test_job_that_was_claimed_after_the_snapshot_is_not_given_up(self):
        delayed = sql.LOCK_NEXT_JOBS.replace("WHERE state = 'open'", WAIT_AFTER_SNAPSHOT)
        for names in ["a"], ["b", "c"]:
            add(*names)
            with ThreadPoolExecutor(1) as pool, psycopg.connect() as gate:
                gate.execute("SELECT pg_advisory_xact_lock(74)")
                with mock.patch.object(sql, "LOCK_NEXT_JOBS", delayed):
                    late = pool.submit(self.claim, "late", len(names))
                    self.wait_until(lambda: self.query(COUNT_LOCK_WAITERS) == [(1,)])
                self.assertEqual(len(self.claim("first", len(names)).claims), len(names))
            self.assertEqual((late.result().claims, late.result().given_up), ([], []))
            self.assertEqual({job.state for job in status(*names).jobs}, {"running"})

    def test_job_whose_lease_was_claimed_again_is_not_given_up(self):
        add("a")
        self.claim("stalled")
        self.expire_leases()
        with self.write_before_the_first_commit(RENEW_ALL):
            self.assertEqual(self.claim("rival").given_up, [])

    def test_retry_does_not_end_an_attempt_whose_lease_was_claimed_again(self):
        add("a")
        self.claim("stalled")
        self.expire_leases()
        with self.write_before_the_first_commit(RENEW_ALL):
            retry("a")
        self.assertEqual(self.jobs("attempts, owner"), [(1, "stalled")])

    def test_cancel_revokes_a_hold_that_began_after_its_read(self):
        add("a")
        with self.write_before_the_first_commit("INSERT INTO lease VALUES ('a', 'A', 1, 9e12)"):
            cancel("a")
        self.assertEqual(self.rows("SELECT epoch, deadline FROM lease"), [(2, 0)])

"""A worker must not mistake another worker's claim for its own."""

from contextlib import closing, contextmanager
from functools import partial
from unittest import mock

from leasekit import OutcomeUnknown, add, result
from leasekit.backends.urls import locate
from leasekit.records.jobs import transitions
from leasekit.records.jobs.claims import ClaimRequest
from leasekit.records.jobs.store import JobStore
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.queues import QueueTestCase
from tests.support.slow import slow

# Threads of one process share an owner name.
CLAIM = ClaimRequest(partial(transitions.claim, worker="host:1", max_attempts=5, ttl_ms=600_000))


class FailedClaimTest(QueueTestCase):
    def open_store(self):
        store = JobStore(locate().session(TIMEOUT_SECONDS))
        self.addCleanup(store.close)
        return store

    def setUp(self):
        super().setUp()
        add("job")
        self.store = self.open_store()

        @contextmanager
        def rolled_back(*queries, begin=self.store.session.transaction):
            with begin(*queries) as transaction:
                yield transaction
                raise OutcomeUnknown("the reply was lost")

        with mock.patch.object(self.store.session, "transaction", rolled_back):
            self.assertRaises(OutcomeUnknown, self.store.complete_and_claim, [], CLAIM)
        self.clock.sleep(1)
        self.assertEqual(len(self.open_store().complete_and_claim([], CLAIM).claims), 1)

    def test_retry_does_not_adopt_the_other_claim(self):
        self.assertEqual(self.store.complete_and_claim([], CLAIM).claims, [])

    def test_shutdown_does_not_requeue_the_other_claim(self):
        self.store.requeue_pending_claims()
        self.assertEqual(self.jobs("attempts, owner"), [(1, "host:1")])


class HeldJobTest(QueueTestCase):
    def test_job_that_the_query_finds_free_is_skipped_if_its_lease_has_not_expired(self):
        """On PostgreSQL, a query runs slightly after the transaction has read the clock."""
        add("job")
        with closing(locate().session(TIMEOUT_SECONDS)) as session:
            self.assertEqual(len(JobStore(session).complete_and_claim([], CLAIM).claims), 1)
            an_hour_later = CLAIM._replace(grace_ms=-3_600_000)
            self.assertEqual(JobStore(session).complete_and_claim([], an_hour_later).claims, [])


class OrphanedLeaseTest(QueueTestCase):
    """The lease's epoch rises without the worker knowing, as after a lost reply to a reclaim."""

    def attempts_after(self, change, *, fails=False):
        """Apply `change` during a first run of the job, and return the number of each attempt."""
        numbers = []

        def handler(held):
            numbers.append(held.attempt)
            if len(numbers) == 1:
                self.execute("UPDATE lease SET epoch = epoch + 1 WHERE result IS NULL")
                self.execute(change)
                return 1 / 0 if fails else "first"
            return "second"

        name = f"{change} {fails}"
        add(name)
        self.work(handler, ttl=3)
        self.assertEqual(result(name), "second")
        return numbers

    def test_job_is_requeued_without_counting_the_attempt(self):
        for fails in False, True:
            self.assertEqual(self.attempts_after("UPDATE sink SET seq = seq", fails=fails), [1, 1])

    @slow
    def test_lease_of_another_holder_is_left_alone(self):
        for change in (
            "UPDATE sink SET fence = 2 WHERE value IS NULL",
            "UPDATE lease SET owner = 'other' WHERE result IS NULL",
            "UPDATE lease SET epoch = 3 WHERE result IS NULL",
        ):
            with self.subTest(change):
                self.assertEqual(self.attempts_after(change), [1, 2])

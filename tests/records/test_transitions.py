"""The pure state transitions of a job, tested without a database."""

import unittest

from leasekit.records.jobs import transitions
from leasekit.records.jobs.endings import apply_rule
from leasekit.records.jobs.outcomes import NO_REASON, Verdict, VerdictKind
from leasekit.records.jobs.transitions import AttemptState, JobRecord
from leasekit.records.leases.rules import CANCEL_OWNER, DEFAULT_RESULT
from leases import Lease, LeaseRow, SinkRow

NOW = 10**12
TTL_MS = 30_000
FAILED = Verdict(VerdictKind.FAILED, "failed")
NEW_JOB = JobRecord(
    name="a",
    state="open",
    due=0,
    attempts=0,
    epoch=0,
    attempt=AttemptState.ENDED,
    worker=None,
    staging_dir=None,
    reason=NO_REASON,
    lease=LeaseRow("a", owner="", epoch=0, deadline=0, result=None),
    sink=SinkRow("a", fence=0, epoch=0, seq=0, value=None),
)


def claim(job, worker="A", *, now=NOW, max_attempts=5):
    return transitions.claim(job, now, worker=worker, max_attempts=max_attempts, ttl_ms=TTL_MS)


def expired(job):
    return job._replace(lease=job.lease._replace(deadline=NOW))


def lease_of(job):
    return Lease(job.name, job.lease.owner, job.lease.epoch, job.lease.deadline)


def complete(job, now):
    return transitions.complete(job, lease_of(job), now)


def fail(job, max_attempts):
    return apply_rule(job, NOW, FAILED, lease_of(job), max_attempts)


class ClaimTest(unittest.TestCase):
    def test_claim_counts_the_attempt_leases_the_job_and_seals_the_sink(self):
        claimed = claim(NEW_JOB)
        self.assertEqual(claimed.lease, ("a", "A", 1, NOW + TTL_MS, None))
        self.assertEqual((claimed.attempts, claimed.epoch, claimed.worker), (1, 1, "A"))
        self.assertEqual((claimed.sink.fence, claimed.sink.value), (1, None))

    def test_job_that_another_worker_holds_is_left_alone(self):
        held = claim(NEW_JOB)
        self.assertIs(claim(held, "B"), held)

    def test_new_epoch_exceeds_both_the_lease_epoch_and_the_fence(self):
        for epoch, fence in (7, 3), (3, 7):
            job = NEW_JOB._replace(lease=NEW_JOB.lease._replace(epoch=epoch))
            job = job._replace(sink=job.sink._replace(fence=fence))
            self.assertEqual((claim(job).lease.epoch, claim(job).sink.fence), (8, 8))

    def test_job_that_kills_its_workers_gets_an_increasing_backoff(self):
        job = NEW_JOB
        delays_ms = []
        for _ in range(5):
            job = expired(claim(job))
            delays_ms.append(job.due - NOW if job.due else 0)
        self.assertEqual(delays_ms, [0, 0, 0, 64_000, 256_000])  # the lease covers a short backoff

    def test_job_without_remaining_attempts_is_given_up(self):
        job = claim(expired(claim(NEW_JOB, max_attempts=1)), "B", max_attempts=1)
        self.assertEqual((job.state, job.attempts), ("given up", 1))
        self.assertEqual((job.reason.text, job.lease.owner), ("its worker died", "A"))

    def test_attempt_ended_by_reconcile_does_not_count(self):
        claimed = claim(NEW_JOB)
        reconciled = claimed._replace(lease=claimed.lease._replace(epoch=1001, deadline=0))
        self.assertEqual(claim(reconciled, "B", max_attempts=1).attempts, 1)

    def test_job_with_a_completed_lease_is_marked_done(self):
        recorded = NEW_JOB._replace(lease=LeaseRow("a", "A", 1, NOW, "x"))
        done = claim(recorded)
        self.assertEqual((done.state, done.attempts, done.lease), ("done", 0, recorded.lease))


class AttemptOutcomeTest(unittest.TestCase):
    def test_completion_is_recorded_in_the_lease_and_the_sink(self):
        done = complete(claim(NEW_JOB), NOW + 1)
        self.assertEqual(
            (done.state, done.lease.result, done.sink.value),
            ("done", DEFAULT_RESULT, DEFAULT_RESULT),
        )
        self.assertEqual((done.lease.epoch, done.sink.epoch, done.worker), (1, 1, None))

    def test_only_a_value_from_this_attempt_becomes_the_result(self):
        claimed = claim(NEW_JOB)
        done = complete(claimed._replace(sink=SinkRow("a", 1, 1, 7, "mine")), NOW)
        self.assertEqual((done.lease.result, done.sink), ("mine", ("a", 1, 1, 7, "mine")))
        with_old_value = claim(NEW_JOB._replace(sink=SinkRow("a", 4, 4, 0, "old")))
        self.assertEqual(complete(with_old_value, NOW).lease.result, DEFAULT_RESULT)

    def test_completion_reacquires_an_expired_lease(self):
        done = complete(claim(NEW_JOB), NOW + TTL_MS)
        self.assertEqual((done.lease.epoch, done.sink.epoch, done.epoch), (2, 2, 1))
        self.assertGreater(done.lease.deadline, NOW + TTL_MS)

    def test_backoff_grows_with_each_failure_up_to_a_maximum(self):
        job = NEW_JOB
        delays_ms = []
        for _ in range(4):
            job = fail(claim(job), max_attempts=9)
            delays_ms.append(job.due - NOW)
            self.assertEqual((job.state, job.worker, job.lease.deadline), ("open", None, 0))
        self.assertEqual(delays_ms, [1000, 4000, 16_000, 64_000])
        self.assertEqual(transitions.backoff_ms(99), transitions.MAX_BACKOFF_MS)


class CancelAndRetryTest(unittest.TestCase):
    def test_cancel_fences_off_the_worker(self):
        claimed = claim(NEW_JOB)._replace(staging_dir="somewhere")
        cancelled = transitions.cancel(claimed, NOW)
        self.assertFalse(cancelled.is_held_by(lease_of(claimed)))
        self.assertEqual(
            (cancelled.state, cancelled.attempts, cancelled.staging_dir),
            ("cancelled", 0, "somewhere"),
        )
        self.assertEqual(
            (cancelled.lease.owner, cancelled.sink.fence), (CANCEL_OWNER, cancelled.lease.epoch)
        )
        self.assertEqual(transitions.cancel(cancelled, NOW).staging_dir, "somewhere")

    def test_cancelling_an_unclaimed_job_creates_no_lease(self):
        self.assertEqual(transitions.cancel(NEW_JOB, NOW), NEW_JOB._replace(state="cancelled"))

    def test_cancel_and_retry_leave_a_completed_job_unchanged(self):
        done = complete(claim(NEW_JOB), NOW)
        self.assertEqual(
            (transitions.cancel(done, NOW), transitions.retry(done, NOW)), (done, done)
        )
        without_lease = done._replace(lease=NEW_JOB.lease)
        self.assertEqual(transitions.retry(without_lease, NOW).state, "done")

    def test_retry_resets_the_attempt_count(self):
        failed = fail(claim(NEW_JOB), max_attempts=1)
        retried = transitions.retry(failed, NOW)
        self.assertEqual(
            (retried.state, retried.attempts, retried.due, retried.reason.text),
            ("open", 0, 0, None),
        )

    def test_retry_counts_a_running_attempt_as_the_first(self):
        retried = transitions.retry(claim(expired(claim(NEW_JOB))), NOW + 1)
        self.assertEqual((retried.attempts, retried.due, retried.worker), (1, 0, "A"))
        self.assertEqual(transitions.retry(claim(NEW_JOB), NOW + TTL_MS).attempts, 0)

"""The rules of a job, without any database: what it becomes, and whose word counts.

python3 -m unittest tests.queue.test_transitions
"""

from __future__ import annotations

import unittest

from leasekit.lease.keeper import CANCEL_OWNER, DEFAULT_RESULT
from leasekit.queue import transitions
from leasekit.queue.transitions import JobRecord
from leases import Lease, LeaseRow, SinkRow

NOW, TTL = 10**12, 30_000
NEW = JobRecord(
    *("a", "open", 0, 0, 0, None, None, None),
    lease=LeaseRow("a", "", 0, 0, None),
    sink=SinkRow("a", 0, 0, 0, None),
)


def begin(job: JobRecord, worker: str = "A", *, now: int = NOW, max_attempts: int = 5) -> JobRecord:
    """Begin an attempt."""
    return transitions.claim(job, now, worker=worker, max_attempts=max_attempts, ttl_ms=TTL)


class BeginTest(unittest.TestCase):
    """An attempt is on record, with its lease and its fence."""

    def test_the_first_one(self) -> None:
        begun = begin(NEW)
        self.assertEqual(begun.lease, ("a", "A", 1, NOW + TTL, None))
        self.assertEqual((begun.attempts, begun.epoch, begun.worker), (1, 1, "A"))
        self.assertEqual((begun.sink.fence, begun.sink.value), (1, None))

    def test_its_epoch_is_above_lease_and_fence(self) -> None:
        for epoch, fence in (7, 3), (3, 7):
            job = NEW._replace(lease=NEW.lease._replace(epoch=epoch))
            job = job._replace(sink=job.sink._replace(fence=fence))
            self.assertEqual((begin(job).lease.epoch, begin(job).sink.fence), (8, 8))

    def test_one_that_kills_its_workers_is_offered_later_and_later(self) -> None:
        job, waits = NEW, list[int]()
        for _ in range(5):
            job = begin(job)
            waits.append(job.due and job.due - NOW)
        self.assertEqual(waits, [0, 0, 0, 64_000, 256_000])  # at first, its lease is enough

    def test_after_the_last_attempt_it_is_given_up(self) -> None:
        ended = begin(begin(NEW, max_attempts=1), "B", max_attempts=1)
        self.assertEqual((ended.state, ended.attempts), ("given up", 1))
        self.assertEqual((ended.reason, ended.lease.owner), ("its worker died", "A"))

    def test_one_that_reconcile_has_ended_does_not_count(self) -> None:
        begun = begin(NEW)
        shut_out = begun._replace(lease=begun.lease._replace(epoch=1001, deadline=0))
        self.assertEqual(begin(shut_out, "B", max_attempts=1).attempts, 1)

    def test_what_was_recorded_elsewhere_is_done(self) -> None:
        recorded = NEW._replace(lease=LeaseRow("a", "A", 1, NOW, "x"))
        done = begin(recorded)
        self.assertEqual((done.state, done.attempts, done.lease), ("done", 0, recorded.lease))


class SettleTest(unittest.TestCase):
    """How an attempt ends."""

    def test_a_success_is_recorded_on_both_sides(self) -> None:
        done = transitions.complete(begin(NEW), NOW + 1)
        self.assertEqual(
            (done.state, done.lease.result, done.sink.value),
            ("done", DEFAULT_RESULT, DEFAULT_RESULT),
        )
        self.assertEqual((done.lease.epoch, done.sink.epoch, done.worker), (1, 1, None))

    def test_what_the_work_has_written_itself_is_its_result(self) -> None:
        begun = begin(NEW)
        done = transitions.complete(begun._replace(sink=SinkRow("a", 1, 1, 7, "mine")), NOW)
        self.assertEqual((done.lease.result, done.sink), ("mine", ("a", 1, 1, 7, "mine")))
        older = begin(NEW._replace(sink=SinkRow("a", 4, 4, 0, "old")))
        self.assertEqual(transitions.complete(older, NOW).lease.result, DEFAULT_RESULT)

    def test_a_lease_that_ran_out_without_a_rival_is_claimed_once_more(self) -> None:
        done = transitions.complete(begin(NEW), NOW + TTL)
        self.assertEqual((done.lease.epoch, done.sink.epoch, done.epoch), (2, 2, 1))
        self.assertGreater(done.lease.deadline, NOW + TTL)

    def test_a_failure_waits_longer_each_time(self) -> None:
        job, waits = NEW, list[int]()
        for _ in range(4):
            job = transitions.fail(begin(job), NOW, reason="no good", max_attempts=9)
            waits.append(job.due - NOW)
            self.assertEqual((job.state, job.worker, job.lease.deadline), ("open", None, 0))
        self.assertEqual(waits, [1000, 4000, 16_000, 64_000])
        self.assertEqual(transitions.backoff_ms(99), transitions.MAX_BACKOFF_MS)

    def test_the_last_failure_ends_it(self) -> None:
        failed = transitions.fail(begin(NEW), NOW, reason="no good", max_attempts=1)
        self.assertEqual((failed.state, failed.attempts, failed.reason), ("given up", 1, "no good"))

    def test_what_can_begin_nowhere_is_given_up_without_an_attempt(self) -> None:
        failed = transitions.reject(begin(NEW), NOW, reason="no name of a file")
        self.assertEqual((failed.state, failed.attempts), ("given up", 0))

    def test_given_back_it_is_as_before(self) -> None:
        given = transitions.requeue(begin(NEW), NOW)
        self.assertEqual((given.attempts, given.due, given.worker), (0, 0, None))
        self.assertEqual(transitions.requeue(begin(NEW), NOW, delay_ms=7).due, NOW + 7)


class OwnerTest(unittest.TestCase):
    """What the owner of a queue decides."""

    def test_a_cancelled_job_shuts_its_worker_out(self) -> None:
        begun = begin(NEW)._replace(staging_dir="somewhere")
        ended = transitions.cancel(begun, NOW)
        self.assertFalse(ended.is_held_by(Lease(*begun.lease[:4])))
        self.assertEqual(
            (ended.state, ended.attempts, ended.staging_dir), ("cancelled", 0, "somewhere")
        )
        self.assertEqual((ended.lease.owner, ended.sink.fence), (CANCEL_OWNER, ended.lease.epoch))
        self.assertEqual(transitions.cancel(ended, NOW).staging_dir, "somewhere")

    def test_one_that_nobody_has_begun_needs_no_lease(self) -> None:
        self.assertEqual(transitions.cancel(NEW, NOW), NEW._replace(state="cancelled"))

    def test_what_is_done_stays_so(self) -> None:
        done = transitions.complete(begin(NEW), NOW)
        self.assertEqual(
            (transitions.cancel(done, NOW), transitions.retry(done, NOW)), (done, done)
        )
        without_lease = done._replace(lease=NEW.lease)
        self.assertEqual(transitions.retry(without_lease, NOW).state, "done")

    def test_retry_counts_anew(self) -> None:
        failed = transitions.fail(begin(NEW), NOW, reason="no good", max_attempts=1)
        again = transitions.retry(failed, NOW)
        self.assertEqual(
            (again.state, again.attempts, again.due, again.reason), ("open", 0, 0, None)
        )

    def test_an_attempt_under_way_is_the_first(self) -> None:
        again = transitions.retry(begin(begin(NEW)), NOW + 1)
        self.assertEqual((again.attempts, again.due, again.worker), (1, 0, "A"))
        self.assertEqual(transitions.retry(begin(NEW), NOW + TTL).attempts, 0)


if __name__ == "__main__":
    unittest.main()

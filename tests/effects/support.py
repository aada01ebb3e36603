"""Fixtures for tests of effects: a receiver that counts calls, and stalled or killed workers."""

from contextlib import contextmanager, suppress
from unittest import mock

from leasekit import NotPerformed, hold, status
from leasekit.jobs import transitions
from leasekit.jobs.claims import ClaimRequest
from leasekit.jobs.store import JobStore
from tests.support.queues import QueueTestCase

LONG_TTL_SECONDS = 600  # no renewal happens during a test


class EffectTestCase(QueueTestCase):
    """`calls` has the key of each call that reached the receiver."""

    def setUp(self):
        super().setUp()
        self.calls = []

    def send(self, key):
        self.calls.append(key)
        return f"receipt {len(self.calls)}"

    def send_and_time_out(self, key):
        self.send(key)
        raise TimeoutError("no reply")

    def refuse(self, key):
        raise NotPerformed("connection refused")

    def hold(self, name="job", **options):
        return hold(name, once=True, ttl=LONG_TTL_SECONDS, **options)

    @contextmanager
    def failing_hold(self, name="job"):
        """Hold a lease, and release it without completing the work."""
        with suppress(InterruptedError), self.hold(name) as held:
            yield held
            raise InterruptedError

    def leave_intent(self, step="mail", name="job", **options):
        """Leave an open intent for a call that took effect."""
        with self.failing_hold(name) as held, self.assertRaises(TimeoutError):
            held.effect(step, self.send_and_time_out, **options)

    def work(self, handler, **options):
        """Run a worker. A failed assertion in the handler fails the test."""
        failures = []

        def run_handler(held):
            try:
                return handler(held)
            except AssertionError as error:
                failures.append(error)
                raise

        names = super().work(run_handler, **{"ttl": LONG_TTL_SECONDS, **options})
        if failures:
            raise failures[0]
        return names

    def work_as_rival(self, handler, **options):
        """From inside a handler, run another worker as if this one had stalled."""
        self.expire_leases()
        with mock.patch("leasekit.worker.loop.worker_id", return_value="rival"):
            return self.work(handler, **options)

    def claim_and_die(self):
        """Start an attempt at the next job, and let its lease expire."""

        def claim(job, now):
            return transitions.claim(job, now, worker="dead", max_attempts=99, ttl_ms=10**6)

        (_,) = JobStore(self.session()).complete_and_claim([], ClaimRequest(claim)).claims
        self.expire_leases()

    def job(self, name="job"):
        (job,) = status(name).jobs
        return job

    def assert_job(self, state, attempts, name="job"):
        job = self.job(name)
        self.assertEqual((job.state, job.attempts), (state, attempts), job.reason)

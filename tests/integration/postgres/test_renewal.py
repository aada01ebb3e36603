"""Test the renewal thread on PostgreSQL, where other transactions can lock single lease rows."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from unittest import mock

import psycopg

from leasekit import add, coroutines, hold, result, work
from leasekit.backends.base import clock
from leasekit.backends.postgres.connection import ConnectionManager
from leasekit.backends.urls import locate
from leasekit.records.leases import grants
from tests.holds import test_renewal
from tests.integration.support.backend import CONNECTIONS, PostgresMixin
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase

TTL_SECONDS = 6  # a renewal can be four seconds late
HOUR_MS = 3_600_000
LOCK_LEASES = "SELECT FROM lease WHERE resource = ANY (%s) FOR UPDATE"
HELD_IN_FIRST_EPOCH = """
SELECT resource FROM lease WHERE epoch = 1 AND deadline > extract(epoch FROM now()) * 1000
"""


class RenewalTest(PostgresMixin, HoldTestCase):
    def connect(self):
        return psycopg.connect(options=f"-csearch_path={self.schema}")

    def assert_never_expired(self, names):
        """An expired lease is either still expired, or was claimed again in a higher epoch."""
        held = {name for (name,) in self.query(HELD_IN_FIRST_EPOCH)}
        self.assertEqual(set(names) - held, set())


class ReclaimTest(PostgresMixin, test_renewal.ReclaimTest):
    """The same tests as on SQLite."""


class RenewalThreadTest(RenewalTest):
    @contextmanager
    def running_jobs(self, names):
        """Keep all jobs running in one asyncio worker, and yield the `Held` of each by name."""
        jobs = {}
        finish = threading.Event()

        async def handler(held):
            jobs[held.name] = held
            while not finish.is_set():
                await asyncio.sleep(0.1)

        add(*names)
        worker = coroutines.work(handler, ttl=TTL_SECONDS, concurrency=len(names))
        with ThreadPoolExecutor(1) as pool:
            given_up = pool.submit(asyncio.run, worker)
            try:
                self.wait_until(lambda: len(jobs) == len(names))
                yield jobs
            finally:
                finish.set()
            self.assertEqual(given_up.result(TIMEOUT_SECONDS), [])

    def test_blocked_leases_are_lost_without_starving_the_others(self):
        # Waiting for each blocked lease in turn would take longer than the TTL.
        blocked = [f"blocked {number}" for number in range(7)]
        unblocked = [f"unblocked {number}" for number in range(13)]
        with (
            self.assertLogs("leasekit", "WARNING"),
            self.running_jobs(blocked + unblocked) as jobs,
            self.connect() as locker,
        ):
            locker.execute(LOCK_LEASES, (blocked,))
            start = time.monotonic()
            while True:
                elapsed = time.monotonic() - start
                lost = {name for name, held in jobs.items() if held.lost.is_set()}
                self.assert_never_expired(unblocked)
                self.assertLessEqual(lost, set(blocked))
                if lost == set(blocked) and elapsed > 2 * TTL_SECONDS:
                    break
                self.assertLess(
                    elapsed, 2 * TTL_SECONDS + TIMEOUT_SECONDS, f"only {lost} were lost"
                )
                time.sleep(0.5)
        self.assertEqual(self.query("SELECT DISTINCT state FROM leases_queue"), [("done",)])
        epochs = dict(self.query("SELECT resource, epoch FROM lease"))
        self.assertEqual({epochs[name] for name in unblocked}, {1})

    def test_worker_uses_two_connections_for_many_jobs(self):
        with self.running_jobs([f"job {number}" for number in range(20)]):
            latest = self.query("SELECT max(deadline) FROM lease")
            self.wait_until(lambda: self.query("SELECT min(deadline) FROM lease") > latest)
            self.assertEqual(self.query(CONNECTIONS), [(2,)])
        self.wait_until(lambda: self.query(CONNECTIONS) == [(0,)])

    def test_lease_locked_by_back_to_back_transactions_is_renewed(self):
        with hold("job", ttl=TTL_SECONDS) as held, self.connect() as locker:
            end = time.monotonic() + 2 * TTL_SECONDS
            while time.monotonic() < end:
                with locker.transaction():
                    locker.execute(LOCK_LEASES, (["job"],))
                    self.assertEqual(locker.execute(HELD_IN_FIRST_EPOCH).fetchall(), [("job",)])
                    time.sleep(0.25)
            self.assertFalse(held.lost.is_set())


class RenewUnlockedTest(RenewalTest):
    def setUp(self):
        super().setUp()
        self.session = locate().session(TIMEOUT_SECONDS)
        self.addCleanup(self.session.close)
        self.table = self.session.leases

    def claim(self, name, age_ms=0):
        return self.table.claim(name, "A", now=clock() - age_ms, ttl=HOUR_MS)

    def deadlines(self):
        return dict(self.query("SELECT resource, deadline FROM lease"))

    def assert_skipped(self, lease):
        """Renew `lease` together with a held lease, and check that only the latter is extended."""
        held = self.claim("held")
        before = self.deadlines()
        renewed = list(grants.renew_unlocked(self.session, [lease, held], 2 * HOUR_MS))
        after = self.deadlines()
        self.assertEqual([each.resource for each in renewed], ["held"])
        self.assertGreater(after["held"], before["held"])
        self.assertEqual(after[lease.resource], before[lease.resource])

    def test_expired_lease_is_not_extended(self):
        self.assert_skipped(self.claim("job", age_ms=2 * HOUR_MS))

    def test_released_lease_is_not_extended(self):
        lease = self.claim("job")
        self.table.release(lease, now=clock())
        self.assert_skipped(lease)

    def test_completed_lease_is_not_extended(self):
        lease = self.claim("job")
        self.table.complete(lease, "done", now=clock())
        self.assert_skipped(lease)

    def test_superseded_lease_of_the_same_owner_is_not_extended(self):
        lease = self.claim("job", age_ms=2 * HOUR_MS)
        self.assertEqual(self.claim("job").epoch, 2)
        self.assert_skipped(lease)

    def test_lease_of_another_owner_is_not_extended(self):
        self.assert_skipped(self.claim("job")._replace(owner="B"))

    def test_deadline_is_never_shortened(self):
        lease = self.claim("job")
        before = self.deadlines()
        self.assertEqual(len(list(grants.renew_unlocked(self.session, [lease], 1000))), 1)
        self.assertEqual(self.deadlines(), before)


class SlowClientTest(RenewalTest):
    """Threads that compute delay each step of the others, here by more than the idle timeout."""

    @contextmanager
    def delayed_commits(self):
        def commit_batch(*arguments, original=ConnectionManager.commit_batch):
            time.sleep(1.3)
            original(*arguments)

        with mock.patch.object(ConnectionManager, "commit_batch", commit_batch):
            yield

    def test_renewal_does_not_keep_the_server_waiting(self):
        with hold("job", ttl=1.5) as held, self.delayed_commits():
            self.assertFalse(held.lost.wait(3))
            self.assert_never_expired(["job"])

    def test_worker_gets_more_time_for_its_transactions(self):
        add("job")
        with (
            self.delayed_commits(),
            mock.patch("leasekit.queue.worker.loop.MAX_OUTAGE_SECONDS", 10),
        ):
            self.assertEqual(work(lambda held: "finished", attempts=1), [])
        self.assertEqual(result("job"), "finished")

"""One thread renews all the leases of a worker or hold, and handles each one's failures."""

import asyncio
import gc
import sqlite3
import threading
import time
import weakref
from contextlib import closing, contextmanager
from unittest import mock

from leasekit import Cancelled, add, cancel, coroutines, hold, work
from leasekit.backends.base import clock
from leasekit.backends.sqlite.backend import SQLiteBackend
from leasekit.backends.urls import locate
from leasekit.holds.lease_client import LeaseClient, acquire
from leasekit.holds.renewal import RenewalScheduler
from leasekit.holds.stop import StopRecord
from leasekit.records.leases import grants
from tests.support.holds import (
    SHORT_TTL_SECONDS,
    TIMEOUT_SECONDS,
    HoldTestCase,
    clock_ahead,
    write_output,
)
from tests.support.slow import slow

LOCKED = sqlite3.OperationalError("database is locked")


class RenewalTestCase(HoldTestCase):
    def deadlines(self):
        return dict(self.rows("SELECT resource, deadline FROM lease"))

    def wait_for_renewal(self, *names):
        before = self.deadlines()
        for name in names or before:
            self.wait_until(lambda name=name: self.deadlines()[name] > before[name])

    @contextmanager
    def renewing(self, *names, ttl_ms=500):
        """Acquire leases for independent pieces of work, and renew them with one scheduler."""
        backend = locate()
        with (
            closing(backend.session(TIMEOUT_SECONDS)) as session,
            closing(RenewalScheduler(backend, ttl_ms)) as scheduler,
        ):
            clients = [acquire(session, name, ttl_ms, StopRecord()) for name in names]
            for client in clients:
                scheduler.add(client)
            yield clients


@slow
class RenewalThreadTest(RenewalTestCase):
    def test_hold_renews_its_name_and_its_file_in_one_thread(self):
        before = set(threading.enumerate())
        with hold("job", output=self.file, ttl=SHORT_TTL_SECONDS) as held:
            write_output(held, "")
            self.wait_for_renewal("job", self.file_resource)
            self.assertEqual(len(set(threading.enumerate()) - before), 1)

    def test_concurrent_jobs_share_one_renewal_thread(self):
        add(*"abcdefgh")
        before = set(threading.enumerate())
        started, observed = [], []
        all_renewed = asyncio.Event()

        async def handler(held):
            write_output(held, "")
            started.append(held.name)
            if len(started) == 8:
                all_renewed.set()  # takes effect when this handler yields
                self.wait_for_renewal()
                observed.append((len(self.deadlines()), len(set(threading.enumerate()) - before)))
            await all_renewed.wait()

        output = self.folder / "{name}.md"
        asyncio.run(coroutines.work(handler, output=output, ttl=3, attempts=1))
        self.assertEqual(observed, [(16, 2)])  # the other thread claims and completes jobs

    def test_worker_renews_again_after_being_idle(self):
        add("job")
        epochs = []

        def handler(held):
            epochs.append(held.epoch)
            if len(epochs) == 1:
                raise ValueError("wait out a backoff without any lease")
            self.wait_for_renewal()

        with self.assertLogs("leasekit", "WARNING"):
            self.assertEqual(work(handler, ttl=SHORT_TTL_SECONDS, attempts=2), [])

    def test_worker_keeps_no_reference_to_finished_jobs(self):
        add(*"abcde")
        events, alive = [], []

        def handler(held):
            events.append(weakref.ref(held.lost))
            gc.collect()
            alive.append([event() is not None for event in events])

        work(handler, ttl=3600)
        self.assertLessEqual(sum(alive[-1]), 2)  # the sleeping thread still refers to one

    def test_renewal_waits_at_most_a_second_per_call(self):
        opening = mock.patch.object(
            SQLiteBackend, "session", autospec=True, side_effect=SQLiteBackend.session
        )
        with hold("job", ttl=4.5), opening as open_session:
            self.wait_for_renewal()
        open_session.assert_called_once_with(
            mock.ANY, 1, mock.ANY
        )  # leaving the block waits for that call


class ReclaimTest(RenewalTestCase):
    def test_only_an_expired_and_current_lease_is_reclaimed(self):
        with closing(locate().session(TIMEOUT_SECONDS)) as session:
            table = session.leases
            past = clock() - 60_000
            expired, superseded, completed = (
                table.claim(name, "A", now=past, ttl=10)
                for name in ("expired", "superseded", "completed")
            )
            table.claim("superseded", "A", now=past + 10, ttl=10)
            table.complete(completed, "done", now=past)
            held = table.claim("held", "A", now=clock(), ttl=600_000)
            stranger = table.claim("other", "B", now=past, ttl=10)._replace(owner="A")
            leases = [
                expired,
                superseded,
                completed,
                held,
                stranger,
                held._replace(resource="none"),
            ]
            (reclaimed,) = grants.reclaim_unlocked(session, leases, 600_000)
            self.assertIsNotNone(table.renew(reclaimed, now=clock(), ttl=1))
            self.assertEqual(
                {row.resource: row.epoch for row in table.rows()},
                {"expired": 2, "superseded": 2, "completed": 1, "held": 1, "other": 1},
            )

    def test_expired_leases_are_reclaimed_without_individual_calls(self):
        # Otherwise, a worker with many jobs would lose them to its peers after an outage.
        backend = locate()
        with (
            mock.patch.object(LeaseClient, "renew_or_reclaim") as individual_call,
            closing(backend.session(TIMEOUT_SECONDS)) as session,
            closing(RenewalScheduler(backend, 6000)) as scheduler,
        ):
            clients = []
            for name in "abcde":
                lease = session.leases.claim(name, "A", now=clock() - 60_000, ttl=10)
                clients.append(LeaseClient(session, lease, 6000, StopRecord()))
                scheduler.add(clients[-1])
            self.wait_until(lambda: all(client.lease.epoch == 2 for client in clients))
            for client in clients:
                client.confirm()
        individual_call.assert_not_called()


@slow
class LeaseIndependenceTest(RenewalTestCase):
    def test_losing_one_lease_does_not_affect_the_others(self):
        with self.renewing("revoked", "healthy") as (revoked, healthy):
            cancel("revoked")
            self.assertTrue(revoked.stop.lost.wait(TIMEOUT_SECONDS))
            self.wait_for_renewal("healthy")
        self.assertIsInstance(revoked.stop.reason, Cancelled)
        self.assertIsNone(healthy.stop.reason)

    def test_permanent_error_on_one_row_does_not_affect_the_others(self):
        with self.renewing("broken", "healthy") as (broken, healthy):
            self.rows(
                "CREATE TRIGGER refuse BEFORE UPDATE ON lease WHEN old.resource = 'broken' "
                "BEGIN SELECT RAISE(ABORT, 'refused'); END"
            )
            self.assertTrue(broken.stop.lost.wait(TIMEOUT_SECONDS))
            self.wait_for_renewal("healthy")
        self.assertIsInstance(broken.stop.reason, sqlite3.IntegrityError)
        self.assertIsNone(healthy.stop.reason)

    def test_leases_are_renewed_individually_if_their_batch_is_rejected(self):
        with mock.patch.object(grants, "renew_unlocked", side_effect=sqlite3.IntegrityError):
            with self.renewing("a", "b") as clients:
                self.wait_for_renewal()
        self.assertEqual([client.stop.reason for client in clients], [None, None])

    def test_blocked_confirmation_does_not_delay_other_leases(self):
        main_thread = threading.current_thread()

        def blocked_read(session, name, read=grants.read_lease):
            if threading.current_thread() is main_thread:
                cancel("blocked")  # now the renewal thread has to examine that lease too
                for _ in range(3):
                    self.wait_for_renewal("healthy")
            return read(session, name)

        with self.renewing("blocked", "healthy") as (blocked, _):
            with mock.patch.object(grants, "read_lease", blocked_read):
                self.assertRaises(Cancelled, blocked.confirm)


@slow
class RenewalFailureTest(RenewalTestCase):
    def test_death_of_the_thread_cancels_all_work(self):
        for error in MemoryError(), SystemExit():
            names = [f"{error!r}/{number}" for number in range(3)]
            with self.subTest(repr(error)), self.renewing(*names) as clients:
                with mock.patch.object(grants, "renew_unlocked", side_effect=error):
                    for client in clients:
                        self.assertTrue(client.stop.lost.wait(TIMEOUT_SECONDS))
                        self.assertIsInstance(client.stop.reason, Exception)

    def test_hold_does_not_publish_after_the_thread_died(self):
        with mock.patch.object(grants, "renew", side_effect=MemoryError):
            with (
                self.assertRaises(MemoryError),
                hold("job", output=self.file, ttl=SHORT_TTL_SECONDS) as held,
            ):
                write_output(held, "late")
                self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
        self.assertFalse(self.file.exists())

    def test_worker_starts_a_new_thread_for_the_next_job(self):
        add("first", "second")

        def handler(held):
            if held.name == "first":
                with mock.patch.object(grants, "renew", side_effect=MemoryError):
                    held.lost.wait(TIMEOUT_SECONDS)
            else:
                self.wait_for_renewal("second")

        with self.assertLogs("leasekit", "WARNING"):
            self.assertEqual(work(handler, ttl=SHORT_TTL_SECONDS, attempts=1), ["first"])

    def test_outage_cancels_the_work_one_ttl_after_the_expiry(self):
        with mock.patch.object(grants, "renew", side_effect=LOCKED):
            with self.renewing("job", ttl_ms=500) as (client,):
                self.assertTrue(client.stop.lost.wait(TIMEOUT_SECONDS))
                # The wall clock and the monotonic clock can differ by a tick.
                self.assertGreater(clock() - client.lease.deadline, 500 - 20)
        self.assertIs(client.stop.reason, LOCKED)

    def test_outage_after_a_long_pause_still_gets_a_full_ttl(self):
        with self.renewing("job", ttl_ms=500) as (client,):
            with mock.patch.object(grants, "renew", side_effect=LOCKED):
                resumed = time.monotonic()
                with clock_ahead(hours=1, all_threads=True):
                    self.assertTrue(client.stop.lost.wait(TIMEOUT_SECONDS))
        self.assertGreaterEqual(time.monotonic() - resumed, 0.5)

    def test_any_database_error_is_retried_until_the_expiry(self):
        error = sqlite3.OperationalError("unable to open database file")
        with mock.patch.object(grants, "renew", side_effect=error):
            with self.renewing("job") as (client,):
                self.assertTrue(client.stop.lost.wait(TIMEOUT_SECONDS))
                # The stored deadline is later, by the time that the claim's transaction took.
                self.assertGreaterEqual(clock(), client.lease.deadline)

    def test_released_lease_is_not_claimed_again_by_a_renewal_in_progress(self):
        started, released = threading.Event(), threading.Event()

        def delayed(*arguments, renew_unlocked=grants.renew_unlocked):
            started.set()
            released.wait(TIMEOUT_SECONDS)
            return renew_unlocked(*arguments)

        with mock.patch.object(grants, "renew_unlocked", delayed):
            with self.renewing("job") as (client,):
                self.assertTrue(started.wait(TIMEOUT_SECONDS))
                client.release()
                released.set()
        self.assertEqual(self.rows("SELECT epoch FROM lease"), [(1,)])

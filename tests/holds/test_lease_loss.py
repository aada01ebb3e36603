"""A holder loses its lease to a takeover or its time limit, but not to expiry alone."""

import os
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as FutureTimeoutError
from contextlib import ExitStack, suppress
from unittest import mock

from leasekit import hold
from leasekit.backends.base import clock
from leasekit.holds.stop import StopRecord
from leasekit.records.leases import grants
from leases import FencedSink, LeaseLost, LeaseTable
from tests.support.holds import (
    SHORT_TTL_SECONDS,
    TIMEOUT_SECONDS,
    HoldTestCase,
    clock_ahead,
    run_empty_block,
    write_output,
)
from tests.support.slow import slow


class LossTest(HoldTestCase):
    @slow
    @mock.patch("leasekit.backends.base.time")
    def test_expired_lease_is_reacquired_if_no_rival_claimed_it(self, clock):
        clock.time_ns.return_value = 10**18  # frozen, so that the lease expires exactly once
        with hold("run", output=self.file, once=True, ttl=SHORT_TTL_SECONDS) as held:
            write_output(held, "new")
            clock.time_ns.return_value += 3600 * 10**9
            self.wait_until(lambda: self.rows("SELECT min(epoch) FROM lease") == [(2,)])
            self.assertFalse(held.lost.is_set())
            with FencedSink(self.db) as sink:  # the original epoch is still a valid token
                self.assertEqual(sink.write("run", held.epoch, "42"), "written")
        self.assertEqual(self.file.read_text(), "new")
        self.assertEqual(self.rows("SELECT epoch, value FROM sink WHERE value > ''"), [(2, "42")])
        self.assertEqual(self.rows("SELECT result FROM lease WHERE resource = 'run'"), [("42",)])

    def test_rival_that_claims_and_releases_during_reacquisition_causes_a_loss(self):
        def reclaim_after_rival(session, leases, ttl_ms, reclaim=grants.reclaim):
            rival = session.leases.claim("job", "rival", now=clock(), ttl=ttl_ms)
            session.leases.release(rival, now=clock())
            return reclaim(session, leases, ttl_ms)

        manager = hold("job")
        manager.__enter__()
        with mock.patch.object(grants, "reclaim", reclaim_after_rival), clock_ahead(hours=1):
            self.assertRaises(LeaseLost, manager.__exit__, None, None, None)
        self.assert_released("job")

    def test_cancellation_keeps_its_first_reason(self):
        first = LeaseLost("job", 1, 2)
        stop = StopRecord()
        for reason in (first, TimeoutError()):
            stop.cancel(reason)
        self.assertIs(stop.reason, first)

    @slow
    def test_concurrent_confirmations_reacquire_only_once(self):
        with (
            (manager := hold("job")),
            clock_ahead(hours=1, all_threads=True),
            ThreadPoolExecutor() as pool,
        ):

            def reclaim_during_confirm(*arguments):
                patch.stop()
                with suppress(FutureTimeoutError):
                    pool.submit(manager.confirm).result(0.1)
                return grants.reclaim(*arguments)

            patch = mock.patch.object(grants, "reclaim", reclaim_during_confirm)
            patch.start()
            manager.confirm()
        self.assertEqual(self.rows("SELECT epoch FROM lease"), [(2,)])

    def test_confirm_detects_the_loss_of_the_name_or_the_file(self):
        for name, file in (("job", None), ("other", self.file)):
            with self.subTest(name), ExitStack() as stack:
                stack.enter_context(manager := hold("job", output=self.file))
                manager.confirm()
                with clock_ahead(hours=1), hold(name, output=file) as rival:
                    if file:
                        write_output(rival, "new")
                self.assertRaises(LeaseLost, manager.confirm)
                self.assertRaises(LeaseLost, stack.close)

    def test_stale_holder_does_not_reacquire_the_expired_lease_of_its_successor(self):
        stale = ExitStack()
        stale.enter_context(hold("job"))
        with clock_ahead(hours=1), hold("job"):  # the successor must exit without LeaseLost
            with self.assertRaises(LeaseLost), clock_ahead(hours=2):  # both leases have expired
                stale.close()

    def test_renewal_during_reacquisition_keeps_the_lease(self):
        def renew_first(session, leases, ttl_ms, reclaim=grants.reclaim):
            session.leases.renew(*leases, now=0, ttl=clock() + ttl_ms)
            return reclaim(session, leases, ttl_ms)

        with (manager := hold("job")), clock_ahead(hours=1):
            with mock.patch.object(grants, "reclaim", renew_first):
                manager.confirm()
        self.assertEqual(self.rows("SELECT epoch FROM lease"), [(1,)])

    def test_raised_fence_causes_a_loss(self):
        with self.assertRaises(LeaseLost), hold("run", once=True), FencedSink(self.db) as sink:
            sink.seal("run", 9)
        self.assert_released("run")

    def test_takeover_of_the_name_prevents_publishing(self):
        with self.assertRaises(LeaseLost) as caught, hold("job", output=self.file) as held:
            write_output(held, "old")
            with clock_ahead(hours=1):
                run_empty_block(hold("job"))
        self.assertEqual((caught.exception.epoch, caught.exception.current), (1, 2))
        self.assertFalse(self.file.exists())

    def test_takeover_of_the_file_prevents_publishing(self):
        with self.assertRaises(LeaseLost), hold("monday", output=self.file, once=True) as held:
            write_output(held, "old")
            with clock_ahead(hours=1), hold("tuesday", output=self.file) as rival:
                write_output(rival, "new")
        self.assertEqual(self.file.read_text(), "new")
        self.assert_released("monday", "tuesday", self.file_resource)

    def test_write_error_after_a_takeover_becomes_lease_lost(self):
        with self.assertRaises(LeaseLost), hold("monday", output=self.file) as held:
            with clock_ahead(hours=1), hold("tuesday", output=self.file) as rival:
                write_output(rival, "new")
            write_output(held, "old")  # the rival removed this staging directory
            self.fail("the stale holder could still write")

    def test_takeover_on_entry_raises_lease_lost(self):
        def mkdir_then_take_over(path, mode):
            patch.stop()
            os.mkdir(path, mode)
            with clock_ahead(hours=1), hold("tuesday", output=self.file) as rival:
                write_output(rival, "new")

        patch = mock.patch("os.mkdir", mkdir_then_take_over)
        patch.start()
        self.assertRaises(LeaseLost, run_empty_block, hold("monday", output=self.file))
        self.assertEqual(self.file.read_text(), "new")
        self.assert_released("monday", self.file_resource)

    @slow
    def test_takeover_sets_the_lost_event(self):
        with self.assertRaises(LeaseLost), hold("job", ttl=SHORT_TTL_SECONDS) as held:
            with LeaseTable(self.db) as leases:
                leases.advance("job", 9)
            self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))

    @slow
    def test_exceeding_the_limit_frees_the_lease_and_publishes_nothing(self):
        with self.assertRaisesRegex(TimeoutError, "'job' has taken longer than 0.1 s"):
            with hold("job", output=self.file, limit=0.1, ttl=SHORT_TTL_SECONDS) as held:
                write_output(held, "late")
                self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
                with hold("job", output=self.file, wait=TIMEOUT_SECONDS) as successor:
                    write_output(successor, "new")
        self.assertEqual(self.file.read_text(), "new")
        self.assert_released("job")

    def test_rival_with_another_database_still_fences_off_the_file(self):
        with self.assertRaises(LeaseLost), hold("job", output=self.file) as held:
            write_output(held, "old")
            with hold("job", output=self.file, db=self.folder / "other.db") as rival:
                write_output(rival, "new")
        self.assertEqual(self.file.read_text(), "new")

    def test_file_stays_fenced_after_the_database_is_replaced(self):
        with self.assertRaises(LeaseLost), hold("monday", output=self.file) as held:
            write_output(held, "old")
            for path in self.folder.glob("jobs.db*"):
                path.rename(self.folder / f"moved-{path.name}")
            with hold("tuesday", output=self.file) as rival:
                write_output(rival, "new")
        self.assertEqual(self.file.read_text(), "new")

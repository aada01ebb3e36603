"""The events of holds and edits. `tests.integration.postgres.test_history` repeats them."""

import asyncio
import os
import time
import unittest
from contextlib import suppress
from datetime import datetime
from unittest import mock

from leasekit import (
    Cancelled,
    Changed,
    Done,
    LeaseLost,
    LeasesError,
    OutcomeUnknown,
    Taken,
    cancel,
    coroutines,
    edit,
    forget,
    history,
    hold,
)
from leasekit.backends.base import worker_id
from leasekit.holds.renewal import RenewalScheduler
from tests.holds.effects.support import LONG_TTL_SECONDS
from tests.records.events.support import HistoryTestCase
from tests.support.holds import TIMEOUT_SECONDS, run_empty_block, write_output
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only


class HoldHistoryTest(HistoryTestCase):
    def run_rival(self, name="report", **options):
        self.clock.sleep(LONG_TTL_SECONDS + 11)
        with mock.patch("leasekit.holds.lease_client.worker_id", return_value="rival"):
            with hold(name, **options) as held:
                if held.output:
                    write_output(held, "new")

    def test_takeover_and_rejection_of_the_stale_output(self):
        with self.assertRaises(LeaseLost):
            with hold("report", output=self.file, ttl=LONG_TTL_SECONDS) as held:
                write_output(held, "old")
                self.run_rival(output=self.file)
        events = history()  # of all names, so this shows that the file's lease has none
        self.assertEqual(
            [(event.name, event.epoch, event.worker, event.event) for event in events],
            [
                ("report", 1, worker_id(), "started"),
                ("report", 2, "rival", "taken_over"),
                ("report", 2, "rival", "succeeded"),
                ("report", 1, worker_id(), "rejected"),
            ],
        )
        self.assertIn(worker_id(), events[1].detail)
        self.assertRegex(events[1].detail, r"expired [1-4]\ds earlier")
        self.assertIn("published report.md", events[2].detail)
        self.assertEqual(events[3].detail, "stale epoch; output discarded")

    def test_refused_claims_are_not_recorded(self):
        with hold("a", once=True):
            self.assertRaises(Taken, run_empty_block, hold("a"))
        self.assertRaises(Done, run_empty_block, hold("a"))
        self.assertEqual(self.attempts(), [(1, "started"), (1, "succeeded")])

    def test_exceptions(self):
        for error, kind, detail in (
            (ValueError("bad row"), "failed", "ValueError: bad row"),
            (TimeoutError("the mail server"), "failed", "TimeoutError: the mail server"),
            (Taken("another name", "w", datetime.now().astimezone()), "failed", "another name"),
            (KeyboardInterrupt(), "interrupted", "KeyboardInterrupt"),
            (SystemExit(0), "interrupted", "SystemExit: 0"),
        ):
            with self.assertRaises(type(error)), hold("a"):
                raise error
            self.assertEqual(self.kinds()[-2:], ["started", kind])
            self.assertIn(detail, self.last_detail())

    def test_failure_to_publish(self):
        self.assertRaises(FileNotFoundError, run_empty_block, hold("a", output=self.file))
        self.assertEqual(self.kinds(), ["started", "failed"])

    def test_failure_after_publishing_says_that_the_file_was_replaced(self):
        manager = hold("a", output=self.file, once=True)
        with self.after_recording("succeeded", before_commit=LeasesError("no commit")):
            with self.assertRaises(LeasesError), manager as held:
                write_output(held, "new")
        self.assertEqual(self.kinds(), ["started", "failed"])
        self.assertIn("published report.md", self.last_detail())
        # The same object has published nothing when its next block cannot start.
        with hold("b", output=self.file) as held:
            self.assertRaises(Taken, run_empty_block, manager)
            write_output(held, "other")
        with mock.patch.object(RenewalScheduler, "add", side_effect=RuntimeError):
            self.assertRaises(RuntimeError, run_empty_block, manager)
        self.assertEqual(self.kinds("a")[2:], ["started", "skipped", "started", "failed"])
        self.assertNotIn("published", self.last_detail())

    @slow
    def test_hold_that_is_cancelled_while_it_waits_for_its_output_is_skipped(self):
        def cancel_and_wait(seconds):
            if not manager._stop.lost.is_set():
                cancel("a")
                self.assertTrue(manager._stop.lost.wait(TIMEOUT_SECONDS))
            time.sleep(seconds)

        manager = hold("a", output=self.file, ttl=0.5, wait=1)
        manager.sleep = cancel_and_wait
        with hold("b", output=self.file) as held:
            self.assertRaises(Taken, run_empty_block, manager)
            write_output(held, "other")
        self.assertEqual(self.kinds("a"), ["started", "cancelled", "skipped"])

    def test_timeout_takes_precedence_over_the_exception_that_it_causes(self):
        with self.assertRaises(OSError), hold("a", limit=0.01) as held:
            self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
            raise OSError("stopped early")
        self.assertEqual(self.kinds(), ["started", "timed_out"])

    def test_hold_that_ends_after_its_lease_expired_is_not_taken_over(self):
        with suppress(ValueError), hold("a", ttl=LONG_TTL_SECONDS):
            self.expire_leases()
            raise ValueError
        run_empty_block(hold("a"))
        self.assertEqual(self.kinds(), ["started", "failed", "started", "succeeded"])

    def test_stale_hold_does_not_release_its_successor(self):
        successor = hold("a", ttl=LONG_TTL_SECONDS)
        with self.assertRaises(LeaseLost), hold("a", ttl=LONG_TTL_SECONDS):
            self.expire_leases()
            successor.__enter__()
        self.assertRaises(Taken, run_empty_block, hold("a"))
        successor.__exit__(None, None, None)

    def test_another_worker_with_the_same_epoch_is_not_mistaken_for_this_one(self):
        with self.assertRaises(LeaseLost), hold("a", ttl=LONG_TTL_SECONDS):
            # After a restore, the database can grant an epoch again.
            self.execute("UPDATE lease SET owner = 'rival'")
            self.execute("UPDATE leases_event SET worker = 'rival', kind = 'succeeded'")
        self.assertEqual(self.kinds(), ["succeeded", "rejected"])
        self.assertRaises(Taken, run_empty_block, hold("a"))

    def test_release_keeps_the_time_of_a_completion(self):
        run_empty_block(hold("a", once=True))
        self.clock.sleep(7200)
        self.assertEqual(forget(before=3600), 1)

    @sqlite_only
    def test_refused_claim_takes_no_write_lock(self):
        with hold("a", ttl=LONG_TTL_SECONDS), self.session().transaction():
            self.assertRaises(Taken, run_empty_block, hold("a", ttl=0.2, db=self.db))

    @slow
    def test_known_loss_takes_precedence_over_the_exception_that_it_causes(self):
        with self.assertRaises(OSError), hold("a", ttl=0.3) as held:
            cancel("a")
            self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
            raise OSError("stopped early")
        self.assertEqual(self.kinds()[-1], "rejected")

    def test_events_keep_the_initial_epoch_after_a_pause(self):
        for name, once in ("recurring", False), ("once", True):
            with hold(name, once=once, ttl=LONG_TTL_SECONDS):
                self.expire_leases()
            self.assertEqual(self.attempts(name), [(1, "started"), (1, "succeeded")])

    def test_cancellation(self):
        with self.assertRaises(Cancelled), hold("a"):
            cancel("a")
        cancel("a")  # changes nothing
        self.assertEqual(self.attempts(), [(1, "started"), (1, "cancelled"), (1, "rejected")])
        self.assertIn("cancelled", self.last_detail())

    def test_asynchronous_hold(self):
        async def run():
            async with coroutines.hold("a"):
                pass

        asyncio.run(run())
        self.assertEqual(self.kinds(), ["started", "succeeded"])

    def test_claim_and_its_event_are_atomic(self):
        with self.after_recording("started", before_commit=LeasesError("no commit")):
            self.assertRaises(LeasesError, run_empty_block, hold("a"))
        self.assertEqual(history(), [])
        self.assertEqual(run_empty_block(hold("a")).epoch, 1)

    def test_release_and_its_event_are_atomic(self):
        with self.after_recording("succeeded", before_commit=LeasesError("no commit")):
            run_empty_block(hold("a", ttl=LONG_TTL_SECONDS))
        self.assertEqual(self.kinds(), ["started"])
        self.assertRaises(Taken, run_empty_block, hold("a"))

    @slow
    def test_completion_whose_reply_was_lost_is_the_only_ending(self):
        with self.losing_reply("succeeded"):
            run_empty_block(hold("retried", once=True))
        manager = hold("interrupted", once=True)
        manager.sleep = mock.Mock(side_effect=KeyboardInterrupt)
        with self.after_recording("succeeded", after_commit=OutcomeUnknown("lost")):
            with self.assertRaises(KeyboardInterrupt), manager:
                pass
        with self.after_recording("succeeded", after_commit=LeasesError("after the commit")):
            self.assertRaises(LeasesError, run_empty_block, hold("failed", once=True))
        self.assertEqual(self.kinds(), ["started", "succeeded"] * 3)

    def test_exception_after_an_explicit_finish_is_still_a_success(self):
        manager = hold("a", output=self.file)
        with self.assertRaises(ValueError), manager as held:
            write_output(held, "new")
            manager.finish()
            raise ValueError
        self.assertEqual(self.kinds(), ["started", "succeeded"])

    def test_epoch_cannot_overflow(self):
        with self.tables() as (table, _):
            table.advance("a", 2**63 - 1)
        self.assertRaisesRegex(OverflowError, "cannot claim", run_empty_block, hold("a"))


@unittest.skipUnless(os.name == "posix", "`edit` requires POSIX")
class EditHistoryTest(HistoryTestCase):
    def test_edits_are_found_by_any_path_of_the_file(self):
        with edit(self.file) as held:
            write_output(held, "new")
        run_empty_block(editing := edit(self.file))
        with self.assertRaises(Changed), editing as held:
            write_output(held, "mine")
            self.file.write_text("theirs")
        events = history(os.path.relpath(self.file))
        self.assertEqual({event.name for event in events}, {held.name})
        endings = events[1::2]
        self.assertEqual([event.event for event in endings], ["succeeded", "succeeded", "rejected"])
        self.assertEqual(["published" in event.detail for event in endings], [True, False, False])

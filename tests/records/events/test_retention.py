"""Pruning the history. `tests.integration.postgres.test_history` repeats the tests."""

import math
from datetime import timedelta
from unittest import mock

from leasekit import LeasesError, add, forget, history, hold, retention
from leasekit.backends.urls import locate
from leasekit.records.events.recorder import PRUNING_INTERVAL
from tests.records.events.support import HistoryTestCase
from tests.support.holds import run_empty_block
from tests.support.queues import succeed
from tests.support.slow import slow

DAY_SECONDS = 86400


class RetentionTest(HistoryTestCase):
    def names(self):
        return [event.name for event in history()]

    def test_events_are_kept_for_30_days_by_default(self):
        run_empty_block(hold("old"))
        self.clock.sleep(29.9 * DAY_SECONDS)
        run_empty_block(hold("recent"))
        self.assertIn("old", self.names())
        self.clock.sleep(0.2 * DAY_SECONDS)
        run_empty_block(hold("new"))
        self.assertEqual(self.names(), ["recent", "recent", "new", "new"])

    def test_limits_are_stored_and_set_separately(self):
        self.assertEqual(retention(max_events=7), (30 * DAY_SECONDS, 7))
        self.assertEqual(retention(max_age=timedelta(hours=1)), (3600, 7))
        self.assertEqual(retention(), (3600, 7))
        self.assertEqual(retention(max_events=8), retention())
        self.assertEqual(retention(), (3600, 8))
        self.assertEqual(retention(max_age=1e300), (math.inf, 8))

    def test_no_age_limit(self):
        retention(max_age=math.inf, max_events=2**63 - 1)
        self.clock.sleep(10_000 * DAY_SECONDS)
        self.record("new")
        self.assertEqual(self.kinds(), ["retention_changed", "started"])

    def test_lowering_a_limit_prunes_at_once(self):
        self.record(*map(str, range(3500)))
        retention(max_events=3)
        self.assertEqual(self.names(), ["3498", "3499", ""])

    @slow
    def test_long_running_worker_keeps_the_history_bounded(self):
        retention(max_events=10)
        add(*map(str, range(800)))
        self.work(succeed, concurrency=8)
        self.assertLess(len(history()), 10 + PRUNING_INTERVAL)
        self.assertGreaterEqual(len(history()), 10)

    def test_forgetting_many_names_keeps_the_history_bounded(self):
        retention(max_events=10)
        add(*map(str, range(50)))
        self.work(succeed, concurrency=8)
        forget(before=0)
        self.assertEqual(self.kinds(), ["forgotten"] * 10)

    def test_forget_succeeds_if_only_its_pruning_fails(self):
        run_empty_block(hold("a", once=True))
        with mock.patch("leasekit.queue.forgetting.prune_expired", side_effect=LeasesError):
            self.assertEqual(forget("a"), 1)

    def test_event_from_a_wrong_clock_does_not_stop_pruning(self):
        self.record("future", *["old"] * 1500)
        self.execute("UPDATE leases_event SET recorded_at = 0 WHERE name = 'old'")
        self.execute("UPDATE leases_event SET recorded_at = 2 * {now} WHERE name = 'future'")
        retention(max_age=3600)
        self.assertEqual(self.names(), ["future", ""])

    def test_numbers_are_not_reused_after_all_events_have_expired(self):
        self.record("a", "b")
        self.clock.sleep(31 * DAY_SECONDS)
        forget(before=0)  # prunes without recording
        self.record("c")
        self.assertEqual([event.number for event in history()], [3])

    def test_pruning_changes_no_other_table(self):
        add("job", "other", payload=1)
        self.work(lambda held: held.effect("mail", self.send))
        self.leave_intent(name="unknown")
        tables = "lease", "sink", "leases_queue", "leases_effect", "leases_installation"
        queries = [(f"SELECT * FROM {table}", {}) for table in tables]
        before = locate().read(*queries).results
        self.clock.sleep(31 * DAY_SECONDS)
        retention(max_events=1)
        self.assertEqual(self.kinds(), ["retention_changed"])
        self.assertEqual(locate().read(*queries).results, before)

    def test_invalid_limits_change_nothing(self):
        for error, limits in (
            (ValueError, {"max_events": 0}),
            (ValueError, {"max_events": 2**63}),
            (TypeError, {"max_events": 1.5}),
            (ValueError, {"max_age": 0}),
            (ValueError, {"max_age": math.nan}),
            (TypeError, {"max_age": "30d", "max_events": 5}),
        ):
            self.assertRaises(error, retention, **limits)
        self.assertFalse(locate().exists())

"""The replay rule for the steps of `record_once`."""

import time
from contextlib import suppress

from leasekit import GiveUp, NotPerformed, add, forget, status
from leasekit.cli.display.repairs import list_repairs
from tests.sql.support import SqlTestCase


class RecordOnceRuleTest(SqlTestCase):
    def attempt(self, *path, wait=0):
        """Each item is a step of `record_once`, or a function of the Held."""
        with self.hold(once=True) as held:
            held.require_replay(wait=wait)
            for each in path:
                self.app.write_once(held, each) if isinstance(each, str) else each(held)

    def fail_after(self, *path):
        self.assertRaises(ZeroDivisionError, self.attempt, *path, lambda held: 1 / 0)

    def assert_stops(self, *path, **options):
        before = self.items()
        self.assertRaisesRegex(GiveUp, "replay required", self.attempt, *path, **options)
        self.assertEqual(self.items(), before)

    def effect(self, step, *inside):
        return lambda held: held.effect(
            step, lambda key: [self.app.write_once(held, each) for each in inside]
        )

    def test_new_step_is_refused_at_once_even_if_that_is_caught(self):
        def catch(held):
            with suppress(GiveUp):
                self.app.write_once(held, "b")

        self.fail_after("a")
        started = time.monotonic()
        self.assert_stops(catch, "a", wait=120)
        self.assertLess(time.monotonic() - started, 120)
        self.attempt(lambda held: held.allow_skipping(), "b")
        self.assertEqual(self.items(), ["a", "b"])

    def test_status_says_how_to_allow_skipping_before_it_offers_a_retry(self):
        def handler(held):
            self.app.write_once(held, f"item {held.attempt}")
            raise ConnectionError

        add("loop")
        self.assertEqual(self.work(handler), ["loop"])
        (job,) = status("loop").jobs
        advice, retry = list_repairs(job, job.details)
        self.assertIn("allow_skipping()", advice.heading)
        self.assertEqual(retry.remedies[0].action, "retry")

    def test_retry_succeeds_only_after_reaching_the_steps_in_any_order(self):
        self.fail_after("a", "b")
        self.assert_stops("b")
        self.attempt("b", "a", "c")
        self.assertEqual(self.items(), ["a", "b", "c"])

    def test_effect_neither_stands_for_a_step_of_its_name_nor_is_replaced_by_one(self):
        self.fail_after(self.effect("a"), "a")
        self.assert_stops(self.effect("a"), "b")
        self.assert_stops("a", "b")

    def test_effect_after_a_fence_does_not_replace_a_step(self):
        self.fail_after("a")
        self.assert_stops(
            lambda held: self.app.call("seal", held), lambda held: held.effect("b", self.fail)
        )

    def test_replayed_effect_stands_for_the_steps_inside_it(self):
        self.fail_after("a", self.effect("outer", "b"))
        self.attempt("a", self.effect("outer", "b"), "c")
        self.assertEqual(self.items(), ["a", "b", "c"])

    def test_effect_that_check_has_confirmed_stands_for_the_steps_inside_it(self):
        def outer(held):
            held.effect("outer", lambda key: self.app.write_once(held, "a") / 0, check=str)

        self.assertRaises(ZeroDivisionError, self.attempt, outer)
        self.fail_after(outer, "b")
        self.attempt(outer, "b", "c")
        self.assertEqual(self.items(), ["a", "b", "c"])

    def test_effect_that_was_refused_after_its_own_step_runs_again(self):
        def outer(held):
            def function(key):
                self.app.write_once(held, "a")
                if held.epoch == 1:
                    raise NotPerformed

            self.app.call("seal", held)
            held.effect("outer", function)

        self.assertRaises(NotPerformed, self.attempt, outer)
        self.attempt(outer, "b")
        self.assertEqual(self.items(), ["a", "b"])

    def test_steps_of_a_forgotten_name_are_not_required(self):
        self.attempt("a")
        forget("job")
        self.attempt("b")
        self.assertEqual(self.items(), ["a", "b"])

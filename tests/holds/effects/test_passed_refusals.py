"""A retry replays a `NotPerformed` that an attempt had passed before it crashed or was stopped."""

import asyncio
import inspect
import sys
import unittest
from contextlib import nullcontext, suppress
from types import SimpleNamespace
from unittest import mock

from leasekit import GiveUp, NotPerformed, Retry, add, resolve, retry
from leasekit.agents import current, tool
from leasekit.holds.effects import replay_rule
from leasekit.holds.effects.required_acts import RequiredActs
from tests.holds.effects.support import RuleTestCase, allow_skipping, catching, crash


def stop():
    raise KeyboardInterrupt


def postpone():
    raise Retry(after=0)


class Declined(NotPerformed):
    pass


class PassedRefusalTest(RuleTestCase):
    def setUp(self):
        super().setUp()
        self.caught = []

    def refused(self, step, error=None):
        """Return a call that is refused with `error` or else acts, and whose caller continues."""

        def perform(key):
            if error:
                raise error
            self.calls.append(step)

        def call():
            try:
                current().effect(step, perform)
            except NotPerformed as refusal:
                self.caught.append(refusal)

        return call

    def passing(self, end):
        return "a", self.refused("b", NotPerformed("no such mailbox")), "c", end

    def stop_after(self, *path):
        self.assertRaises(KeyboardInterrupt, self.attempt, *path, stop)

    def test_retry_after_a_stop_gets_the_same_refusal_and_finishes(self):
        self.stop_after(*self.passing("d"))
        self.stop_after("a", self.refused("b"))
        self.assertEqual(self.list_skipped(), [])
        self.attempt("a", self.refused("b"), "c", "d", "e")
        self.assert_done("a", "c", "d", "e")
        self.assertEqual(list(map(str, self.caught)), ["no such mailbox"] * 3)
        self.assertRegex(self.caught[-1].__notes__[0], "'b' was not called again.*allow_skipping")

    def test_successor_of_a_stalled_worker_finishes(self):
        def finish(held):
            self.follow(["a", self.refused("b"), "c", "d"])

        add("job")
        self.work(lambda held: self.follow(self.passing(lambda: self.work_as_rival(finish))))
        self.assert_done("a", "c", "d")

    def test_refund_or_voucher_acts_once(self):
        def compensate():
            self.refused("refund", errors.pop() if errors else None)()
            if self.caught:
                self.caught.clear()
                self.act("voucher")

        errors = [NotPerformed()]
        self.stop_after(compensate)
        self.attempt(compensate)
        self.assert_done("voucher")

    def test_handler_that_raises_its_failures_can_still_make_those_calls(self):
        self.assertRaises(InterruptedError, self.attempt, *self.passing(crash))
        self.assert_stops("a", self.refused("b"), "c")
        retry("job")
        self.attempt(allow_skipping, "a", self.refused("b"), "c")
        self.assert_done("a", "c", "b")

    def test_refusal_is_not_replayed_after_retry(self):
        self.assertRaises(Retry, self.attempt, *self.passing(postpone))
        self.assert_stops("a", self.refused("b"), "c")

    def test_failure_after_a_replay_ends_the_replays(self):
        self.stop_after(*self.passing("d"))
        self.fail_after("a", self.refused("b"), "c", "d")
        self.assert_stops("a", self.refused("b"), "c", "d")

    def test_departure_after_a_replay_can_be_repaired(self):
        self.stop_after(*self.passing("d"))
        self.assert_stops("a", self.refused("b"), "other")
        retry("job")
        self.attempt("a", self.refused("b"), "c", "d")
        self.assert_done("a", "c", "d")

    def test_call_is_made_if_skipping_is_allowed(self):
        self.stop_after(*self.passing("d"))
        self.attempt(allow_skipping, "a", self.refused("b"), "c", "d")
        self.assert_done("a", "c", "d", "b")

    def test_call_is_made_if_an_operator_allows_it(self):
        self.stop_after(*self.passing("d"))
        resolve("job", "b", attempt=1, again=True)
        self.attempt("a", self.refused("b"), "c", "d")
        self.assert_done("a", "c", "d", "b")

    def test_call_is_made_if_no_act_has_followed_it(self):
        self.stop_after("a", self.refused("b", NotPerformed()))
        self.attempt("a", self.refused("b"))
        self.assert_done("a", "b")

    def test_call_is_made_if_a_parallel_branch_reaches_the_later_act(self):
        async def send(key):
            self.calls.append("b")

        async def handler(held):
            held.require_replay(wait=60)
            await asyncio.gather(held.effect("b", send), self.act_async("c"))

        self.stop_after(self.refused("b", NotPerformed()), "c")
        self.run_job(handler)
        self.assert_done("c", "b")

    def test_only_the_first_refusal_waits(self):
        self.stop_after(self.refused("a", NotPerformed()), self.refused("b", NotPerformed()), "c")
        with mock.patch.object(replay_rule.StepCall, "sleep") as sleep:
            self.attempt(
                self.refused("a"),
                lambda: current().require_replay(wait=3),
                mock.patch.object(replay_rule, "POLL_SECONDS", 0)(self.refused("b")),
                "c",
            )
        sleep.assert_not_called()
        self.assert_done("c")

    def test_retry_that_has_skipped_an_act_before_the_refusal_is_stopped(self):
        self.stop_after(*self.passing("d"))
        self.assert_stops(self.refused("b"), "a", "c", "d")

    def test_refusal_cannot_stand_for_the_acts_inside_it(self):
        def act_and_refuse(key):
            self.act("inner")
            raise NotPerformed

        outer = catching(lambda: current().effect("outer", act_and_refuse))
        self.stop_after(outer, "c")
        self.assert_stops(outer, "c", reason="'outer' was not called")

    def test_subclass_is_not_replayed(self):
        self.stop_after(self.refused("b", Declined()), "c")
        self.assert_stops(self.refused("b"), "c")

    def test_refusal_of_a_tool_is_not_replayed_without_a_recorded_request(self):
        @tool(once_per=[])
        def refund():
            raise NotPerformed

        self.stop_after(catching(refund), "voucher")
        self.assert_stops(catching(refund), "voucher")

    def test_hold_replays_it_only_after_a_request_to_stop(self):
        def exit_as_signal_handler():
            (lambda signum, frame: sys.exit())(0, inspect.currentframe())

        def fail_in_caught_tool():
            @tool(once_per=[], repeat=True)
            def wait():
                raise Retry

            catching(wait)()

        for end, is_replayed in (
            (stop, True),
            (exit_as_signal_handler, True),
            (lambda: current().lost.set() or crash(), True),
            (crash, False),
            (fail_in_caught_tool, False),
            (lambda: sys.exit(1), False),
        ):
            name = f"hold/{len(self.calls)}"
            with self.subTest(name):
                with suppress(BaseException), self.hold(name):
                    self.follow(self.passing(end))
                outcome = nullcontext() if is_replayed else self.assertRaises(GiveUp)
                with outcome, self.hold(name):
                    self.follow(["a", self.refused("b"), "c"])
                self.assertNotIn("b", self.calls)


class OrderTest(unittest.TestCase):
    def setUp(self):
        self.steps = [str(number) for number in range(100)]
        self.ordered = []  # the steps whose order was looked up
        self.acts = RequiredActs({step: self.stored(step) for step in self.steps})

    def stored(self, step):
        def order():
            self.ordered.append(step)
            return 1, int(step)

        return SimpleNamespace(order=order, may_have_hidden_acts=bool)

    def test_refusals_do_not_each_scan_the_missing_acts(self):
        refusals, acts = self.steps[::2], self.steps[1::2]
        self.acts.require(acts)
        for refusal, act in zip(refusals, acts, strict=True):
            self.assertTrue(self.acts.precedes_missing(refusal))
            self.acts.reach([act])
        self.assertLess(len(self.ordered), 2 * len(self.steps))

    def test_act_that_is_required_later_counts(self):
        self.acts.require(["3"])
        self.assertTrue(self.acts.precedes_missing("2"))
        self.acts.require(["1"])
        self.assertFalse(self.acts.precedes_missing("2"))

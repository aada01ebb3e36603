"""`check_replay`, and the warning of `explore` for a retry that records other steps."""

import asyncio
import math
import multiprocessing
import unittest
from contextlib import suppress
from functools import partial
from unittest import mock

from leasekit import NotPerformed, Retry
from leasekit.testing import Violation, check_replay, explore
from tests.support.slow import slow
from tests.testing.support import ExploreTestCase


def pay(held):
    return held.effect("pay", str)


def refuse(key):
    raise NotPerformed


def try_to_pay(held):
    with suppress(NotPerformed):
        held.effect("pay", refuse)


def postpone(held):
    raise Retry


class CheckReplayTest(unittest.TestCase):
    def test_handler_runs_twice_and_acts_once(self):
        seen = []

        async def handler(held):
            seen.append((held.name, held.payload, held.attempt))
            held.effect("pay", lambda key: seen.append("paid"))

        check_replay(handler, name="order", payload=7)
        self.assertEqual(seen, [("order", 7, 1), "paid", ("order", 7, 2)])

    def test_interruption_leaves_no_parallel_call_unknown(self):
        sent = []

        async def send(item, key):
            await asyncio.sleep(0.01)
            sent.append(item)

        async def handler(held):
            await asyncio.gather(*(held.effect(each, partial(send, each)) for each in "abc"))
            seen.append(held.attempt)

        seen = []
        check_replay(handler)
        self.assertEqual((sorted(sent), seen), (list("abc"), [1, 2]))

    def test_new_step_is_a_violation(self):
        with self.assertRaisesRegex(Violation, "'ask 2'"):
            check_replay(lambda held: held.effect(f"ask {held.attempt}", str, repeat=True))

    def test_refused_step_is_new_only_if_the_retry_performs_it(self):
        check_replay(try_to_pay)
        self.assertRaisesRegex(Violation, "'pay'", check_replay, try_to_pay, then=pay)

    def test_failure_of_the_retry_is_a_violation(self):
        with self.assertRaises(Violation) as caught:
            check_replay(pay, then=postpone)
        self.assertIsInstance(caught.exception.__cause__, Retry)

    def test_failure_of_the_first_attempt_propagates(self):
        async def send(key):
            pass

        def forget_to_await(held):
            self.addCleanup(held.effect("mail", send).close)

        self.assertRaises(Retry, check_replay, postpone)
        self.assertRaisesRegex(TypeError, "never awaited", check_replay, forget_to_await)

    def test_invalid_then_is_refused_before_the_handler_runs(self):
        self.assertRaisesRegex(TypeError, "then", check_replay, postpone, then="pay")

    @slow
    def test_endless_wait_of_the_rule_is_shortened(self):
        def handler(held):
            held.require_replay(wait=math.inf)
            held.effect(f"pay {held.attempt}", str)

        self.assertRaisesRegex(Violation, "'pay 2'.*'pay 1'", check_replay, handler)


class SkippingTest(ExploreTestCase):
    """Only a retry shows that these handlers need the opt-out."""

    def setUp(self):
        super().setUp()
        self.finished = multiprocessing.RawArray("b", 2)  # which the forked workers share

    def send(self, held, item):
        held.effect(f"mail/{item}", str)
        self.finished[item] = True

    def clear(self):
        self.finished[:] = False, False

    def skip_finished(self, held):
        for item in 0, 1:
            if not self.finished[item]:
                self.send(held, item)

    def reorder(self, held):
        for item in (0, 1) if held.epoch == 1 else (1, 0):
            self.send(held, item)

    def branch_after_retry(self, held):
        self.send(held, int(held.epoch > 1))
        if held.epoch == 1:
            raise Retry

    def assert_needs_opt_out(self, test, handler):
        def opted_out(held):
            held.allow_skipping()
            handler(held)

        with self.subTest(handler.__name__):
            self.clear()
            self.assertRaisesRegex(Violation, "allow_skipping", test, handler)
            self.clear()
            test(opted_out)

    def test_check_replay_names_the_opt_out(self):
        for handler in self.skip_finished, self.reorder, self.branch_after_retry:
            with mock.patch("leasekit.testing.replay.MAX_WAIT_SECONDS", 0):
                self.assert_needs_opt_out(check_replay, handler)

    def test_explore_names_the_opt_out(self):
        test = partial(explore, setup=self.clear, observe=lambda: self.finished[:], timeout=10)
        self.assert_needs_opt_out(test, self.skip_finished)

    def test_check_replay_accepts_an_early_return_only_once_all_is_done(self):
        def return_after(item, held):
            if not self.finished[item]:
                self.send(held, 0), self.send(held, 1)

        check_replay(partial(return_after, 1))
        self.clear()
        self.assertRaisesRegex(Violation, "return early", check_replay, partial(return_after, 0))


class StepCountTest(ExploreTestCase):
    def test_explore_warns_of_a_step_that_differs_after_a_fault(self):
        def handler(held):
            held.effect(f"ask {held.epoch}", str, repeat=True)
            held.output.write_text("report")

        with self.assertWarnsRegex(UserWarning, "number of steps"):
            explore(handler, output="{name}.txt")

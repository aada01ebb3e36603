"""`check_replay`, and the warning of `explore` for a retry that records other steps."""

import math
import unittest
from contextlib import suppress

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


class StepCountTest(ExploreTestCase):
    def test_explore_warns_of_a_step_that_differs_after_a_fault(self):
        def handler(held):
            held.effect(f"ask {held.epoch}", str, repeat=True)
            held.output.write_text("report")

        with self.assertWarnsRegex(UserWarning, "number of steps"):
            explore(handler, output="{name}.txt")

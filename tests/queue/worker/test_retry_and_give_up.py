"""`Retry` and `GiveUp`: a handler decides what becomes of its job."""

import asyncio
import math
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta

from leasekit import (
    GiveUp,
    JobFailed,
    JobNotFound,
    Retry,
    add,
    cancel,
    check_health,
    coroutines,
    history,
    result,
    status,
    wake,
)
from tests.holds.effects.support import EffectTestCase
from tests.support.holds import write_output
from tests.support.slow import slow


class DecisionTestCase(EffectTestCase):
    def setUp(self):
        super().setUp()
        add("job")

    def events(self):
        return [(each.event, each.detail) for each in history("job") if each.event != "started"]


class RetryTest(DecisionTestCase):
    def test_job_runs_again_after_the_delay_without_using_an_attempt(self):
        def handler(held):
            runs.append((held.attempt, self.clock.time_ns() / 1e9))
            self.assertEqual(check_health(), [])
            write_output(held, str(len(runs)))
            if len(runs) < 5:
                raise Retry(after=timedelta(seconds=2), reason="rate limit")

        runs = []
        with self.assertNoLogs("leasekit", "WARNING"):
            self.assertEqual(self.work(handler, attempts=1, output=self.folder / "{name}"), [])
        attempts, times = zip(*runs, strict=True)
        self.assertEqual(attempts, (1,) * 5)
        self.assertGreaterEqual(times[-1] - times[0], 8)
        self.assertEqual((self.folder / "job").read_text(), "5")
        self.assertEqual(
            self.events()[:4], [("requeued", "the handler asked to wait 2s: rate limit")] * 4
        )

    def test_job_without_a_delay_lets_the_others_run_first(self):
        def handler(held):
            names.append(held.name)
            if names == ["job"]:
                raise Retry(after=0)

        names = []
        add("other")
        self.work(handler)
        self.assertEqual(names, ["job", "other", "job"])

    def test_invalid_delay_is_refused(self):
        for after in -1, math.nan, math.inf, 1e12:
            self.assertRaises(ValueError, Retry, after=after)
        self.assertRaises(TypeError, Retry, "rate limit")

    def test_cancelled_job_stays_cancelled(self):
        def handler(held):
            cancel("job")
            raise Retry

        self.work(handler)
        self.assertEqual(self.jobs("state"), [("cancelled",)])

    def test_open_intent_makes_it_a_failure_that_still_waits(self):
        def handler(held):
            times.append(self.clock.time_ns() / 1e9)
            self.assertLess(len(times), 3)
            with suppress(Exception):
                held.effect("mail", self.send_and_time_out)
            if len(times) < 3:
                raise Retry(after=3)

        times = []
        self.assertEqual(self.work(handler), ["job"])
        self.assertEqual((self.jobs("state, attempts"), len(self.calls)), ([("unknown", 2)], 1))
        self.assertGreaterEqual(times[1] - times[0], 3)

    def test_call_that_was_not_performed_is_made_after_the_delay(self):
        def handler(held):
            try:
                return held.effect("mail", functions.pop())
            except Exception as error:
                raise Retry(after=2) from error

        functions = [self.send, self.refuse]
        self.work(handler, attempts=1)
        self.assertEqual(result("job"), "receipt 1")


class WakeTest(DecisionTestCase):
    def test_waiting_job_becomes_due_and_keeps_its_attempts(self):
        self.execute(f"UPDATE leases_queue SET attempts = 2, due = {2**50}")
        self.assertTrue(wake("job"))
        self.assert_job("free again", 2)

    @slow
    def test_job_that_is_cancelled_while_it_is_woken_stays_cancelled(self):
        with ThreadPoolExecutor(2) as pool:
            for name in "abcde":
                add(name, delay=600)
                list(pool.map(lambda change, name=name: change(name), (wake, cancel)))
                self.assertFalse(wake(name))
                self.assert_job("cancelled", 0, name)

    def test_finished_job_is_unchanged(self):
        add("done", payload=1)
        self.work(lambda held: 1 / held.payload, attempts=1)
        self.assertEqual((wake("job"), wake("done")), (False, False))
        self.assert_job("given up", 1)
        self.assertRaises(JobNotFound, wake, "missing")


class GiveUpTest(DecisionTestCase):
    def test_job_ends_after_one_attempt_with_the_handlers_reason(self):
        async def handler(held):
            raise GiveUp("bad address")

        self.assertEqual(asyncio.run(coroutines.work(handler)), ["job"])
        self.assertEqual(self.jobs("state, attempts"), [("given up", 1)])
        self.assertEqual(self.events(), [("failed", "bad address"), ("given_up", "bad address")])
        self.assertRaisesRegex(JobFailed, "bad address", result, "job")

    def test_open_intent_makes_the_job_unknown(self):
        def handler(held):
            with suppress(TimeoutError):
                held.effect("mail", self.send_and_time_out)
            raise GiveUp("no reply")

        self.assertEqual(self.work(handler), ["job"])
        self.assertEqual([(job.state, job.attempts) for job in status().jobs], [("unknown", 1)])

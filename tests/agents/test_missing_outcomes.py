"""Work does not succeed without the outcome of a tool that has `key` and `repeat`."""

import asyncio
import os
from contextlib import suppress

from leasekit import EffectUnknown, NotPerformed, Retry, add, coroutines, result
from leasekit.agents import tool
from tests.holds.effects.support import EffectTestCase
from tests.support.slow import slow


class ApprovalRequired(Exception):
    """A framework's name for a call that it repeats later."""


class MissingOutcomeTest(EffectTestCase):
    def setUp(self):
        super().setUp()
        self.errors = [TimeoutError("no reply")]

        @tool(once_per=[], key="key", repeat=True)
        def charge(key):
            self.calls.append(key)
            if self.errors:
                raise self.errors.pop(0)
            return "charged"

        self.charge = charge

    def apologize(self, key=None):
        try:
            return self.charge()
        except Exception:
            return "Sorry"

    def run_once(self, handler):
        add("job")
        self.work(handler, attempts=1)
        return self.job()

    def test_next_attempt_learns_the_outcome_with_the_same_key(self):
        add("job")
        self.work(self.apologize)
        self.assertEqual((result("job"), len(self.calls), len({*self.calls})), ("charged", 2, 1))

    def test_reason_names_the_step_and_its_error(self):
        job = self.run_once(self.apologize)
        self.assertEqual(job.state, "given up")
        self.assertRegex(job.reason, r"'charge\(\)' may have taken effect.*TimeoutError: no reply")

    def test_further_call_lets_the_attempt_succeed_if_it_returns_or_is_refused(self):
        for name, errors in ("returns", []), ("is refused", [NotPerformed()]):
            self.errors = [TimeoutError(), *errors]
            with self.subTest(name), self.hold(name) as held:
                held.effect("outer", lambda key: [self.apologize(), self.apologize()], repeat=True)

    def test_refusal_and_suspension_let_the_work_finish(self):
        for error in NotPerformed(), ApprovalRequired():
            self.errors = [error]
            with self.hold(repr(error)):
                self.assertEqual(self.apologize(), "Sorry")

    def test_error_of_a_repeatable_call_without_key_lets_the_work_finish(self):
        @tool(once_per=[], repeat=True)
        def search():
            raise TimeoutError

        with self.hold() as held:
            self.assertRaises(TimeoutError, search)
            with self.assertRaises(TimeoutError):
                held.effect("look up", self.send_and_time_out, repeat=True)

    def test_handler_can_postpone_its_job_without_using_an_attempt(self):
        def handler(held):
            if self.apologize() == "Sorry":
                raise Retry(after=0)

        self.assertEqual(self.run_once(handler).state, "done")

    def test_repeatable_caller_does_not_record_its_apology(self):
        add("job")
        self.work(lambda held: held.effect("outer", self.apologize, repeat=True))
        self.assertEqual(result("job"), "charged")

    def test_step_is_owed_if_a_retry_replays_its_caller(self):
        with self.assertRaises(EffectUnknown), self.hold() as held:
            held.effect("outer", self.apologize)
        with self.assertRaisesRegex(EffectUnknown, "charge"), self.hold() as held:
            held.effect("outer", self.apologize)
        with self.hold() as held:
            held.effect("outer", self.apologize)
            self.charge()

    def test_step_is_not_owed_once_it_is_refused(self):
        self.errors.append(NotPerformed())
        with self.hold() as held:
            held.effect("outer", lambda key: [self.apologize(), self.apologize()])

    def run_abandoned(self, wait):
        """Let a framework's timeout cancel the caller of a tool that never returns."""

        @tool(once_per=[], key="key", repeat=True)
        async def charge(key):
            has_started.set()
            await wait()

        async def handler(held):
            caller = asyncio.create_task(charge())
            await has_started.wait()
            caller.cancel()
            await asyncio.wait([caller])

        has_started = asyncio.Event()
        add("job")
        asyncio.run(coroutines.work(handler, attempts=1, ttl=0.1, db=os.environ["LEASES_DB"]))
        self.assertEqual(self.job().state, "given up")
        self.assertIn("charge()", self.job().reason)

    @slow
    def test_call_that_is_cancelled_because_it_is_overdue_fails_the_attempt(self):
        self.run_abandoned(asyncio.Event().wait)

    @slow
    def test_overdue_call_that_outlasts_its_cancellation_fails_the_attempt(self):
        async def wait():
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(60)
            await asyncio.sleep(0.6)

        self.run_abandoned(wait)

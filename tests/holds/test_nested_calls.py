"""What a nested call raises or decides, where `test_call_trees` cannot show it."""

import asyncio
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from unittest import mock

from leasekit import EffectUnknown, Retry, add, coroutines
from leasekit.agents import tool
from leasekit.testing import run_job
from tests.holds.effects.support import EffectTestCase
from tests.support.holds import TIMEOUT_SECONDS


def on_thread(function, *args):
    """Call a function without the caller's context, and return its finished future."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function, *args)


def new_inner(held, error):
    @held.tool(once_per=["to"], refusals=[type(error)])
    def inner(to, body="bad"):
        if body == "bad":
            raise error

    return inner


def call_outer(held, function, **options):
    @held.tool(once_per=[], refusals=[LookupError], **options)
    def outer():
        return function()

    return outer()


class NestedCallTest(EffectTestCase):
    def assert_outer(self, state):
        states = {step.step: step.state for step in self.job().details.steps}
        self.assertEqual(states["outer()"], state)

    def test_refusal_from_another_thread_does_not_clear_the_outer_intent(self):
        with self.assertRaises(LookupError), self.hold() as held:
            call_outer(held, lambda: on_thread(new_inner(held, LookupError()), "ada").result())
        self.assert_outer("open")

    def test_refusal_from_an_earlier_future_does_not_clear_the_outer_intent(self):
        with self.assertRaises(LookupError), self.hold() as held:
            call_outer(held, on_thread(new_inner(held, LookupError()), "ada").result)
        self.assert_outer("open")

    def test_replayed_refusal_does_not_clear_the_outer_intent(self):
        with self.failing_hold() as held:
            self.assertRaises(LookupError, new_inner(held, LookupError()), "ada")
            new_inner(held, LookupError())("ada", "good")
        with self.assertRaises(LookupError), self.hold() as held:
            held.allow_skipping()
            call_outer(held, lambda: new_inner(held, LookupError())("ada"))
        self.assert_outer("open")

    def test_outer_tool_can_refuse_with_a_new_exception(self):
        def translate():
            try:
                new_inner(held, LookupError())("ada")
            except LookupError as error:
                raise LookupError("no such customer") from error

        with self.hold() as held:
            self.assertRaises(LookupError, call_outer, held, translate)
        self.assert_outer("cleared")

    def test_one_exception_object_can_refuse_repeatedly(self):
        error = LookupError()  # as the `side_effect` of a mock
        with self.hold("earlier") as held:
            for to in "ada", "bob":
                self.assertRaises(LookupError, new_inner(held, error), to)

        def refuse():
            raise error

        with self.hold() as held:
            self.assertRaises(LookupError, call_outer, held, refuse)
        self.assert_outer("cleared")

    def test_parallel_calls_of_a_tool_can_share_the_exception_of_a_failed_task(self):
        async def log_in():
            await asyncio.sleep(0.05)
            raise LookupError

        async def send_both(held):
            login = asyncio.create_task(log_in())

            @held.tool(once_per=["to"], refusals=[LookupError])
            async def send(to):
                await login

            await asyncio.gather(send("ada"), send("bob"), return_exceptions=True)

        with self.hold() as held:
            asyncio.run(send_both(held))
        self.assertEqual({step.state for step in self.job().details.steps}, {"cleared"})

    def test_refusal_of_a_nested_call_of_the_same_tool_is_not_its_own(self):
        with self.assertRaises(LookupError), self.hold() as held:

            @held.tool(once_per=["depth"], refusals=[LookupError])
            def descend(depth):
                if depth:
                    raise LookupError
                on_thread(descend, 1).result()

            descend(0)
        self.assertEqual([each.step for each in self.job().effects], ["descend(depth=0)"])

    def test_operator_sees_the_value_that_a_caught_decision_has_kept_from_being_recorded(self):
        def apologize():
            with suppress(Retry):
                new_inner(held, Retry())("ada")
            return "charge 17"

        with self.assertRaises(Retry), self.hold() as held:
            call_outer(held, apologize)
        self.assertIn("charge 17", self.job().details.steps[-1].error)

    def test_call_that_has_caught_a_decision_makes_no_further_call(self):
        def apologize():
            with suppress(Retry):
                new_inner(held, Retry())("ada")
            return held.effect("model", self.send, repeat=True)

        with self.assertRaises(Retry), self.hold() as held:
            call_outer(held, apologize, repeat=True)
        self.assertEqual(self.calls, [])

    def test_decision_on_a_thread_with_the_context_lets_other_calls_finish(self):
        async def agent(held):
            has_started, has_decided = asyncio.Event(), asyncio.Event()

            @held.tool(once_per=[])
            async def send():
                has_started.set()
                await has_decided.wait()
                return held.effect("mail", self.send)

            sending = asyncio.create_task(send())
            await has_started.wait()
            with suppress(Retry):
                await asyncio.to_thread(new_inner(held, Retry()), "ada")
            has_decided.set()
            await sending

        async def hold_block():
            async with coroutines.hold("hold", once=True) as held:
                await agent(held)

        db = os.environ["LEASES_DB"]
        for run in (
            lambda: run_job(agent, name="asyncio", db=db),
            lambda: run_job(lambda held: asyncio.run(agent(held)), name="thread", db=db),
            lambda: asyncio.run(hold_block()),
        ):
            self.assertRaises(Retry, Context().run, run)
        self.assertEqual(len(self.calls), 3)

    def test_decision_on_a_thread_without_context_stops_the_call_that_may_enclose_it(self):
        def apologize():
            on_thread(new_inner(held, Retry()), "ada")
            return held.effect("model", self.send, repeat=True)

        with self.assertRaises(Retry), self.hold() as held:
            call_outer(held, apologize)
        self.assertEqual(self.calls, [])

    def test_repeatable_call_that_may_enclose_such_a_decision_is_not_recorded(self):
        def apologize():
            on_thread(new_inner(held, Retry()), "ada")
            return "Sorry"

        add("job")
        with self.assertRaises(Retry), self.hold() as held:
            call_outer(held, apologize, repeat=True)
        self.assert_outer("open")

    def test_decision_in_a_thread_pool_lets_its_other_calls_finish(self):
        has_started, has_decided = threading.Event(), threading.Event()

        def send():
            has_started.set()
            has_decided.wait(TIMEOUT_SECONDS)
            return held.effect("mail", self.send)

        add("job")
        with self.assertRaises(Retry), self.hold() as held, ThreadPoolExecutor(2) as pool:
            pool.submit(call_outer, held, send)
            has_started.wait(TIMEOUT_SECONDS)
            pool.submit(new_inner(held, Retry()), "ada").exception()
            has_decided.set()
        self.assert_outer("done")

    def test_call_that_began_before_another_function_is_not_nested_in_that(self):
        has_started, may_decide = threading.Event(), threading.Event()

        def postpone():
            has_started.set()
            may_decide.wait(TIMEOUT_SECONDS)
            raise Retry

        def send():
            may_decide.set()
            postponed.exception()
            return held.effect("mail", self.send)

        with self.assertRaises(Retry), self.hold() as held, ThreadPoolExecutor(1) as pool:
            postponed = pool.submit(held.tool(once_per=[])(postpone))
            has_started.wait(TIMEOUT_SECONDS)
            call_outer(held, send)
        self.assert_outer("done")


class HiddenCallerTest(EffectTestCase):
    """A call without `repeat` catches the failure of one on a thread without the context."""

    def list_steps(self):
        return {step.step: step.state for step in self.job().details.steps}

    def postpone_inside(self, held, submit=on_thread):
        return call_outer(held, lambda: repr(submit(new_inner(held, Retry()), "ada").exception()))

    def assert_retry_cannot_skip(self):
        with self.assertRaisesRegex(EffectUnknown, "inner"), self.hold() as held:
            self.postpone_inside(held)

    def test_retry_that_replays_the_caller_does_not_succeed(self):
        with self.assertRaises(Retry), self.hold() as held:
            self.postpone_inside(held)
        self.assert_retry_cannot_skip()

    def test_caller_can_be_in_the_same_pool(self):
        with self.assertRaises(Retry), self.hold() as held, ThreadPoolExecutor(2) as pool:
            pool.submit(self.postpone_inside, held, pool.submit).result()
        self.assert_retry_cannot_skip()

    def test_step_is_owed_before_a_crash_can_follow_the_result(self):
        with self.assertRaises(Retry), self.hold() as held:
            self.postpone_inside(held)
            steps = self.list_steps()
        self.assertEqual(steps, {"outer()": "done", 'inner(to="ada")': "open"})

    def test_retry_succeeds_if_the_call_was_only_parallel(self):
        with self.assertRaises(Retry), self.hold() as held:
            self.postpone_inside(held)
        with self.hold() as held:
            self.postpone_inside(held)
            on_thread(new_inner(held, Retry()), "ada", "good").result()

    def test_effect_that_could_not_start_is_owed_unless_its_own_pool_has_the_caller(self):
        def stop_and_send():
            held._gate.calls.decide(Retry())
            on_thread(held.effect, "nested", self.send)
            pool.submit(held.effect, "queued", self.send).exception()

        with self.assertRaises(Retry), self.hold() as held, ThreadPoolExecutor(2) as pool:
            pool.submit(call_outer, held, stop_and_send).result()
        self.assertEqual(self.list_steps(), {"outer()": "done", "nested": "open"})

    def test_mistake_keeps_the_caller_from_being_recorded(self):
        @tool(once_per=[])
        def shared():
            pass

        def reuse():
            for _ in range(2):
                held.effect("mail", self.send)

        for name, mistake, kind in (
            ("context", shared, RuntimeError),
            ("reuse", reuse, ValueError),
            ("argument", lambda: new_inner(held, Retry())(object()), TypeError),
        ):
            with self.subTest(name), mock.patch("leasekit.holds.held.get_logger"):
                with self.assertRaises(kind), self.hold(name) as held:
                    call_outer(held, lambda mistake=mistake: repr(on_thread(mistake)))
                self.assertEqual([each.step for each in self.job(name).effects], ["outer()"])

    def test_reuse_lets_the_running_call_of_its_step_finish(self):
        add("job")
        with self.assertRaises(ValueError), self.hold() as held:
            held.effect("mail", lambda key: repr(on_thread(held.effect, "mail", self.send)))
        self.assertEqual(self.list_steps(), {"mail": "done"})

"""What a nested call raises or decides, where `test_call_trees` cannot show it."""

import asyncio
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context

from leasekit import Retry, add, coroutines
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

        with self.assert_warns_once("copy_context"), self.assertRaises(Retry), self.hold() as held:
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

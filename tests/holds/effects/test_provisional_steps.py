"""A call that outlasts its recorded caller stays owed if its attempt can store nothing more."""

import asyncio
import subprocess
import sys
import threading
import unittest
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from unittest import mock

from leasekit import NotPerformed, Retry, add, cancel, coroutines, history, resolve, retry
from leasekit.records.steps import model, store, transitions
from leasekit.records.steps.compare_and_swap import expect_step
from leasekit.records.steps.stored_format import Act
from tests.holds.effects.support import EffectTestCase
from tests.support.holds import ROOT, TIMEOUT_SECONDS
from tests.support.slow import slow

CRASH = """
import asyncio, os
from leasekit import coroutines
from leasekit.records.steps import store

def begin_and_crash(session, call, rule=None, begin=store.begin):
    effect = begin(session, call, rule)
    if call.step == "send()" and "at its intent" in call.caller.name:
        os._exit(3)
    return effect

store.begin = begin_and_crash

async def handler(held):
    @held.tool(once_per=[], repeat="repeat" in held.name)
    async def send():
        has_started.set()
        await is_recorded.wait()
        os._exit(3)

    async def send_later():
        await is_recorded.wait()
        await send()

    async def start(key):
        tasks.append(asyncio.create_task(send() if "early" in held.name else send_later()))
        if "early" in held.name:
            await has_started.wait()

    has_started, is_recorded, tasks = asyncio.Event(), asyncio.Event(), []
    await held.effect("outer", start)
    is_recorded.set()
    await asyncio.gather(*tasks)

asyncio.run(coroutines.work(handler))
"""


@slow
class ProvisionalStepTest(EffectTestCase):
    def assert_owed(self, name="job"):
        job = self.job(name)
        self.assertEqual((job.state, [each.step for each in job.effects]), ("unknown", ["send()"]))

    def list_step_events(self):
        return [each.event for each in history("job") if "'send()'" in each.detail]

    def test_call_is_owed_after_a_crash_even_if_it_may_be_called_again(self):
        for name in "early", "late", "early repeat", "late repeat", "late, at its intent":
            with self.subTest(name):
                add(name)
                crash = subprocess.run(
                    [sys.executable, "-c", CRASH], cwd=ROOT, timeout=TIMEOUT_SECONDS
                )
                self.assertEqual(crash.returncode, 3)
                self.expire_leases()
                self.work(lambda held: None)
                self.assert_owed(name)
                resolve(name, "send()", attempt=1, again=True)
                self.work(lambda held: None)
                self.assert_owed(name)

    def run_in_background(
        self, send, then=lambda future: None, *, while_running=lambda: None, **options
    ):
        """In the first attempt, record an effect during a call. Call `then` once that has ended."""
        has_started, may_end = threading.Event(), threading.Event()

        def handler(held):
            def wait_and_send():
                has_started.set()
                may_end.wait(TIMEOUT_SECONDS)
                return send("key")

            def start(key):
                wait_and_send.__name__ = "send"
                tool = held.tool(once_per=[], **options)(wait_and_send)
                futures.append(pool.submit(copy_context().run, tool))
                has_started.wait(TIMEOUT_SECONDS)

            futures = []
            held.effect("outer", start)
            for future in futures:
                while_running()
                may_end.set()
                future.exception()
                then(future)

        add("job")
        with ThreadPoolExecutor(1) as pool:
            self.work(handler)

    def take_over(self, *_):
        self.work_as_rival(lambda held: None)

    def test_refused_call_is_owed_after_a_takeover(self):
        self.run_in_background(self.refuse, self.take_over)
        self.assert_owed()

    def test_failed_call_is_owed_after_cancel(self):
        self.run_in_background(self.send_and_time_out, lambda _: cancel("job"), repeat=True)
        retry("job")
        self.work(lambda held: None)
        self.assert_owed()

    def test_call_that_fails_the_work_is_owed_throughout_the_ending(self):
        def waive_and_stall(session, call):
            waive(session, call)
            self.take_over()

        waive = store.waive
        with mock.patch.object(store, "waive", waive_and_stall):
            self.run_in_background(self.refuse, Future.result)
        self.assert_owed()

    def test_stale_worker_owes_a_call_that_an_outage_has_kept_from_being_provisional(self):
        def cancel_and_fail(future):
            cancel("job")
            future.result()

        with mock.patch.object(store, "owe_provisionally", return_value=False):
            self.run_in_background(self.send_and_time_out, cancel_and_fail, repeat=True)
        retry("job")
        self.work(lambda held: None)
        self.assert_owed()

    def test_result_of_a_stalled_worker_settles_its_step(self):
        self.run_in_background(self.send, while_running=self.take_over, repeat=True)
        self.assertEqual((self.job().state, self.calls), ("done", ["key"]))

    def test_step_whose_result_is_missing_can_still_be_repeated(self):
        def handler(held):
            held.effect("outer", lambda key: contexts.append(copy_context()))
            contexts[0].run(held.effect, "late", lambda key: object(), repeat=True)

        contexts = []
        add("job")
        self.work(handler)
        resolve("job", "late", attempt=1, again=True)
        self.assertEqual(self.job().state, "waiting")

    def test_call_whose_caller_is_recorded_just_before_its_intent_is_owed(self):
        def begin_late(session, call, rule=None):
            if call.step == "send()":
                has_started.set()
                is_recorded.wait(TIMEOUT_SECONDS)
            return begin(session, call, rule)

        def handler(held):
            def start(key):
                futures.append(
                    pool.submit(copy_context().run, held.effect, "send()", stall, repeat=True)
                )
                has_started.wait(TIMEOUT_SECONDS)

            held.effect("outer", start)
            is_recorded.set()
            futures[0].result()

        def stall(key):
            is_called.set()
            may_end.wait(TIMEOUT_SECONDS)

        begin, futures = store.begin, []
        has_started, is_recorded, is_called, may_end = (threading.Event() for _ in range(4))
        add("job")
        with mock.patch.object(store, "begin", begin_late), ThreadPoolExecutor(2) as pool:
            pool.submit(self.work, handler, concurrency=1)
            is_called.wait(TIMEOUT_SECONDS)
            self.take_over()
            state = self.job().state
            may_end.set()
        self.assertEqual(state, "unknown")

    def test_refusal_that_the_work_handles_has_the_usual_history(self):
        self.run_in_background(self.refuse)
        self.assert_job("done", 1)
        self.assertEqual(self.list_step_events(), ["effect_started", "effect_cleared"])

    def test_history_shows_when_a_step_remains_owed(self):
        def postpone(key):
            raise Retry(after=0)

        self.run_in_background(postpone, refusals=[Retry])
        self.assert_owed()
        self.assertEqual(
            self.list_step_events()[:3], ["effect_started", "effect_cleared", "effect_unknown"]
        )

    def test_failed_effect_is_not_skipped_after_resolve_although_the_work_has_ignored_it(self):
        async def handler(held):
            async def send(key):
                await is_recorded.wait()
                raise OSError

            async def start(key):
                tasks.append(asyncio.create_task(held.effect("send()", send)))

            is_recorded, tasks = asyncio.Event(), []
            await held.effect("outer", start)
            is_recorded.set()
            await asyncio.gather(*tasks, return_exceptions=True)

        add("job")
        asyncio.run(coroutines.work(handler))
        resolve("job", "send()", attempt=1, again=True)
        self.work(lambda held: None)
        self.assert_owed()

    def cancel_and_stall(self, new_call):
        """Cancel a call after its caller is recorded, let it end, and lose the lease."""

        async def handler(held):
            async def wait(key=None):
                has_started.set()
                await may_end.wait()

            async def start(key):
                tasks.append(asyncio.create_task(new_call(held, wait)))
                await has_started.wait()

            has_started, may_end, tasks = asyncio.Event(), asyncio.Event(), []
            others = asyncio.all_tasks()
            await held.effect("outer", start)
            tasks[0].cancel()
            await asyncio.wait(tasks)
            await held.effect("next", partial(asyncio.sleep, 0))
            may_end.set()
            await asyncio.wait({*tasks, *asyncio.all_tasks() - others})
            await asyncio.to_thread(self.take_over)

        add("job")
        asyncio.run(coroutines.work(handler))

    def test_cancelled_call_does_not_stop_a_successor(self):
        self.cancel_and_stall(lambda held, wait: held.effect("send()", wait, repeat=True))
        self.assert_job("done", 2)

    def cancel_refusing_tool(self, refusal):
        def call(held, wait):
            @held.tool(once_per=[], refusals=[Retry])
            async def send():
                await wait()
                raise refusal

            return send()

        self.cancel_and_stall(call)

    def test_cancelled_tool_that_refuses_does_not_stop_a_successor(self):
        self.cancel_refusing_tool(NotPerformed())
        self.assert_job("done", 2)

    def test_cancelled_tool_that_decides_is_owed_after_a_takeover(self):
        self.cancel_refusing_tool(Retry(after=0))
        self.assert_owed()

    def test_call_that_outlasts_a_check_is_owed_after_a_takeover(self):
        def handler(held):
            def send(key):
                has_started.set()
                may_end.wait(TIMEOUT_SECONDS)
                raise OSError

            def check(key):
                pool.submit(copy_context().run, held.effect, "send()", send, repeat=True)
                return has_started.wait(TIMEOUT_SECONDS)

            held.effect("outer", self.send_and_time_out, check=check)
            self.take_over()
            states.append(self.job().state)
            may_end.set()

        has_started, may_end, states = threading.Event(), threading.Event(), []
        add("job")
        with ThreadPoolExecutor(1) as pool:
            self.work(handler)
        self.assertEqual(states, ["unknown"])


class TransitionTest(unittest.TestCase):
    """The states that only a race between two calls or two workers reaches."""

    def setUp(self):
        caller = model.Caller("job", "worker", epoch=1, is_job=True)
        self.call = model.Call(caller, "step", "key", "first", may_repeat=True)
        self.other_call = self.call._replace(id="second")
        self.running = transitions.begin(expect_step(caller, None), 0, call=self.call)
        self.provisional = transitions.owe_provisionally(self.running, 0, call=self.call)

    def assert_unchanged(self, transition, stored, call):
        self.assertEqual(transition(stored, 0, call=call), stored)

    def test_call_changes_only_its_own_intent(self):
        self.assert_unchanged(transitions.owe_provisionally, self.running, self.other_call)
        self.assert_unchanged(transitions.waive, self.provisional, self.other_call)

    def test_stale_worker_can_owe_only_its_own_intent(self):
        stale = self.running._replace(sink=self.running.sink._replace(fence=2))
        self.assert_unchanged(transitions.owe, stale, self.other_call)
        self.assertFalse(transitions.owe(stale, 0, call=self.call).effect.may_repeat)

    def test_settled_caller_owes_no_step_that_is_repeatable_refused_or_accepted(self):
        repeatable = self.running.effect.with_act(Act(["outer"], None, ()))
        refused = repeatable._replace(state="cleared", may_repeat=False)
        accepted = refused.as_owed(is_provisional=False)._replace(was_resolved=True)
        for effect in repeatable, refused, accepted:
            stored = self.running._replace(effect=effect)
            self.assertEqual(transitions.owe_inner(stored, 0, outer="outer"), stored)

    def test_finished_job_owes_nothing(self):
        done = self.running._replace(job=self.running.job._replace(state="done"))
        self.assert_unchanged(transitions.owe_provisionally, done, self.call)

    def test_step_that_another_call_needs_does_not_become_provisional(self):
        owed = transitions.owe(self.running, 0, call=self.other_call)
        self.assert_unchanged(transitions.owe_provisionally, owed, self.call)

    def test_waiving_reopens_a_job_whose_worker_was_presumed_dead(self):
        unknown = self.provisional._replace(job=self.provisional.job._replace(state="unknown"))
        self.assertEqual(transitions.waive(unknown, 0, call=self.call).job.state, "open")
        unrepeatable = self.call._replace(may_repeat=False)
        self.assertEqual(transitions.waive(unknown, 0, call=unrepeatable).job.state, "unknown")

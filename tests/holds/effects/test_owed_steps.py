"""Work cannot finish without a call that a recorded caller has left without an outcome."""

import asyncio
import io
import os
import re
import shlex
import signal
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, redirect_stdout, suppress
from contextvars import copy_context
from functools import partial
from unittest import mock

from leasekit import (
    EffectUnknown,
    GiveUp,
    LeaseLost,
    NotPerformed,
    Retry,
    ServerBusy,
    add,
    coroutines,
    history,
    resolve,
    result,
    retry,
)
from leasekit.__main__ import main
from leasekit.holds.effects import protocol
from leasekit.records.steps import store
from tests.holds.effects.support import EffectTestCase
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.slow import slow


@slow
class OwedStepTest(EffectTestCase):
    def setUp(self):
        super().setUp()
        add("job")

    def work_async(self, handler, **options):
        return asyncio.run(coroutines.work(handler, **options))

    def assert_owed(self, *steps, name="job"):
        job = self.job(name)
        self.assertEqual((job.state, [each.step for each in job.effects]), ("unknown", [*steps]))

    def new_pay(self, held, **options):
        @held.tool(once_per=["order"], **options)
        async def pay(order):
            self.calls.append(order)

        return pay

    def forget_to_await(self, held, *orders):
        def start(key):
            for order in orders:
                self.addCleanup(self.new_pay(held)(order).close)

        held.effect("outer", start)

    def test_call_that_is_never_awaited_is_owed(self):
        def start_effect(held):
            held.effect("outer", lambda _: self.addCleanup(held.effect("in", asyncio.sleep).close))

        self.work(lambda held: self.forget_to_await(held, 1))
        add("effect")
        self.work(start_effect)
        for name, step in ("job", "pay(order=1)"), ("effect", "in"):
            self.assertRaisesRegex(ValueError, "cannot retry", retry, name)
            self.assert_owed(step, name=name)
        self.assertEqual([each.event for each in history("job")].count("effect_started"), 1)

    def test_result_from_check_or_an_operator_leaves_an_inner_step_owed(self):
        def handler(held):
            def order(key):
                held.effect("mail", self.send_and_time_out)

            held.effect("order", order, check=str if held.name == "check" else None)

        done, again = {"step": "order", "done": True}, {"step": "mail", "again": True}
        for name, decisions in ("job", [done, again]), ("swap", [again, done]), ("check", [again]):
            with self.subTest(name):
                add(name)
                self.work(handler)
                for decision in decisions:
                    resolve(name, attempt=1, **decision)
                self.work(handler)
                self.assert_owed("mail", name=name)
                resolve(name, "mail", attempt=1, accept=True)
                self.work(handler)
                self.assertEqual(self.job(name).state, "done")

    def test_next_run_of_a_hold_does_not_complete(self):
        with self.assertRaises(SystemExit), self.hold("hold") as held:
            self.forget_to_await(held, 1)
            raise SystemExit
        with self.assertRaises(EffectUnknown), self.hold("hold") as held:
            self.forget_to_await(held, 1)

    def test_call_that_returns_after_its_limit_is_not_recorded_without_its_tool(self):
        def start(key):
            self.addCleanup(self.new_pay(held)(1).close)
            held.lost.wait(TIMEOUT_SECONDS)

        with self.assertRaisesRegex(TypeError, "awaited"), self.hold("hold", limit=0.5) as held:
            held.effect("outer", start)
        self.assertEqual([each.step for each in self.job("hold").effects], ["outer"])

    def test_step_is_owed_although_its_handler_is_stuck_past_its_limit(self):
        def handler(held):
            self.forget_to_await(held, 1)
            if held.epoch == 1:
                may_end.wait(TIMEOUT_SECONDS)

        may_end = threading.Event()
        self.addCleanup(may_end.set)
        self.work(handler, limit=0.5, concurrency=2)
        self.assert_owed("pay(order=1)")

    def test_only_a_call_or_a_result_settles_a_step(self):
        def never_confirm(key):
            raise AssertionError("check was called, although the tool never was")

        async def pay_both(held):
            held.effect("outer", str)
            return [await self.new_pay(held, check=never_confirm)(order) for order in (1, 2)]

        self.work(lambda held: self.forget_to_await(held, 1, 2))
        for _ in range(2):
            resolve("job", "pay(order=1)", attempt=1, again=True)
            self.assert_job("waiting", 0)
            self.work(lambda held: None)
            self.assert_owed("pay(order=1)", "pay(order=2)")
        resolve("job", "pay(order=2)", attempt=1, done="by hand")
        self.work_async(pay_both)
        self.assertEqual((result("job"), self.calls), ([None, "by hand"], [1]))

    def test_status_offers_to_let_the_work_finish_without_the_call(self):
        self.work(lambda held: self.forget_to_await(held, 1))
        with redirect_stdout(io.StringIO()) as output:
            main(["status", "job"])
        (command,) = re.findall("leases (resolve .* --accept)", output.getvalue())
        self.assertEqual(main(shlex.split(command)), 0)
        self.work(lambda held: self.forget_to_await(held, 1))
        self.assertEqual((self.job().state, self.calls), ("done", []))

    def test_stale_attempt_owes_nothing(self):
        def give_up(held):
            raise GiveUp("rival")

        def handler(held):
            self.forget_to_await(held, 1)
            self.work_as_rival(give_up)

        self.work(handler)
        self.assertEqual([each.step for each in self.job().details.steps], ["outer"])

    # ---- A call in the background, for which the handler waits

    def gather(self, name, call, **options):
        """Run a job that awaits `call(held)` in a task which a recorded effect has started."""

        async def handler(held):
            async def start(key):
                tasks.append(asyncio.create_task(call(held)))

            tasks = []
            await held.effect("outer", start)
            await asyncio.gather(*tasks)

        add(name)
        self.work_async(handler, **options)

    def new_call(self, error, *, may_fail=False, **options):
        async def send():
            if error:
                raise error
            await asyncio.sleep(TIMEOUT_SECONDS)

        async def call(held):
            with suppress(Exception if may_fail else ()):
                await held.tool(once_per=[], **options)(send)()

        return call

    def test_call_whose_exception_fails_the_work_is_owed(self):
        self.gather("job", self.new_call(NotPerformed()))
        self.gather("repeat", self.new_call(OSError(), repeat=True))
        for name in "job", "repeat":
            self.assert_owed("send()", name=name)

    def test_call_that_fails_before_its_caller_is_recorded_is_owed_too(self):
        async def handler(held):
            async def start(key):
                tasks.append(asyncio.create_task(self.new_call(NotPerformed())(held)))
                await asyncio.wait(tasks)

            tasks = []
            await held.effect("outer", start)
            await asyncio.gather(*tasks)

        self.work_async(handler)
        self.assert_owed("send()")

    def test_call_whose_exception_is_handled_is_not_owed(self):
        async def fail_otherwise(held):
            await self.new_call(NotPerformed(), may_fail=True)(held)
            raise OSError

        async def time_out(held):
            await self.new_call(NotPerformed(), may_fail=True)(held)
            await asyncio.sleep(TIMEOUT_SECONDS)

        self.gather("job", fail_otherwise)
        self.gather("slow", time_out, limit=0.5)
        for name in "job", "slow":
            self.assert_job("done", 2, name)

    def test_repeatable_call_that_the_limit_cancels_is_owed(self):
        self.gather("job", self.new_call(None, repeat=True), limit=0.5)
        self.assert_owed("send()")

    def test_repeatable_tool_that_an_outage_stops_is_owed(self):
        async def call(held):
            @held.tool(once_per=[], repeat=True)
            async def delegate():
                with mock.patch.object(store, "begin", side_effect=ServerBusy("down")):
                    await self.new_pay(held)(1)

            with suppress(ServerBusy):
                await delegate()

        with mock.patch.object(protocol, "MAX_OUTAGE_SECONDS", 0):
            self.gather("job", call, ttl=1)
        self.assert_owed("delegate()")

    def test_invalid_call_is_owed(self):
        async def call(held):
            await self.new_pay(held)(number=1)

        async def delegate(held):
            with suppress(TypeError):
                await held.tool(once_per=[], ignore=["held"], repeat=True)(call)(held)

        self.gather("job", call)
        self.gather("nested", delegate)
        for name in "job", "nested":
            self.assert_owed("pay(?)", name=name)

    def test_call_that_succeeds_logs_a_warning(self):
        with self.assert_warns_once("pay has finished after"):
            self.gather("job", lambda held: self.new_pay(held)(1))
        self.assert_job("done", 1)

    def test_call_that_starts_after_its_attempt_is_owed_unless_its_job_is_done(self):
        def leave_call(held):
            held.effect("outer", lambda key: late.append(partial(copy_context().run, held.effect)))
            if held.name == "job":
                raise GiveUp("failed")

        def handler(held):
            if held.name != "last":
                leave_call(held)
                return
            for call in late:
                self.assertRaises(LeaseLost, call, "mail", self.send)

        late = []
        add("done")
        add("last")
        self.work(handler)
        self.assertEqual([each.step for each in self.job("done").details.steps], ["outer"])
        retry("job")
        self.work(lambda held: None)
        self.assert_owed("mail")

    # ---- A call that has started

    async def leave_running(self, held, error, *, is_cancelled=True, **options):
        """Record an effect while a tool that it has started is running."""
        has_started, may_end = asyncio.Event(), asyncio.Event()

        @held.tool(once_per=[], **options)
        async def refund():
            has_started.set()
            await may_end.wait()
            if error:
                raise error
            await asyncio.sleep(TIMEOUT_SECONDS)

        async def start(key):
            tasks.append(asyncio.create_task(refund()))
            tasks[0].add_done_callback(lambda task: task.cancelled() or task.exception())
            await has_started.wait()
            if is_cancelled:
                tasks[0].cancel()
                await asyncio.wait(tasks)

        tasks = []
        await held.effect("outer", start)
        may_end.set()

    def test_tool_that_decides_is_owed(self):
        for error, options in (
            (Retry(after=0), {"refusals": [Retry]}),
            (Retry(after=0), {"repeat": True}),
            (GiveUp("no"), {"refusals": [GiveUp]}),
            (OSError(), {}),
        ):

            async def handler(held, error=error, options=options):
                await self.leave_running(held, error, **options)

            add(name := repr((error, options)))
            self.work_async(handler)
            self.assert_owed("refund()", name=name)
            resolve(name, "refund()", attempt=self.job(name).effects[0].attempt, again=True)
            self.work_async(handler)
            self.assert_owed("refund()", name=name)

    def test_tool_that_refuses_or_may_fail_is_not_owed(self):
        async def handler(held):
            await self.leave_running(held, NotPerformed(), is_cancelled=False)

        async def fail(held):
            await self.leave_running(held, OSError(), is_cancelled=False, repeat=True)

        self.work_async(handler)
        add("fails")
        self.work_async(fail)
        for name in "job", "fails":
            self.assert_job("done", 2, name)

    def test_overdue_repeatable_tool_is_owed_unless_its_caller_was_cancelled(self):
        async def handler(held):
            await self.leave_running(held, None, is_cancelled=held.name != "job", repeat=True)

        add("cancelled")
        self.work_async(handler, ttl=1)
        self.assert_owed("refund()")
        self.assertEqual(self.job("cancelled").state, "done")

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_tool_that_decides_during_a_shutdown_is_owed(self):
        async def handler(held):
            await self.leave_running(held, Retry(after=0), refusals=[Retry])
            if held.epoch == 1:
                signal.raise_signal(signal.SIGTERM)
                await asyncio.sleep(TIMEOUT_SECONDS)

        self.work_async(handler, forever=True, ttl=600)
        self.work_async(handler)
        self.assert_owed("refund()")

    # ---- A call that cannot start

    def call_after_a_decision(self, call, *, is_repeated=False):
        """Await `call(held)` in a task that a recorded effect has started, once it cannot start."""

        async def handler(held):
            @held.tool(once_per=[], refusals=[Retry])
            def postpone():
                if held.epoch == 1:
                    raise Retry(after=0)

            async def call_later():
                await may_call.wait()
                await call(held)

            async def start(key):
                tasks.append(asyncio.create_task(call_later()))
                await self.new_pay(held)("made")

            may_call, tasks = asyncio.Event(), []
            await held.effect("outer", start)
            with suppress(Retry):
                postpone()
            may_call.set()
            await asyncio.gather(*tasks or ([call_later()] if is_repeated else []))

        self.work_async(handler, attempts=1)  # so the postponement must not count

    def test_call_that_cannot_start_is_owed_unless_its_step_is_done(self):
        self.call_after_a_decision(lambda held: self.new_pay(held)("made"))
        self.assert_job("done", 1)
        for step, call in (
            ('pay(order="new")', lambda held: self.new_pay(held)("new")),
            ("effect", lambda held: held.effect("effect", asyncio.sleep)),
        ):
            add(step)
            self.call_after_a_decision(call)
            self.assert_owed(step, name=step)

    def test_job_is_done_if_a_later_attempt_makes_the_call(self):
        self.call_after_a_decision(lambda held: self.new_pay(held)("new"), is_repeated=True)
        self.assertEqual((self.job().state, self.calls), ("done", ["made", "new"]))

    def test_tool_that_the_end_of_an_event_loop_cancels_is_owed(self):
        async def agent(held):
            async def start(key):
                tasks.append(asyncio.create_task(pay_later(held)))

            await held.effect("outer", start)
            may_call.set()
            await asyncio.sleep(0)

        async def pay_later(held):
            await may_call.wait()
            await self.new_pay(held)(1)

        may_call, tasks = asyncio.Event(), []
        self.work(lambda held: asyncio.run(agent(held)))
        self.assert_owed("pay(order=1)")

    def test_tool_whose_event_loop_stops_before_its_task_runs_is_owed(self):
        async def agent(held):
            async def start(key):
                contexts.append(copy_context())

            await held.effect("outer", start)
            tasks.append(contexts[0].run(asyncio.create_task, self.new_pay(held)(1)))

        def handler(held):
            if held.name == "job":
                loop.run_until_complete(agent(held))
                return
            self.assert_owed("pay(order=1)")
            loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))

        contexts, tasks = [], []
        add("next")
        with closing(asyncio.new_event_loop()) as loop:
            self.work(handler, attempts=1)
        self.assert_job("done", 1, "next")

    def test_effect_that_its_recorded_caller_has_cancelled_is_not_owed(self):
        async def wait(key):
            await asyncio.sleep(TIMEOUT_SECONDS)

        async def handler(held):
            async def try_briefly(key):
                with suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(held.effect("slow", wait, repeat=True), 0.1)

            await held.effect("outer", try_briefly)

        self.work_async(handler)
        self.assert_job("done", 1)

    def test_effect_that_is_cancelled_and_ends_after_its_handler_is_not_owed(self):
        async def lose_race(key):
            has_started.set()
            try:
                await asyncio.sleep(TIMEOUT_SECONDS)
            finally:
                await asyncio.sleep(0.3)

        async def handler(held):
            async def race(key):
                task = asyncio.create_task(held.effect("slow", lose_race, repeat=True))
                await has_started.wait()
                task.cancel()

            await held.effect("outer", race)

        has_started = asyncio.Event()
        self.work_async(handler)
        self.assertEqual(self.job().state, "done")

    def test_repeatable_call_that_is_left_on_a_thread_is_not_owed(self):
        def search(key):
            has_started.set()
            may_end.wait(TIMEOUT_SECONDS)

        def handler(held):
            def time_out(key):
                pool.submit(copy_context().run, held.effect, "search", search, repeat=True)
                has_started.wait(TIMEOUT_SECONDS)

            held.effect("outer", time_out)

        has_started, may_end = threading.Event(), threading.Event()
        with ThreadPoolExecutor(1) as pool:
            self.work(handler, ttl=1)
            may_end.set()
        self.assertEqual(self.job().state, "done")

    # ---- Calls that the user's code has gone on without

    def test_abandoned_calls_are_not_owed_after_the_limit(self):
        async def hang(key):
            has_started.set()
            await asyncio.sleep(TIMEOUT_SECONDS)

        async def handler(held):
            @held.tool(once_per=[], repeat=True)
            async def delegate():
                await held.effect("model", hang, repeat=True)

            async def go_on(key):
                task = asyncio.create_task(delegate())
                await has_started.wait()
                task.cancel()

            await held.effect("outer", go_on)
            await asyncio.sleep(TIMEOUT_SECONDS if held.epoch == 1 else 0)

        has_started = asyncio.Event()
        self.work_async(handler, limit=0.5)
        self.assert_job("done", 2)

    def test_calls_that_a_caller_goes_on_without_after_the_limit_are_not_owed(self):
        async def try_both(key):
            with suppress(asyncio.TimeoutError):
                slow_call = held.effect("slow", hang, repeat=True)
                task = asyncio.create_task(slow_call)
                await asyncio.to_thread(held.lost.wait, TIMEOUT_SECONDS)
                await asyncio.wait_for(task, 0.01)
            self.assertRaises(TimeoutError, held.effect, "late", self.send)

        async def hang(key):
            await asyncio.sleep(TIMEOUT_SECONDS)

        with self.assertRaises(TimeoutError), self.hold("hold", limit=0.5) as held:
            asyncio.run(held.effect("outer", try_both))
        with self.hold("hold"):  # which an owed step would keep from completing
            pass

    def test_abandoned_thread_is_not_owed_if_its_nested_call_cannot_start(self):
        def handler(held):
            @held.tool(once_per=[], repeat=True)
            def delegate():
                has_started.set()
                may_call.wait(TIMEOUT_SECONDS)
                held.effect("model", self.send, repeat=True)

            def time_out(key):
                futures.append(pool.submit(copy_context().run, delegate))
                has_started.wait(TIMEOUT_SECONDS)

            if held.name == "job":
                held.effect("outer", time_out)
                return
            may_call.set()
            self.assertRaises(LeaseLost, futures[0].result)

        has_started, may_call, futures = threading.Event(), threading.Event(), []
        add("next")
        with ThreadPoolExecutor(1) as pool:
            self.work(handler, ttl=1)
        self.assertEqual(self.job().state, "done")

    def test_decision_below_an_effect_that_was_cancelled_is_owed(self):
        async def handler(held):
            @held.tool(once_per=[], refusals=[Retry])
            async def refund():
                has_started.set()
                await may_end.wait()
                raise Retry(after=0)

            async def delegate(key):
                await refund()

            async def go_on(key):
                task = asyncio.create_task(held.effect("delegate", delegate, repeat=True))
                await has_started.wait()
                task.cancel()

            await held.effect("outer", go_on)
            may_end.set()

        has_started, may_end = asyncio.Event(), asyncio.Event()
        self.work_async(handler)
        self.assert_owed("refund()")

    def test_tool_whose_caller_is_cancelled_after_its_decision_is_owed(self):
        async def handler(held):
            @held.tool(once_per=[], refusals=[Retry])
            async def refund():
                tasks[0].cancel()  # which takes effect while the intent is being cleared
                raise Retry(after=0)

            async def start(key):
                tasks.append(asyncio.create_task(refund()))

            tasks = []
            await held.effect("outer", start)
            await asyncio.gather(*tasks, return_exceptions=True)

        self.work_async(handler)
        self.assert_owed("refund()")

"""Once its outcome is fixed, work starts no call, and waits for those that are running."""

import asyncio
import os
import signal
import sqlite3
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing, suppress
from contextvars import Context
from unittest import mock

from leasekit import GiveUp, LeaseLost, NotPerformed, Retry, ServerBusy, add, coroutines, sql
from leasekit.holds.held import gate_of
from leasekit.records.steps import store
from tests.holds.effects.support import EffectTestCase
from tests.project.documentation import requires_leasekit_sql
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.slow import slow

CALL_SECONDS = 0.4
HANG_SECONDS = TIMEOUT_SECONDS  # a call that gets this far is recorded, which fails the test


@slow
class CallsInFlightTest(EffectTestCase):
    def setUp(self):
        super().setUp()
        add("job")

    def assert_ended(self, state, *steps, name="job"):
        job = self.job(name)
        self.assertEqual([job.state, *(each.state for each in job.details.steps)], [state, *steps])

    async def start_tool(self, held, seconds=CALL_SECONDS, error=None, **options):
        """Return the task that awaits a tool, once its function has started."""
        has_started = asyncio.Event()

        @held.tool(once_per=[], **options)
        async def send():
            has_started.set()
            await asyncio.sleep(seconds)
            if error:
                raise error

        task = asyncio.create_task(send())
        await has_started.wait()
        return task

    def work_async(self, handler, **options):
        return asyncio.run(coroutines.work(handler, **{"attempts": 1, **options}))

    def fail_beside(self, function, **options):
        """Fail the job while a thread is in an effect, which then calls `function(held)`."""

        def handler(held):
            has_started = threading.Event()

            def send(key):
                has_started.set()
                time.sleep(CALL_SECONDS)
                function(held)

            pool.submit(held.effect, "mail", send)
            has_started.wait(TIMEOUT_SECONDS)
            raise OSError

        with ThreadPoolExecutor(1) as pool:
            self.work(handler, attempts=1, **options)
            self.assert_ended("given up", "done")

    def test_failure_waits_for_a_thread_and_starts_no_other_call(self):
        def call_from_outside(held):
            self.assertRaises(LeaseLost, Context().run, held.effect, "b", self.send)

        self.fail_beside(call_from_outside)

    @requires_leasekit_sql
    def test_call_can_still_fence_its_transaction(self):
        def write(held):
            with closing(sqlite3.connect(":memory:")) as connection:
                sql.create_tables(connection)
                sql.seal(connection, held)

        self.fail_beside(write, concurrency=2)

    def test_intent_that_commits_after_a_decision_is_withdrawn(self):
        def begin_and_decide(session, call, rule=None, begin=store.begin):
            intent = begin(session, call, rule)
            if call.step == "mail":
                self.assertRaises(Retry, postpone)
            return intent

        with self.assertRaises(Retry), self.hold() as held:

            @held.tool(once_per=[], refusals=[Retry])
            def postpone():
                raise Retry

            with mock.patch.object(store, "begin", begin_and_decide):
                held.effect("mail", self.send)
        self.assert_ended("waiting", "cleared", "cleared")

    def test_tool_whose_caller_is_cancelled_is_recorded_and_can_still_decide(self):
        async def handler(held):
            error = GiveUp() if held.name == "refused" else None
            task = await self.start_tool(held, error=error, refusals=[GiveUp])
            task.cancel()
            await asyncio.wait([task])

        add("refused")
        self.work_async(handler)
        self.assert_ended("done", "done")
        self.assert_ended("given up", "cleared", name="refused")

    def test_nested_call_of_a_tool_whose_caller_is_cancelled_does_not_fail_the_work(self):
        async def handler(held):
            has_started = asyncio.Event()

            async def ask_model(key):
                has_started.set()
                await asyncio.sleep(CALL_SECONDS)

            @held.tool(once_per=[])
            async def send():
                await held.effect("model", ask_model)

            task = asyncio.create_task(send())
            await has_started.wait()
            task.cancel()
            await asyncio.wait([task])

        self.work_async(handler)
        self.assert_ended("done", "done", "done")

    def test_tool_whose_caller_is_cancelled_before_it_starts_is_not_called(self):
        async def handler(held):
            @held.tool(once_per=[])
            async def send():
                self.send("")

            task = asyncio.create_task(send())
            await asyncio.sleep(0)
            task.cancel()
            await asyncio.sleep(CALL_SECONDS)

        self.work_async(handler)
        self.assert_ended("done")

    def test_returning_without_awaiting_a_tool_fails(self):
        async def handler(held):
            await self.start_tool(held)

        self.work_async(handler)
        self.assert_ended("given up", "done")

    def test_tool_that_is_never_awaited_fails_the_work_unless_it_is_closed(self):
        with (
            self.assertWarns(RuntimeWarning),
            self.assertRaisesRegex(TypeError, "sleep was never awaited"),
            self.hold() as held,
        ):
            held.tool(once_per=[])(asyncio.sleep)(0)
        with self.hold() as held:
            held.tool(once_per=[])(asyncio.sleep)(0).close()

    def run_with_coroutines(self, name, use):
        """Await `use(new_call)` in a job. The order "bad" is refused."""

        async def handler(held):
            @held.tool(once_per=["order"])
            async def pay(order):
                if order == "bad":
                    raise NotPerformed

            def new_call(order):
                coroutine = pay(order)
                self.addCleanup(coroutine.close)
                return coroutine

            with suppress(NotPerformed):
                await use(new_call)

        add(name)
        self.work_async(handler)
        return self.job(name).state

    def test_batch_can_end_with_an_exception_but_excuses_no_earlier_coroutine(self):
        async def await_all(new_call):
            for call in [new_call("bad"), new_call("good")]:
                await call

        async def skip_first(new_call):
            await [new_call("good"), new_call("bad")][1]

        self.assertEqual(self.run_with_coroutines("job", await_all), "done")
        self.assertEqual(self.run_with_coroutines("skips", skip_first), "given up")

    def test_only_a_later_call_of_its_step_replaces_a_coroutine(self):
        async def call_later(new_call):
            new_call("good")
            await new_call("good")

        async def call_another(new_call):
            new_call("good")
            await new_call("other")

        async def call_earlier(new_call):
            with suppress(NotPerformed):
                await new_call("bad")
            new_call("bad")

        self.assertEqual(self.run_with_coroutines("job", call_later), "done")
        for use in call_another, call_earlier:
            self.assertEqual(self.run_with_coroutines(use.__name__, use), "given up")

    def test_tool_that_is_left_to_a_new_task_fails_a_synchronous_handler(self):
        async def agent(held):
            tasks.append(asyncio.create_task(held.tool(once_per=[])(asyncio.sleep)(0)))

        tasks = []
        self.work(lambda held: asyncio.run(agent(held)), attempts=1)
        self.assert_job("given up", 1)

    def test_nested_call_can_start_after_the_enclosing_one_is_recorded(self):
        async def handler(held):
            async def prepare(key):
                calls.append(held.tool(once_per=[])(asyncio.sleep)(0))

            await held.effect("outer", prepare)
            await calls[0]

        calls = []
        self.work_async(handler)
        self.assert_ended("done", "done", "done")

    def test_second_call_that_is_left_behind_fails_the_work_only_after_a_refusal(self):
        async def agent(held):
            @held.tool(once_per=[])
            async def send():
                if held.name == "refused":
                    raise NotPerformed

            with suppress(NotPerformed):
                await send()
            tasks.append(asyncio.create_task(send()))

        tasks = []
        add("refused")
        self.work(lambda held: asyncio.run(agent(held)), attempts=1)
        self.assert_job("done", 1)
        self.assert_job("given up", 1, "refused")

    def test_replay_that_a_handler_leaves_behind_does_not_fail_it(self):
        async def agent(held):
            held.allow_skipping()
            sleep = held.tool(once_per=["result"])(asyncio.sleep)
            await sleep(0, "first")
            tasks.append(asyncio.create_task(sleep(0, "second")))
            tasks[-1].add_done_callback(lambda task: task.cancelled() or task.exception())
            await (tasks[-1] if held.epoch == 1 else asyncio.sleep(0))

        tasks = []
        for name in "job", "async":
            with self.failing_hold(name) as held:
                asyncio.run(agent(held))
        self.work(lambda held: asyncio.run(agent(held)), attempts=1)
        add("async")
        self.work_async(agent)
        for name in "job", "async":
            self.assert_ended("done", "done", "done", name=name)

    def test_tool_that_is_left_to_a_new_task_fails_a_success_but_replaces_no_error(self):
        @asynccontextmanager
        async def around(held):
            try:
                yield
            finally:
                await asyncio.gather(tasks[held.name], return_exceptions=True)

        async def handler(held):
            tasks[held.name] = asyncio.create_task(held.tool(once_per=[])(asyncio.sleep)(0))
            tasks[held.name].add_done_callback(lambda task: task.cancelled() or task.exception())
            if held.payload:
                raise GiveUp(held.payload)

        tasks = {}
        self.work_async(handler)
        self.assert_ended("given up")
        add("fails", payload="own reason")
        self.work_async(handler, around=around)
        self.assertEqual(self.job("fails").reason, "own reason")

    def test_tool_outlasts_the_event_loop_of_a_synchronous_handler(self):
        async def agent(held):
            await self.start_tool(held)
            raise OSError

        add("stopped loop")
        with closing(asyncio.new_event_loop()) as loop:
            runners = {"job": asyncio.run, "stopped loop": loop.run_until_complete}
            self.work(lambda held: runners[held.name](agent(held)), attempts=1)
            for name in runners:
                self.assert_ended("given up", "done", name=name)
            loop.run_until_complete(asyncio.sleep(0.01))

    def test_asynchronous_hold_waits_even_if_it_is_cancelled_meanwhile(self):
        async def block():
            async with coroutines.hold("job", once=True) as held:
                await self.start_tool(held)
                asyncio.get_running_loop().call_later(0.05, asyncio.current_task().cancel)

        async def main():
            (task,), _ = await asyncio.wait([asyncio.create_task(block())])
            self.assertTrue(task.cancelled())
            self.assert_ended("waiting", "done")

        asyncio.run(main())

    def test_wait_lasts_until_the_limit_or_else_one_ttl_and_keeps_the_verdict(self):
        async def handler(held):
            await self.start_tool(held, held.payload or HANG_SECONDS)
            raise GiveUp("own reason")

        self.work_async(handler, ttl=1)
        add("hangs")
        add("slow", payload=1.5)
        self.work_async(handler, ttl=1, limit=3)
        self.assert_ended("given up", "done", name="slow")
        for name in "job", "hangs":
            self.assert_ended("unknown", "open", name=name)
            self.assertEqual(self.job(name).reason, "own reason")

    def test_nested_call_that_starts_during_the_wait_gets_its_own_ttl(self):
        async def agent(held):
            async def send(key):
                has_started.set()
                await asyncio.sleep(1.4)

            @held.tool(once_per=[], repeat=True)
            async def delegate():
                for step in "first", "second":
                    await held.effect(step, send)
                await asyncio.sleep(HANG_SECONDS)

            @held.tool(once_per=[], refusals=[GiveUp])
            async def decide():
                await has_started.wait()
                raise GiveUp

            has_started = asyncio.Event()
            await asyncio.gather(delegate(), decide())

        self.work_async(agent, ttl=2)
        add("own loop")
        self.work(lambda held: asyncio.run(agent(held)), ttl=2)
        for name in "job", "own loop":
            job = self.job(name)
            done = [each.step for each in job.details.steps if each.state == "done"]
            self.assertEqual((job.state, done), ("given up", ["first", "second"]))

    def test_wait_for_endless_nested_calls_ends(self):
        async def handler(held):
            async def send(key):
                await asyncio.sleep(HANG_SECONDS)

            @held.tool(once_per=[], repeat=True)
            async def delegate():
                for number in range(100):  # the calls overlap, because a gap would end the wait
                    self.calls.append(asyncio.create_task(held.effect(str(number), send)))
                    await asyncio.sleep(0.2)

            await asyncio.wait_for(delegate(), CALL_SECONDS)

        with mock.patch("leasekit.holds.calls.MAX_WAIT_TTLS", 2):
            self.work_async(handler, ttl=1)
        self.assertIn(len(self.calls), range(2, 100))
        self.assertEqual(self.job().state, "unknown")

    def test_repeatable_call_that_apologizes_for_a_refused_effect_is_not_recorded(self):
        def delegate(key):
            held.lost.wait(TIMEOUT_SECONDS)
            with suppress(TimeoutError):
                held.effect("model", self.send)
            return "sorry"

        with self.assertRaises(TimeoutError), self.hold("hold", limit=0.5) as held:
            held.effect("delegate", delegate, repeat=True)
        with self.hold("hold") as held:
            self.assertEqual(held.effect("delegate", self.send, repeat=True), "receipt 1")

    def test_tool_that_apologizes_for_a_refused_effect_is_not_recorded(self):
        def handler(held):
            @held.tool(once_per=[])
            def delegate():
                held.lost.wait(TIMEOUT_SECONDS)
                with suppress(TimeoutError):
                    held.effect("mail", self.send)
                return "sorry"

            return delegate()

        add("job")
        self.work(handler, limit=0.5)
        self.assert_ended("unknown", "open")

    def test_overdue_tool_starts_no_nested_call(self):
        async def handler(held):
            @held.tool(once_per=[])
            async def send():
                try:
                    await asyncio.sleep(HANG_SECONDS)
                finally:
                    held.effect("cleanup", self.send)

            await asyncio.wait_for(send(), CALL_SECONDS)

        self.work_async(handler, ttl=1)
        self.assert_ended("unknown", "open")

    def test_result_that_arrives_after_the_attempt_is_kept_through_an_outage(self):
        def record(session, **arguments):
            if threading.current_thread().name != "leasekit-worker":
                raise ServerBusy("down")
            return real_record(session, **arguments)

        async def handler(held):
            @held.tool(once_per=[])
            def pay():
                gate_of(held).calls.limit_at = time.monotonic()
                may_return.wait(TIMEOUT_SECONDS)

            await asyncio.to_thread(pay)

        def seconds_past_limit(attempt):
            """Let the limit pass only during the call, however slow the setup or the replay is."""
            return max(time.monotonic() - attempt.calls.limit_at, -0.02)

        async def wait_for(state):
            while self.job().state != state:
                await asyncio.sleep(0.02)

        async def main():
            worker = asyncio.create_task(
                coroutines.work(handler, limit=600, attempts=1, forever=True)
            )
            await asyncio.wait_for(wait_for("unknown"), TIMEOUT_SECONDS)
            may_return.set()
            await asyncio.wait_for(wait_for("done"), TIMEOUT_SECONDS)
            worker.cancel()
            await asyncio.wait([worker])

        may_return, real_record = threading.Event(), store.record
        with (
            mock.patch.object(store, "record", record),
            mock.patch(
                "leasekit.queue.worker.attempt.Attempt.seconds_past_limit", seconds_past_limit
            ),
        ):
            asyncio.run(main())

    def test_overdue_tool_is_cancelled(self):
        async def main():
            with suppress(OSError):
                async with coroutines.hold("job", once=True, ttl=1) as held:
                    task = await self.start_tool(held, HANG_SECONDS)
                    raise OSError
            await asyncio.wait([task])
            self.assertTrue(task.cancelled())

        asyncio.run(main())

    def test_synchronous_hold_does_not_block_the_loop_that_its_tool_needs(self):
        async def main():
            with suppress(OSError), self.hold(limit=5) as held:
                task = await self.start_tool(held)
                raise OSError
            await asyncio.wait([task])

        asyncio.run(main())
        self.assert_ended("waiting", "done")

    def cancel_worker(self, times, seconds, error=None):
        async def main():
            async def handler(held):
                task = await self.start_tool(held, seconds)
                for number in range(times):
                    asyncio.get_running_loop().call_later(0.05 * (number + 1), worker.cancel)
                if error:
                    raise error
                await task

            worker = asyncio.create_task(coroutines.work(handler, attempts=1, ttl=600))
            await asyncio.wait([worker])

        asyncio.run(main())

    def test_cancelled_worker_records_its_tool_and_requeues_the_job(self):
        self.cancel_worker(1, CALL_SECONDS)
        self.assert_ended("waiting", "done")

    def test_cancelled_worker_keeps_an_earlier_failure(self):
        self.cancel_worker(1, CALL_SECONDS, GiveUp())
        self.assert_ended("given up", "done")

    def test_second_cancellation_ends_the_wait(self):
        self.cancel_worker(2, HANG_SECONDS)
        self.assert_ended("waiting", "open")

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_wait_ends_with_the_grace_period(self):
        async def handler(held):
            task = await self.start_tool(held, HANG_SECONDS)
            signal.raise_signal(signal.SIGTERM)
            await task

        self.work_async(handler, grace=0.2, forever=True, ttl=600)
        self.assert_ended("waiting", "open")

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_stopped_handler_finishes_its_call_but_starts_no_other(self):
        def handler(held):
            def send(key):
                signal.raise_signal(signal.SIGTERM)
                held.lost.wait(TIMEOUT_SECONDS)
                held.effect("nested", self.send)

            held.effect("mail", send)
            held.effect("next", self.send)

        self.work(handler, forever=True)
        self.assert_ended("waiting", "done", "done")

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_sigterm_during_the_wait_keeps_the_failure(self):
        def stop_worker(held):
            os.kill(os.getpid(), signal.SIGTERM)
            held.lost.wait(TIMEOUT_SECONDS)

        self.fail_beside(stop_worker, forever=True)

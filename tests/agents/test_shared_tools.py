"""`leasekit.agents.tool` and `current` find the work that is running."""

import asyncio
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context

from leasekit import add, coroutines, hold, result
from leasekit.agents import current, tool
from leasekit.testing import run_job
from tests.holds.effects.support import EffectTestCase
from tests.support.holds import TIMEOUT_SECONDS


class SharedToolTest(EffectTestCase):
    def setUp(self):
        super().setUp()

        @tool(once_per=["to"], key="key")
        def send(to, key):
            self.calls.append(key)
            return current().name

        self.shared = send

    def test_concurrent_jobs_have_their_own_steps(self):
        both = threading.Barrier(2, timeout=TIMEOUT_SECONDS)

        def handler(held):
            both.wait()
            return [self.shared("ada"), self.shared("ada")]

        add("a"), add("b")
        self.work(handler, concurrency=2)
        self.assertEqual([result("a"), result("b")], [["a", "a"], ["b", "b"]])
        self.assertEqual(len(set(self.calls)), len(self.calls))
        self.assertEqual(len(self.calls), 2)

    def test_outside_a_job_nothing_is_called_and_the_error_is_logged(self):
        def call_on_plain_thread(held):
            with ThreadPoolExecutor() as pool:
                pool.submit(self.shared, "ada").result()

        def call_in_recurring_hold():
            with hold("recurring"):
                self.shared("ada")

        add("earlier")
        self.work(lambda held: None)
        with self.hold("ended"):
            pass
        for call in current, call_in_recurring_hold, lambda: run_job(call_on_plain_thread):
            with self.assertLogs("leasekit", "ERROR"):
                self.assertRaisesRegex(RuntimeError, "outside a job", call)
        self.assertEqual(self.calls, [])

    def test_thread_of_a_pool_does_not_stay_in_the_work_that_started_it(self):
        def find_name():
            return current().name

        with ThreadPoolExecutor(1) as pool, hold("first", once=True):
            self.assertEqual(pool.submit(copy_context().run, find_name).result(), "first")
            with hold("second", once=True):
                self.assertEqual(pool.submit(copy_context().run, find_name).result(), "second")
                self.assertRaisesRegex(RuntimeError, "outside a job", pool.submit(find_name).result)

    def test_only_a_hold_with_once_hides_the_job(self):
        def handler(held):
            with hold("plain"):
                names = [current().name]
            with hold("once", once=True):
                names.append(current().name)
            return [*names, current().name]

        async def async_handler(held):
            async with coroutines.hold("plain"):
                names = [current().name]
            async with coroutines.hold("once", once=True):
                names.append(await asyncio.to_thread(lambda: current().name))
            return [*names, current().name]

        for each in handler, async_handler:
            self.assertEqual(run_job(each), ["job", "once", "job"])

    def test_second_function_of_one_name_decides_the_attempt(self):
        @tool(once_per=["to"])
        def send(to):
            self.calls.append("other")

        def handler(held):
            self.shared("ada")
            with suppress(ValueError):
                send("ada")

        self.assertRaisesRegex(ValueError, "already named", run_job, handler)
        self.assertEqual(len(self.calls), 1)

    def test_failure_in_one_job_does_not_excuse_an_unawaited_call_in_another(self):
        @tool(once_per=[], repeat=True)
        async def notify():
            has_started.set()
            await is_created.wait()
            raise OSError

        async def handler(held):
            if held.name == "failing":
                with suppress(OSError):
                    await notify()
                return has_failed.set()
            await has_started.wait()
            coroutine = notify()
            self.addCleanup(coroutine.close)
            is_created.set()
            return await has_failed.wait()

        has_started, is_created, has_failed = (asyncio.Event() for _ in range(3))
        add("failing"), add("forgetful")
        given_up = asyncio.run(coroutines.work(handler, attempts=1, db=os.environ["LEASES_DB"]))
        self.assertEqual(given_up, ["forgetful"])

    def test_tool_on_a_plain_thread_fails_the_only_attempt_even_if_that_is_caught(self):
        def handler(held):
            with ThreadPoolExecutor() as pool, hold("inner", once=True):
                return repr(pool.submit(self.shared, "ada").exception())

        with self.assertLogs("leasekit", "ERROR"):
            self.assertRaisesRegex(RuntimeError, "outside a job", run_job, handler)

    def test_invalid_option_is_refused_at_the_definition(self):
        self.assertRaises(TypeError, tool, once_per="to")
        self.assertRaises(ValueError, tool(once_per=["missing"]), self.send)

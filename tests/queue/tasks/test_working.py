"""Which jobs a worker of tasks takes, and how it runs them."""

import asyncio
import signal
import threading
import unittest
from contextlib import contextmanager

from leasekit import add, history, result, status
from leasekit.tasks import Tasks
from tests.queue.tasks.support import TaskTestCase, fail
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.slow import slow


class SelectionTest(TaskTestCase):
    def test_each_worker_takes_only_its_own_jobs_and_exits_beside_the_others(self):
        others = Tasks()
        for name in "mai", "ail", "mail mail":  # they resemble the known name
            self.define(name, others).add()
        self.define("later", others).using(delay=3600).add()
        add("plain")
        self.define("mail").add()
        self.tasks.work()
        self.assertEqual(self.states(), ["open"] * 5 + ["done"])
        self.work(lambda held: None)
        self.assertEqual(self.states(), ["open"] * 4 + ["done"] * 2)
        self.assertLess(self.clock.offset_ns, 10**9)
        self.clock.sleep(60)
        self.assertEqual([job.due_seconds >= 60 for job in status().jobs], [True] * 3 + [False])

    def test_worker_serves_all_queues_or_the_given_ones(self):
        for queue in "a", "b", "c":
            self.define(queue, queue=queue).add()
        self.tasks.work(queues=["b"])
        self.assertEqual(self.calls, ["b"])
        self.tasks.work()
        self.assertEqual(self.calls, ["b", "a", "c"])

    def test_worker_refuses_to_serve_nothing(self):
        self.assertRaisesRegex(ValueError, "no task is registered", self.tasks.work)
        self.define("task", Tasks(), queue="old").add()
        self.define("task")
        self.assertRaisesRegex(ValueError, "'typo'", self.tasks.work, queues=["typo"])
        self.assertRaises(ValueError, self.tasks.work, queues=[])
        self.assertRaises(TypeError, self.tasks.work, queues="default")
        self.tasks.work(queues=["old"])
        self.assertEqual(self.states(), ["done"])

    def test_priority_orders_the_tasks_of_a_queue(self):
        self.define("low").add()
        self.define("high", priority=1, attempts=2).add()
        self.tasks.work()
        self.assertEqual(self.calls, ["high", "low"])

    def test_each_task_has_its_own_attempts(self):
        names = [self.define(f"{n}", action=fail, attempts=n).add() for n in (1, 2, 3)]
        self.assertEqual(self.tasks.work(), names)
        self.assertEqual(self.jobs("state, attempts"), [("given up", n) for n in (1, 2, 3)])

    def test_crashed_job_does_not_run_beside_another_tasks_last_attempt(self):
        def wait_for_company(held):
            running.append(held.name)
            self.calls.append(len(running))
            threading.Event().wait(0.03)
            running.remove(held.name)

        running = []
        self.tasks.task(name="crashed")(wait_for_company).add()
        self.claim("crashed")
        self.expire_leases()
        self.tasks.task(name="last", attempts=1)(wait_for_company).add()
        self.tasks.work(concurrency=2)
        self.assertEqual(self.calls, [1, 1])

    @slow
    def test_each_task_has_its_own_limit(self):
        limited = self.define(
            "limited", action=lambda held: held.lost.wait(5), limit=0.05, attempts=1
        )
        name = limited.add()
        self.define("free", action=lambda held: held.lost.wait(0.2)).add()
        self.assertEqual(self.tasks.work(), [name])
        self.assertIn("timed_out", [event.event for event in history(name)])
        self.assertEqual(self.jobs("state, result"), [("given up", None), ("done", "false")])


class CoroutineTest(TaskTestCase):
    def define_both(self):
        """Each task waits for the other, so they must run at the same time."""
        has_begun, may_end = threading.Event(), threading.Event()

        @self.tasks.task
        def blocking(held):
            has_begun.set()
            return may_end.wait(TIMEOUT_SECONDS)

        @self.tasks.task
        async def coroutine(held, value):
            await asyncio.to_thread(has_begun.wait, TIMEOUT_SECONDS)
            may_end.set()
            return value

        return blocking.add(), coroutine.add(7)

    def test_functions_and_coroutines_share_a_worker_and_its_hook(self):
        @contextmanager
        def around(held):
            yield
            self.calls.append(held.name)

        names = self.define_both()
        self.assertEqual(self.tasks.work(concurrency=2, around=around), [])
        self.assertEqual(list(map(result, names)), [True, 7])
        self.assertCountEqual(self.calls, names)

    def test_task_whose_coroutine_never_ran_does_not_stop_the_worker(self):
        async def coroutine():
            self.calls.append("coroutine")

        name = self.define("wrapped", action=lambda held: coroutine()).add()
        self.define("healthy").add()
        self.assertEqual((self.tasks.work(), self.calls), ([name], ["wrapped", "healthy"]))
        self.assertIn("`async def` wrapper", self.jobs("reason")[0][0])

    def test_worker_runs_on_the_callers_loop(self):
        async def main():
            self.assertRaisesRegex(RuntimeError, "work_async", self.tasks.work)
            return await self.tasks.work_async(concurrency=2)

        names = self.define_both()
        self.assertEqual((asyncio.run(main()), *map(result, names)), ([], True, 7))

    def test_cancellation_waits_for_a_thread_and_requeues_its_job(self):
        def wait_until_stopped(held):
            has_begun.set()
            held.lost.wait(TIMEOUT_SECONDS)
            threading.Event().wait(0.02)
            self.calls.append("ended")

        async def main():
            worker = asyncio.create_task(self.tasks.work_async())
            await asyncio.to_thread(has_begun.wait, TIMEOUT_SECONDS)
            worker.cancel()
            await asyncio.wait([worker])

        has_begun = threading.Event()
        self.define("task", action=wait_until_stopped).add()
        asyncio.run(main())
        self.assertEqual((self.calls[-1], self.jobs("state, attempts")), ("ended", [("open", 0)]))

    @unittest.skipUnless(hasattr(signal, "pthread_sigmask"), "requires POSIX")
    def test_threads_beside_a_loop_block_no_signal(self):
        def list_blocked(held):
            return sorted(signal.pthread_sigmask(signal.SIG_BLOCK, ()))

        name = self.define("task", action=list_blocked).add()
        asyncio.run(self.tasks.work_async())
        self.assertEqual(result(name), list_blocked(None))

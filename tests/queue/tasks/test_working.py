"""Which jobs a worker of tasks takes, and how it runs them."""

import asyncio
import os
import re
import signal
import threading
import time
import unittest
from contextlib import contextmanager, nullcontext
from datetime import timedelta
from unittest import mock

from leasekit import Retry, add, coroutines, history, hold, result, status
from leasekit.backends.base import clock
from leasekit.records.leases import grants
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
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.tasks.work()
        named = [re.search("task '(.*)' in queue", line)[1] for line in logs.output]
        self.assertCountEqual(named, ["mai", "ail", "mail mail"])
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

    def test_backoff_sets_the_delays_and_repeats_the_last(self):
        def list_delays(name):
            self.clock.sleep(4000)
            self.work_now()
            return round(status(name).jobs[0].seconds, -1)

        for backoff, expected in ((30, timedelta(minutes=5)), [30, 300, 300]), (70, [70] * 3):
            name = self.define(f"{backoff}", action=fail, backoff=backoff).add()
            with self.assertLogs("leasekit", "WARNING") as logs:
                self.assertEqual([list_delays(name) for _ in expected], expected)
            self.assertIn(f"retrying in {expected[-1]} s", logs.output[-1])

    def test_backoff_applies_after_a_crash(self):
        name = self.define(
            "task", action=lambda held: self.jobs("due - ready_at"), backoff=900
        ).add()
        self.tasks.work()
        self.assertAlmostEqual(result(name)[0][0] / 1000, 900, delta=60)

    def test_worker_without_wait_runs_only_what_is_due(self):
        def add_child_after_a_pause(held):
            if held.epoch == 1:
                raise Retry(after=0)
            task.add("child")

        task = self.define("task")
        task.add("elsewhere")
        self.claim("task")
        task.using(delay=60).add("delayed")
        self.define("failing", action=fail, backoff=60).add()
        self.define("parent", action=add_child_after_a_pause).add()
        self.work_now()
        self.assertEqual(self.calls, ["failing", "parent", "parent", ("task", "child")])
        self.assertLess(self.clock.offset_ns, 10**9)
        self.assertRaises(ValueError, self.work_now, forever=True)

    def test_around_of_the_tasks_is_the_default(self):
        def note(text):
            return lambda held: nullcontext(self.calls.append(text))

        self.tasks = Tasks(around=note("default"))
        task = self.define("task")
        for around in None, note("own"):
            task.add()
            self.tasks.work(around=around)
        self.assertEqual(self.calls, ["default", "task", "own", "task"])
        self.assertRaises(TypeError, Tasks, around=lambda: None)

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


class LateTaskTest(TaskTestCase):
    """A job imports a module that defines tasks."""

    def run_with_import(self, define, **options):
        self.define("import", action=lambda held: self.calls.append(define().add())).add()
        self.tasks.work(**options)
        return status(self.calls[1]).jobs[0]

    def test_worker_serves_a_new_task_in_a_new_queue(self):
        job = self.run_with_import(lambda: self.define("late", queue="new"))
        self.assertEqual(job.state, "done")

    def test_worker_starts_an_event_loop_for_a_late_coroutine(self):
        async def late():
            return "ran"

        job = self.run_with_import(lambda: self.tasks.task(late), concurrency=2)
        self.assertEqual(result(job.name), "ran")

    @slow
    def test_busy_worker_stops_claiming_until_it_can_serve_a_late_coroutine(self):
        async def late():
            self.calls.append("late")

        def keep_busy(held):
            """End only when the next job has begun, or when none does."""
            if (count := len(self.calls)) == 2:
                self.tasks.task(priority=1)(late).add()
                self.clock.sleep(5)
            deadline = time.monotonic() + 0.2
            while len(self.calls) <= count and time.monotonic() < deadline:
                time.sleep(0.001)

        busy = self.define("busy", action=keep_busy)
        for _ in range(12):
            busy.add()
        self.tasks.work(concurrency=2)
        self.assertLess(self.calls.index("late"), 12)

    @slow
    def test_worker_starts_its_watchdog_for_a_late_limit(self):
        def overrun(held):
            self.wait_until(lambda: self.states()[-1] == "given up")
            self.calls.append("recorded")

        self.run_with_import(lambda: self.define("late", action=overrun, limit=0.01, attempts=1))
        self.assertEqual(self.calls[-1], "recorded")

    def test_worker_names_a_task_that_it_leaves_when_it_exits(self):
        with self.assertLogs("leasekit", "WARNING") as logs:
            job = self.run_with_import(lambda: self.define("late", on_give_up="missing"))
        self.assertEqual(job.state, "waiting")
        self.assertIn("names no task: 'missing'", logs.output[0])


class HoldTest(TaskTestCase):
    def test_hold_uses_the_workers_database_without_the_variable(self):
        async def coroutine():
            async with coroutines.hold("async"):
                pass

        def function():
            with hold("sync"):
                pass

        self.tasks = Tasks(db=os.environ["LEASES_DB"])
        for each in function, coroutine:
            self.tasks.task(attempts=1)(each).add()
        with mock.patch.dict(os.environ, LEASES_DB=""):
            self.assertEqual(self.tasks.work(), [])
        self.assertEqual([len(history(name)) for name in ("sync", "async")], [2, 2])

    def test_stale_job_publishes_nothing_through_its_hold(self):
        def publish(held):
            if held.epoch == 1:
                self.expire_leases()
                self.tasks.work()
            with hold(f"{held.name}/file", output=self.folder / "report") as file:
                file.output.write_text(f"epoch {held.epoch}")

        self.define("task", action=publish).add()
        self.tasks.work()
        self.assertEqual((len(self.calls), (self.folder / "report").read_text()), (2, "epoch 2"))

    def run_after_a_crash(self, owner, *, is_renewed=False):
        """Return the job's state, if that owner has its hold."""

        def publish(held):
            if is_renewed and len(self.calls) < 9:
                self.execute(
                    f"UPDATE lease SET deadline = {clock() + 3000} WHERE resource = 'file'"
                )
            with hold("file"):
                pass

        name = self.define("task", action=publish, attempts=2).add()
        self.claim("task")
        self.expire_leases()
        grants.claim(self.session(), "file", owner, 3000, is_recorded=False)
        self.tasks.work()
        return status(name).jobs[0].state, len(self.calls)

    def test_job_waits_for_the_hold_of_its_dead_attempt(self):
        self.assertEqual(self.run_after_a_crash("other:1"), ("done", 2))

    def test_hold_that_is_being_renewed_fails_the_next_attempt(self):
        self.assertEqual(self.run_after_a_crash("other:1", is_renewed=True), ("given up", 2))

    def test_hold_of_another_worker_fails_the_attempt(self):
        self.assertEqual(self.run_after_a_crash("other:12"), ("given up", 1))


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

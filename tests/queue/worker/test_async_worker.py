"""The asyncio worker: concurrent jobs, database outages and shutdown."""

import asyncio
import gc
import os
import sqlite3
import threading
import unittest
from contextlib import suppress
from unittest import mock

from leasekit.coroutines import hold, work
from leasekit.holds.hold import HoldContextManager
from leasekit.queue.api import add, cancel
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.settings import MAX_CONCURRENCY
from leasekit.records.jobs.store import JobStore
from tests.support.holds import TIMEOUT_SECONDS, write_output
from tests.support.queues import QueueTestCase
from tests.support.slow import slow
from tests.support.wal_files import list_files

WORK_UNTIL_INTERRUPTED = """
import asyncio, signal
from leasekit.coroutines import work

async def handler(held):
    print(held.name, flush=True)
    while True:  # a signal that arrives just before select() does not wake the event loop
        await asyncio.sleep(0.1)

signal.signal(signal.SIGINT, signal.default_int_handler)  # background processes ignore SIGINT
asyncio.run(work(handler, output="{name}.md", concurrency=2))
"""


async def succeed(held):
    """Handle a job by returning at once."""


class AsyncWorkerTestCase(QueueTestCase):
    def run_worker(self, handler, **options):
        """Run an asyncio worker with a timeout, and return the names of the jobs it gave up."""
        return asyncio.run(asyncio.wait_for(work(handler, **options), TIMEOUT_SECONDS))


class ConcurrencyTest(AsyncWorkerTestCase):
    @slow
    def test_together_sets_the_number_of_concurrent_jobs(self):
        add(*"abcde")
        running = set()
        concurrency = []

        async def handler(held):
            running.add(held.name)
            while len(running) < 2 and len(concurrency) < 4:  # the last job may run alone
                await asyncio.sleep(0.01)
            await asyncio.sleep(0.1)  # time for a third job to start, if the limit allowed it
            concurrency.append(len(running))
            write_output(held, held.name)
            running.remove(held.name)

        self.assertEqual(
            self.run_worker(handler, output=self.folder / "{name}.md", concurrency=2), []
        )
        self.assertEqual(max(concurrency), 2)
        self.assertEqual(self.jobs(), [(name, "done", 1) for name in "abcde"])
        self.assertEqual([(self.folder / f"{name}.md").read_text() for name in "abcde"], [*"abcde"])

    def test_job_does_not_wait_for_the_output_setup_of_the_next(self):
        def start_slowly(attempt, start=Attempt.start):
            self.assertTrue(attempt.name == "a" or has_run.wait(TIMEOUT_SECONDS))
            start(attempt)

        async def handler(held):
            has_run.set()
            write_output(held, "")

        add("a", "b")
        has_run = threading.Event()
        with mock.patch.object(Attempt, "start", start_slowly):
            self.assertEqual(self.run_worker(handler, output=self.folder / "{name}.md"), [])

    def test_error_in_the_middle_of_a_batch_requeues_all_its_jobs(self):
        def start_first(attempt, start=Attempt.start):
            if attempt.name == "b":
                raise MemoryError
            start(attempt)

        add("a", "b")
        with mock.patch.object(Attempt, "start", start_first):
            self.assertRaises(MemoryError, self.run_worker, succeed)
        self.assertEqual(self.jobs(), [("a", "open", 0), ("b", "open", 0)])

    def test_jobs_start_in_the_order_they_were_added(self):
        add(*"abcdefghij")
        started = []

        async def handler(held):
            started.append(held.name)

        self.run_worker(handler, concurrency=5)
        self.assertEqual("".join(started), "abcdefghij")
        self.assertNotIn("jobs.db-wal", list_files(self.folder))  # so every connection is closed

    @slow
    def test_failing_job_is_retried_and_then_given_up(self):
        add("bad", "good")
        attempted = []

        async def handler(held):
            attempted.append(held.name)
            if held.name == "bad":
                raise ZeroDivisionError("failed")

        self.assertEqual(self.run_worker(handler, attempts=2, concurrency=1), ["bad"])
        self.assertEqual(attempted, ["bad", "good", "bad"])
        rows = self.jobs("state, attempts, reason")
        self.assertEqual(rows, [("given up", 2, "ZeroDivisionError: failed"), ("done", 1, None)])

    def test_worker_continues_after_a_job_is_cancelled(self):
        add("a", "b")

        async def handler(held):
            if held.name == "a":
                await asyncio.to_thread(cancel, "a")

        self.assertEqual(self.run_worker(handler, attempts=1), [])
        self.assertEqual(self.jobs(), [("a", "cancelled", 0), ("b", "done", 1)])

    def test_invalid_arguments_claim_no_job(self):
        add("a")
        invalid = [("concurrency", value) for value in (0, MAX_CONCURRENCY + 1, True, "2")]
        for option, value in [*invalid, ("attempts", 0), ("output", "report.md"), ("ttl", 0)]:
            with self.subTest(option, value=value), self.assertRaises((TypeError, ValueError)):
                self.run_worker(succeed, **{option: value})
        self.assertRaises(ValueError, self.run_worker, succeed, concurrency=0)
        with self.assertRaisesRegex(TypeError, "must be a coroutine function"):
            self.run_worker(mock.Mock())
        self.assertEqual(self.jobs(), [("a", "open", 0)])


@slow
class LockedDatabaseTest(AsyncWorkerTestCase):
    """Another connection holds the write lock for longer than the busy timeout."""

    def setUp(self):
        super().setUp()
        patch = mock.patch("leasekit.holds.lease_client.BUSY_TIMEOUT_SECONDS", 0.1)
        patch.start()
        self.addCleanup(patch.stop)
        self.blocker = sqlite3.connect(self.db, isolation_level=None)
        self.addCleanup(self.blocker.close)

    def test_worker_waits_without_blocking_the_event_loop(self):
        add("a", "b")

        async def handler(held):
            if held.name == "a":
                self.blocker.execute("BEGIN IMMEDIATE")
                # The lock is never released if the worker blocks the event loop.
                asyncio.get_running_loop().call_later(0.5, self.blocker.execute, "ROLLBACK")

        self.assertEqual(self.run_worker(handler, attempts=1, ttl=0.4), [])
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1)])

    def test_cancellation_stops_the_wait_for_the_database(self):
        add("a")

        async def main():
            self.blocker.execute("BEGIN IMMEDIATE")
            worker = asyncio.create_task(work(succeed, ttl=0.4))
            await asyncio.wait([worker], timeout=0.5)
            worker.cancel()
            finished, _ = await asyncio.wait([worker], timeout=TIMEOUT_SECONDS / 3)
            self.blocker.execute("ROLLBACK")
            self.assertTrue(finished)

        asyncio.run(main())
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_cancellation_logs_no_traceback(self):
        add("a")
        self.blocker.execute("BEGIN IMMEDIATE")
        self.assert_cancels_silently(work(succeed, ttl=0.4), JobStore, "complete_and_claim")
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_cancelling_hold_logs_no_traceback(self):
        async def enter():
            async with hold("a", ttl=0.4):
                self.fail("acquired a lease in a locked database")

        add("a")
        self.blocker.execute("BEGIN IMMEDIATE")
        self.assert_cancels_silently(enter(), HoldContextManager, "enter")

    def assert_cancels_silently(self, coroutine, owner, method):
        """Cancel `coroutine` while its thread is in `owner.method`, which then raises."""
        entered = threading.Event()
        cancelled = threading.Event()
        original = getattr(owner, method)

        def paused(*arguments, **options):
            entered.set()
            cancelled.wait(TIMEOUT_SECONDS)
            return original(*arguments, **options)

        async def main():
            task = asyncio.create_task(coroutine)
            self.assertTrue(await asyncio.to_thread(entered.wait, TIMEOUT_SECONDS))
            task.cancel()
            await asyncio.sleep(0)  # delivers the cancellation
            cancelled.set()
            with self.assertRaises(asyncio.CancelledError):
                await task

        with mock.patch.object(owner, method, paused), self.assertNoLogs("asyncio", "ERROR"):
            asyncio.run(main())
            gc.collect()  # an unretrieved exception is logged when its future is collected


class ShutdownTest(AsyncWorkerTestCase):
    """A cancelled or interrupted worker requeues its jobs without counting the attempts."""

    def assert_all_requeued(self):
        """Assert that no attempt was counted, and no lease or staging directory remains."""
        self.assertEqual({row[0] for row in self.jobs("attempts")}, {0})
        self.assertEqual(self.rows("SELECT count(*) FROM lease WHERE deadline > 0"), [(0,)])
        self.assertEqual([path.name for path in self.folder.glob(".*")], [])

    def test_cancelled_worker_requeues_its_jobs_before_it_finishes(self):
        add(*"abc")

        async def main():
            started = []
            cleaned = []

            async def handler(held):
                started.append(held.name)
                try:
                    await asyncio.sleep(TIMEOUT_SECONDS)
                finally:
                    await asyncio.sleep(0.01)  # the worker must wait for asynchronous cleanup
                    cleaned.append(held.name)

            worker = asyncio.create_task(
                work(handler, output=self.folder / "{name}.md", concurrency=2)
            )
            while len(started) < 2 and not worker.done():
                await asyncio.sleep(0.01)
            worker.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await worker
            self.assert_all_requeued()
            self.assertEqual((started, sorted(cleaned)), (["a", "b"], ["a", "b"]))

        asyncio.run(main())

    def test_handler_that_suppresses_cancellation_does_not_complete_its_job(self):
        add("a", "b")
        seen = []

        async def main():
            started = asyncio.Event()

            async def handler(held):
                started.set()
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(TIMEOUT_SECONDS)
                seen.append(held.lost.is_set())

            worker = asyncio.create_task(work(handler, concurrency=1))
            await started.wait()
            worker.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await worker

        asyncio.run(main())
        self.assert_all_requeued()
        self.assertEqual(seen, [True])

    def test_handler_that_is_cancelled_before_its_worker_does_not_complete_its_job(self):
        add("a")

        async def main():
            tasks = asyncio.Queue()

            async def handler(held):
                tasks.put_nowait(asyncio.current_task())
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(TIMEOUT_SECONDS)

            worker = asyncio.create_task(work(handler))
            first = await tasks.get()  # `asyncio.run` cancels all tasks, in any order
            for task in first, *asyncio.all_tasks() - {first, asyncio.current_task()}:
                task.cancel()
            await asyncio.wait([worker])

        asyncio.run(main())
        self.assert_all_requeued()

    def test_handler_that_cancels_its_worker_and_returns_completes_its_job(self):
        add("a")

        async def main():
            async def handler(held):
                worker.cancel()

            worker = asyncio.create_task(work(handler))
            await asyncio.wait([worker])

        asyncio.run(main())
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_job_claimed_during_the_cancellation_does_not_start(self):
        add("a")
        claimed, cancelled = threading.Event(), threading.Event()
        started = []

        def claim(*arguments, original=JobStore.complete_and_claim):
            step = original(*arguments)
            claimed.set()
            cancelled.wait(TIMEOUT_SECONDS)
            return step

        async def handler(held):
            started.append(held.name)

        async def main():
            worker = asyncio.create_task(work(handler))
            await asyncio.to_thread(claimed.wait, TIMEOUT_SECONDS)
            worker.cancel()
            await asyncio.sleep(0)  # delivers the cancellation
            cancelled.set()
            await asyncio.wait([worker])

        with mock.patch.object(JobStore, "complete_and_claim", claim):
            asyncio.run(main())
        self.assertEqual(started, [])
        self.assert_all_requeued()

    def test_second_cancellation_reaches_a_handler_that_is_cleaning_up(self):
        add("a")
        seen = []

        async def main():
            steps = asyncio.Queue()

            async def handler(held):
                seen.append(held)
                with suppress(asyncio.CancelledError):
                    steps.put_nowait("started")
                    await asyncio.sleep(TIMEOUT_SECONDS)
                steps.put_nowait("cleaning up")
                await asyncio.sleep(TIMEOUT_SECONDS / 3)

            worker = asyncio.create_task(work(handler))
            for _ in range(2):
                await steps.get()
                worker.cancel()
            await asyncio.wait([worker])

        asyncio.run(main())
        self.assert_all_requeued()
        self.assertTrue(seen[0].lost.is_set())  # for any thread that the handler has left running

    def test_closing_the_event_loop_requeues_the_running_job(self):
        add("a")
        started = asyncio.Event()

        async def handler(held):
            started.set()
            await asyncio.sleep(TIMEOUT_SECONDS)

        loop = asyncio.new_event_loop()
        loop.set_exception_handler(lambda *_: None)  # it would report the abandoned tasks
        worker = loop.create_task(work(handler))
        loop.run_until_complete(started.wait())
        (thread,) = (each for each in threading.enumerate() if each.name == "leasekit-worker")
        loop.close()
        thread.join(TIMEOUT_SECONDS / 3)
        self.assertEqual((thread.is_alive(), worker.done()), (False, False))
        self.assert_all_requeued()

    @slow
    def test_cancellation_stops_the_wait_for_a_held_job(self):
        add("a")

        async def main():
            async with hold("a"):
                worker = asyncio.create_task(work(succeed))
                await asyncio.wait([worker], timeout=0.5)
                self.assertFalse(worker.done())
                worker.cancel()
                finished, _ = await asyncio.wait([worker], timeout=TIMEOUT_SECONDS / 3)
            self.assertTrue(finished)

        asyncio.run(main())
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_handler_that_stops_the_worker_cancels_the_other_handlers(self):
        add("a", "b")
        started = []

        async def handler(held):
            started.append(held.name)
            while len(started) < 2:
                await asyncio.sleep(0.01)
            if held.name == "a":
                raise Panic
            await asyncio.sleep(TIMEOUT_SECONDS)

        class Panic(BaseException):
            pass

        with self.assertRaises(Panic):
            self.run_worker(handler)
        self.assertEqual(self.jobs(), [("a", "open", 1), ("b", "open", 0)])
        self.assert_released("a", "b")

    @slow
    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_ctrl_c_does_not_count_as_an_attempt(self):
        add(*"abc")
        self.assertEqual(self.run_and_interrupt(WORK_UNTIL_INTERRUPTED, after_lines=2), ["a", "b"])
        self.assert_all_requeued()

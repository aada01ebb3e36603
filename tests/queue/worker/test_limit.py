"""A handler that exceeds its limit does not keep the worker from running other jobs."""

import asyncio
import gc
import os
import signal
import socket
import sqlite3
import sys
import threading
import time
import unittest
import weakref
from contextlib import closing
from unittest import mock

from leasekit import add, coroutines, history, result
from leasekit.queue.worker.loop import MIN_STUCK_HANDLERS
from tests.support.holds import TIMEOUT_SECONDS, write_output
from tests.support.queues import QueueTestCase
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

LIMIT_SECONDS = 0.5  # the other jobs must finish within it, even on a busy machine


@slow
class LimitTest(QueueTestCase):
    def setUp(self):
        super().setUp()
        self.unblock = threading.Event()
        self.addCleanup(self.end_handlers)
        patch = mock.patch("leasekit.queue.worker.loop.STOP_SECONDS", 0.05)
        patch.start()
        self.addCleanup(patch.stop)

    def end_handlers(self):
        self.unblock.set()
        for thread in threading.enumerate():
            if thread.name == "leasekit-handler":
                thread.join(TIMEOUT_SECONDS)

    def hang(self, held):
        if held.name.startswith("hang"):
            self.unblock.wait(TIMEOUT_SECONDS)

    def events(self, name):
        return [event.event for event in history(name)]

    def run_async(self, handler, **options):
        return asyncio.run(coroutines.work(handler, limit=LIMIT_SECONDS, attempts=1, **options))

    def test_limits_share_a_thread_that_keeps_no_job_and_ends_with_the_worker(self):
        before, threads, jobs = set(threading.enumerate()), set(), weakref.WeakSet()

        def handler(held):
            threads.update(set(threading.enumerate()) - before)
            jobs.add(held.lost)
            if held.name == "29":
                gc.collect()
            return len(jobs)

        add(*map(str, range(10, 30)))
        self.work(handler, limit=3600)
        self.assertLess(len(threads), 10)
        self.assertLess(result("29"), 10)
        self.assertEqual([each.name for each in threads if each.is_alive()], [])

    def test_stuck_threads_are_reported_and_give_up_their_slots(self):
        add("hang/1", "hang/2", "sound")
        with self.assertLogs("leasekit", "WARNING") as logs:
            given_up = self.work(self.hang, concurrency=2, limit=LIMIT_SECONDS, attempts=1)
        self.assertCountEqual(given_up, ["hang/1", "hang/2"])
        self.assertEqual(self.events("hang/1"), ["started", "timed_out", "given_up"])
        self.assertEqual(self.events("sound"), ["started", "succeeded"])
        self.assertIn("has not returned", logs.output[0])

    def test_stuck_thread_can_neither_act_nor_replace_the_result_of_the_next_attempt(self):
        refusals, threads, calls = [], [], []

        def handler(held):
            if held.attempt == 2:
                write_output(held, "second")
                return "second"
            threads.append(threading.current_thread())
            self.hang(held)
            for action in lambda: held.effect("mail", calls.append), lambda: write_output(held, ""):
                try:
                    action()
                except OSError as error:
                    refusals.append(type(error))
            return "first"

        add("hang")
        self.work(handler, concurrency=2, limit=LIMIT_SECONDS, output=self.folder / "{name}.md")
        self.unblock.set()
        threads[0].join(TIMEOUT_SECONDS)
        self.assertEqual((refusals, calls), ([TimeoutError, FileNotFoundError], []))
        self.assertEqual(result("hang"), "second")
        self.assertEqual((self.folder / "hang.md").read_text(), "second")
        self.assertEqual(self.events("hang"), ["started", "timed_out", "started", "succeeded"])

    def test_too_many_stuck_threads_stop_the_worker(self):
        add(*(f"hang/{number}" for number in range(2 * MIN_STUCK_HANDLERS)))
        with self.assertRaisesRegex(RuntimeError, "have not returned"):
            self.work(self.hang, concurrency=3, limit=0.01, attempts=1)
        states = self.jobs("state, attempts")
        self.assertGreater(states.count(("given up", 1)), MIN_STUCK_HANDLERS)
        self.assertEqual(set(states), {("given up", 1), ("open", 0)})

    def test_slow_threads_that_return_do_not_stop_the_worker(self):
        names = [str(number) for number in range(MIN_STUCK_HANDLERS + 2)]

        def return_once_recorded(held):
            self.wait_until(lambda: "timed_out" in self.events(held.name))

        add(*names)
        self.work(return_once_recorded, concurrency=2, limit=0.01, attempts=1)
        self.assertEqual(self.jobs("state"), [("given up",)] * len(names))

    def test_timeout_on_the_calling_thread_is_recorded_while_the_handler_runs(self):
        threads = []

        def handler(held):
            self.wait_until(lambda: "timed_out" in self.events("a"))
            threads.append(threading.current_thread())

        add("a")
        self.assertEqual(self.work(handler, limit=0.01, attempts=1), ["a"])
        self.assertEqual(threads, [threading.current_thread()])
        self.assertEqual(self.events("a"), ["started", "timed_out", "given_up"])

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_stuck_handler_on_the_main_thread_is_interrupted(self):
        caught = []

        def handler(held):
            ours, theirs = socket.socketpair()
            with ours, theirs:
                ours.settimeout(TIMEOUT_SECONDS)
                try:
                    if held.name == "hang":
                        ours.recv(1)
                except Exception as error:
                    caught.append(error)

        add("hang", "sound")
        with mock.patch("leasekit.queue.worker.inline_executor.INTERRUPT_SECONDS", 0.1):
            self.assertEqual(self.work(handler, limit=LIMIT_SECONDS, attempts=1), ["hang"])
        self.assertEqual((caught, self.jobs("state")), ([], [("given up",), ("done",)]))
        self.assertEqual(signal.getsignal(signal.SIGURG), signal.SIG_DFL)

    def work_with_interrupts(self, handler):
        with mock.patch.multiple(
            "leasekit.queue.worker.inline_executor", INTERRUPT_SECONDS=0.1, CLEANUP_SECONDS=0.5
        ):
            return self.work(handler, limit=0.05, attempts=1)

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_interrupt_that_is_caught_or_wrapped_ends_only_its_attempt(self):
        def handler(held):
            try:
                self.hang(held)
            except BaseException as interrupt:
                if held.name == "hang and exit":
                    sys.exit(0)
                if held.name == "hang and wrap":
                    raise BaseExceptionGroup("tasks", [interrupt]) from None
            self.hang(held)
            survivors.append(held.name)

        names, survivors = ["hang and exit", "hang and wrap", "hang again"], []
        add(*names)
        self.assertEqual((self.work_with_interrupts(handler), survivors), (names, []))

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_ctrl_c_after_the_interrupt_still_stops_the_worker(self):
        def handler(held):
            try:
                self.hang(held)
            finally:
                raise KeyboardInterrupt

        add("hang", "next")
        self.assertRaises(KeyboardInterrupt, self.work_with_interrupts, handler)
        self.assertEqual(self.jobs("state, attempts"), [("given up", 1), ("open", 0)])
        self.assertEqual(self.events("next"), [])

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_ctrl_c_in_an_exception_group_still_stops_the_worker(self):
        def handler(held):
            try:
                self.hang(held)
            except SystemExit as interrupt:
                raise group("tasks", [interrupt, KeyboardInterrupt()]) from None

        group = BaseExceptionGroup
        add("hang")
        self.assertRaises(group, self.work_with_interrupts, handler)

    @sqlite_only
    def test_handler_that_itself_locks_the_database_runs_out_of_attempts(self):
        def handler(held):
            if held.epoch > 3:
                return
            with closing(sqlite3.connect(self.db, timeout=TIMEOUT_SECONDS)) as connection:
                connection.execute("BEGIN IMMEDIATE")
                held.effect("mail", str)

        add("a")
        with mock.patch("leasekit.holds.effects.protocol.BUSY_TIMEOUT_SECONDS", 0):
            self.assertEqual(self.work(handler, limit=0.9, attempts=2), ["a"])
        self.assertEqual(self.events("a")[1::2], ["requeued", "timed_out", "timed_out"])
        self.assertIn("locks that database", self.jobs("reason")[0][0])

    def test_coroutine_that_ended_in_time_is_not_failed_by_one_that_blocks_the_loop(self):
        async def handler(held):
            if held.name == "sound":
                await has_started.wait()
                return
            has_started.set()
            await asyncio.sleep(0)
            self.wait_until(lambda: "timed_out" in self.events("blocking"))

        has_started = asyncio.Event()
        add("sound", "blocking")
        self.assertEqual(self.run_async(handler, concurrency=2), ["blocking"])

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_signal_that_the_program_handles_is_left_alone(self):
        previous = signal.signal(signal.SIGURG, signal.default_int_handler)
        self.addCleanup(signal.signal, signal.SIGURG, previous)
        add("a")
        self.work(lambda held: signal.getsignal(signal.SIGURG).__name__, limit=TIMEOUT_SECONDS)
        self.assertEqual(result("a"), "default_int_handler")

    @mock.patch("leasekit.queue.worker.loop.STOP_SECONDS", TIMEOUT_SECONDS)
    def test_cancelled_coroutine_keeps_its_slot_while_it_cleans_up(self):
        cancelled = []

        async def handler(held):
            try:
                await asyncio.sleep(TIMEOUT_SECONDS if held.name == "hang" else 0)
            except asyncio.CancelledError:
                was_lost = held.lost.is_set()
                await asyncio.sleep(0.2)  # several turns of the worker
                cancelled.append((was_lost, self.events("sound")))
                raise

        add("hang", "sound")
        self.assertEqual(self.run_async(handler, concurrency=1), ["hang"])
        self.assertEqual(cancelled, [(True, [])])
        self.assertEqual(self.events("hang"), ["started", "timed_out", "given_up"])
        self.assertEqual(self.jobs("state"), [("given up",), ("done",)])

    def test_timed_out_coroutine_drops_a_generator_that_holds_a_lock(self):
        async def rows():
            async with lock:
                yield

        async def handler(held):
            stream = rows()
            async for _ in stream:
                await asyncio.sleep(TIMEOUT_SECONDS if held.name == "a" else 0)

        lock = asyncio.Lock()
        self.addCleanup(gc.enable)
        gc.disable()
        add("a", "b")
        worker = coroutines.work(handler, limit=LIMIT_SECONDS, attempts=1, concurrency=1)
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.assertEqual(asyncio.run(worker), ["a"])
        self.assertNotIn("Traceback", " ".join(logs.output))

    def test_coroutine_that_ignores_its_cancellation_gives_up_its_slot(self):
        order = []

        async def handler(held):
            try:
                if held.name == "hang":
                    try:
                        await asyncio.sleep(TIMEOUT_SECONDS)
                    except asyncio.CancelledError:
                        await asyncio.sleep(TIMEOUT_SECONDS)
            finally:
                order.append(held.name)

        add("hang", "sound")
        self.assertEqual(self.run_async(handler, concurrency=1), ["hang"])
        self.assertEqual(order, ["sound", "hang"])

    def test_job_that_a_blocked_loop_could_not_start_is_not_counted(self):
        async def handler(held):
            if held.name == "blocking":
                add("sound")
                self.wait_until(lambda: "requeued" in self.events("sound"))
                time.sleep(2 * LIMIT_SECONDS)  # in which the worker must not claim it again

        add("blocking")
        self.assertEqual(self.run_async(handler, concurrency=2), ["blocking"])
        self.assertEqual(self.jobs(), [("blocking", "given up", 1), ("sound", "done", 1)])
        self.assertEqual(self.events("sound"), ["started", "requeued", "started", "succeeded"])

"""`await work`: jobs side by side on one loop, and what becomes of them when it ends.

python3 -m unittest tests.queue.test_async_worker
"""

from __future__ import annotations

import asyncio
import gc
import os
import sqlite3
import threading
import unittest
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final
from unittest import mock

from leasekit import Held
from leasekit.coroutines import MAX_CONCURRENT_JOBS, hold, work
from leasekit.lease.hold import Holding
from leasekit.queue.api import add, cancel
from leasekit.queue.worker import Worker
from tests.support.holds import LIMIT, write
from tests.support.queues import QueueTest

INTERRUPTED: Final = """
import asyncio, signal
from leasekit.coroutines import work

async def job(held):
    print(held.name, flush=True)
    while True:  # a signal that arrives just before select() does not wake the event loop
        await asyncio.sleep(0.1)

signal.signal(signal.SIGINT, signal.default_int_handler)  # a job in the background ignores it
asyncio.run(work(job, output="{name}.md", together=2))
"""


async def nothing(held: Held) -> None:
    """Do a job that needs no work."""


class CoroutineTest(QueueTest):
    """A test with a queue, and one worker on a loop."""

    def run_work(self, function: Callable[[Held], Awaitable[object]], **options: object) -> object:
        """Be a worker, up to the limit."""
        anything: Callable[..., Awaitable[object]] = work

        async def main() -> object:
            return await asyncio.wait_for(anything(function, **options), LIMIT)

        return asyncio.run(main())


class TogetherTest(CoroutineTest):
    """Jobs, side by side and one after the other."""

    def test_as_many_as_are_asked_for_are_side_by_side(self) -> None:
        add(*"abcde")
        under_way, counted = set[str](), list[int]()

        async def job(held: Held) -> None:
            under_way.add(held.name)
            while len(under_way) < 2 and len(counted) < 4:  # the last may be alone
                await asyncio.sleep(0.01)
            await asyncio.sleep(0.1)  # for a third one to come
            counted.append(len(under_way))
            write(held, held.name)
            under_way.remove(held.name)

        self.assertEqual(self.run_work(job, output=self.folder / "{name}.md", together=2), [])
        self.assertEqual(max(counted), 2)
        self.assertEqual(self.jobs(), [(name, "done", 1) for name in "abcde"])
        self.assertEqual([(self.folder / f"{name}.md").read_text() for name in "abcde"], [*"abcde"])

    def test_they_begin_in_their_order(self) -> None:
        add(*"abcdefghij")
        begun = list[str]()

        async def job(held: Held) -> None:
            begun.append(held.name)

        self.run_work(job, together=5)
        self.assertEqual("".join(begun), "abcdefghij")  # and not by chance, as among rivals
        self.assertEqual([*self.folder.glob("*-wal")], [])  # all is closed

    def test_a_failure_is_tried_again_and_given_up(self) -> None:
        add("bad", "good")
        tried = list[str]()

        async def job(held: Held) -> None:
            tried.append(held.name)
            if held.name == "bad":
                raise ZeroDivisionError("no good")

        self.assertEqual(self.run_work(job, attempts=2, together=1), ["bad"])
        self.assertEqual(tried, ["bad", "good", "bad"])
        found = self.jobs("state, attempts, reason")
        self.assertEqual(found, [("given up", 2, "ZeroDivisionError: no good"), ("done", 1, None)])

    def test_a_job_that_is_lost_is_left_to_others(self) -> None:
        add("a", "b")

        async def job(held: Held) -> None:
            if held.name == "a":
                await asyncio.to_thread(cancel, "a")

        self.assertEqual(self.run_work(job, attempts=1), [])
        self.assertEqual(self.jobs(), [("a", "cancelled", 0), ("b", "done", 1)])

    def test_wrong_arguments_take_nothing(self) -> None:
        add("a")
        wrong = [("together", value) for value in (0, MAX_CONCURRENT_JOBS + 1, True, "2")]
        for option, value in [*wrong, ("attempts", 0), ("output", "report.md"), ("ttl", 0)]:
            with self.subTest(option, value=value), self.assertRaises((TypeError, ValueError)):
                self.run_work(nothing, **{option: value})
        with self.assertRaisesRegex(TypeError, "must be a coroutine function"):
            self.run_work(mock.Mock())
        self.assertEqual(self.jobs(), [("a", "open", 0)])


class BusyTest(CoroutineTest):
    """A database that others keep busy for longer than a call waits."""

    def setUp(self) -> None:
        super().setUp()
        patch = mock.patch("leasekit.lease.keeper.BUSY_TIMEOUT_SECONDS", 0.1)
        patch.start()
        self.addCleanup(patch.stop)
        self.other = sqlite3.connect(self.db, isolation_level=None)
        self.addCleanup(self.other.close)

    def test_the_loop_goes_on_and_the_job_is_done(self) -> None:
        add("a", "b")

        async def job(held: Held) -> None:
            if held.name == "a":
                self.other.execute("BEGIN IMMEDIATE")
                # Only a loop that goes on can end it.
                asyncio.get_running_loop().call_later(0.5, self.other.execute, "ROLLBACK")

        self.assertEqual(self.run_work(job, attempts=1, ttl=0.4), [])
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1)])

    def test_who_is_cancelled_does_not_wait_for_it(self) -> None:
        add("a")

        async def main() -> None:
            self.other.execute("BEGIN IMMEDIATE")
            working = asyncio.create_task(work(nothing, ttl=0.4))
            await asyncio.wait([working], timeout=0.5)
            working.cancel()
            ended, _ = await asyncio.wait([working], timeout=LIMIT / 3)
            self.other.execute("ROLLBACK")
            self.assertTrue(ended)

        asyncio.run(main())
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_cancellation_logs_no_traceback(self) -> None:
        add("a")
        self.other.execute("BEGIN IMMEDIATE")
        self.assert_cancels_silently(work(nothing, ttl=0.4), Worker, "claim_next")
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_cancelling_hold_logs_no_traceback(self) -> None:
        async def enter() -> None:
            async with hold("a", ttl=0.4):
                self.fail("acquired a lease in a locked database")

        add("a")
        self.other.execute("BEGIN IMMEDIATE")
        self.assert_cancels_silently(enter(), Holding, "enter")

    def assert_cancels_silently(self, coroutine: Any, owner: type, method: str) -> None:
        """Cancel `coroutine` while its thread is in `owner.method`, which then raises."""
        entered, cancelled = threading.Event(), threading.Event()
        original = getattr(owner, method)

        def paused(*arguments, **options) -> object:
            entered.set()
            cancelled.wait(LIMIT)
            return original(*arguments, **options)

        async def main() -> None:
            task = asyncio.create_task(coroutine)
            self.assertTrue(await asyncio.to_thread(entered.wait, LIMIT))
            task.cancel()
            await asyncio.sleep(0)  # delivers the cancellation
            cancelled.set()
            with self.assertRaises(asyncio.CancelledError):
                await task

        with mock.patch.object(owner, method, paused), self.assertNoLogs("asyncio", "ERROR"):
            asyncio.run(main())
            gc.collect()  # an unretrieved exception is logged when its future is collected


class EndTest(CoroutineTest):
    """Whoever is cancelled or interrupted gives back what is held, and has made no attempt."""

    def assert_all_given_back(self) -> None:
        """Nobody holds a job, and none was tried."""
        self.assertEqual({row[0] for row in self.jobs("attempts")}, {0})
        self.assertEqual(self.rows("SELECT count(*) FROM lease WHERE deadline > 0"), [(0,)])
        self.assertEqual([one.name for one in self.folder.glob(".*")], [])

    def test_who_is_cancelled_gives_back_before_the_next_line(self) -> None:
        add(*"abc")

        async def main() -> None:
            begun, cleaned = list[str](), list[str]()

            async def job(held: Held) -> None:
                begun.append(held.name)
                try:
                    await asyncio.sleep(LIMIT)
                finally:
                    await asyncio.sleep(0.01)  # a job may clean up
                    cleaned.append(held.name)

            working = asyncio.create_task(work(job, output=self.folder / "{name}.md", together=2))
            while len(begun) < 2:
                await asyncio.sleep(0.01)
            working.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await working
            self.assert_all_given_back()
            self.assertEqual((begun, sorted(cleaned)), (["a", "b"], ["a", "b"]))

        asyncio.run(main())

    def test_a_job_may_end_well_first(self) -> None:
        add("a", "b")

        async def main() -> None:
            begun = asyncio.Event()

            async def job(held: Held) -> None:
                begun.set()
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(LIMIT)

            working = asyncio.create_task(work(job, together=1))
            await begun.wait()
            working.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await working

        asyncio.run(main())
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "open", 0)])

    def test_who_is_cancelled_while_others_work_waits_no_longer(self) -> None:
        add("a")

        async def main() -> None:
            async with hold("a"):
                working = asyncio.create_task(work(nothing))
                await asyncio.wait([working], timeout=0.5)
                self.assertFalse(working.done())
                working.cancel()
                ended, _ = await asyncio.wait([working], timeout=LIMIT / 3)
            self.assertTrue(ended)

        asyncio.run(main())
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_a_job_that_ends_the_worker_ends_the_others_too(self) -> None:
        add("a", "b")
        begun = list[str]()

        async def job(held: Held) -> None:
            begun.append(held.name)
            while len(begun) < 2:
                await asyncio.sleep(0.01)
            if held.name == "a":
                raise asyncio.CancelledError
            await asyncio.sleep(LIMIT)

        with self.assertRaises(asyncio.CancelledError):
            self.run_work(job)
        self.assertEqual(self.jobs(), [("a", "open", 1), ("b", "open", 0)])
        self.assert_given_back("a", "b")

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_ctrl_c_is_no_attempt(self) -> None:
        add(*"abc")
        self.assertEqual(self.interrupted(INTERRUPTED, 2), ["a", "b"])
        self.assert_all_given_back()


if __name__ == "__main__":
    unittest.main()

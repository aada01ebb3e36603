"""The events that wake a worker's thread."""

import asyncio
from unittest import mock

from leasekit import add, coroutines, result
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.queues import QueueTestCase


class WorkerWakeupTest(QueueTestCase):
    """Workers poll so rarely here that only a wakeup can end a wait before the test's timeout."""

    def setUp(self):
        super().setUp()
        patch = mock.patch("leasekit.queue.worker.loop.FILE_POLL_SECONDS", TIMEOUT_SECONDS + 5)
        patch.start()
        self.addCleanup(patch.stop)

    def test_end_of_a_handler_wakes_the_worker(self):
        def handler(held):
            return held.name if held.name == "quick" else result("quick", wait=TIMEOUT_SECONDS)

        add("slow", "quick")
        self.work(handler, concurrency=2, attempts=1)
        self.assertEqual(result("slow"), "quick")

    def test_end_of_a_coroutine_wakes_the_worker(self):
        async def handler(held):
            if held.name == "quick":
                return held.name
            return await coroutines.result("quick", wait=TIMEOUT_SECONDS)

        add("slow", "quick")
        asyncio.run(coroutines.work(handler, concurrency=2, attempts=1))
        self.assertEqual(result("slow"), "quick")

    def test_cancellation_wakes_an_idle_asyncio_worker(self):
        async def handler(held):
            pass

        async def main():
            task = asyncio.create_task(coroutines.work(handler, forever=True))
            await coroutines.result("a", wait=TIMEOUT_SECONDS)
            await asyncio.sleep(0.05)  # until the worker is idle
            task.cancel()
            await asyncio.wait([task], timeout=TIMEOUT_SECONDS)
            self.assertTrue(task.cancelled())

        add("a")
        asyncio.run(main())

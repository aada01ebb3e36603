"""A coroutine that runs on an event loop of its own."""

import asyncio
import threading
import unittest

from leasekit.util.tasks import run_on_private_loop
from tests.support.holds import TIMEOUT_SECONDS


class PrivateLoopTest(unittest.TestCase):
    def test_cancellation_reaches_the_operation_and_waits_for_its_cleanup(self):
        async def operation():
            has_begun.set()
            try:
                await asyncio.sleep(TIMEOUT_SECONDS)
            except asyncio.CancelledError:
                await asyncio.sleep(0.02)
                steps.append("rolled back")
                raise

        async def main():
            task = asyncio.create_task(run_on_private_loop(operation))
            await asyncio.to_thread(has_begun.wait)
            task.cancel()
            await asyncio.wait([task])
            return task.cancelled(), steps.copy()

        has_begun, steps = threading.Event(), []
        self.assertEqual(asyncio.run(main()), (True, ["rolled back"]))

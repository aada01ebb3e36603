"""Holds that wait on the threads of AnyIO's pool, as the dependencies of FastAPI do."""

import asyncio
import math
import time
import unittest
from importlib.util import find_spec
from unittest import mock

from leasekit import Taken, hold
from leasekit.holds.thread_pool import PoolWaiter
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase, run_empty_block
from tests.support.slow import slow

THREADS = 3
TTL_SECONDS = 0.5
FROZEN_SECONDS = 1
LONG_SECONDS = 3  # more than those two and the polls


def wait_for_job():
    return hold("job", ttl=TTL_SECONDS, wait=TIMEOUT_SECONDS)


@slow
@unittest.skipUnless(find_spec("fastapi"), "it requires fastapi and uvicorn")
@mock.patch("leasekit.holds.thread_pool.FROZEN_SECONDS", FROZEN_SECONDS)
class ThreadPoolTest(HoldTestCase):
    def setUp(self):
        super().setUp()
        self.addCleanup(setattr, PoolWaiter, "_give_way_until", -math.inf)

    def count_refusals(self, calls):
        """Await the coroutines at once, and return how many raise Taken."""
        from anyio.to_thread import current_default_thread_limiter

        async def is_refused(call):
            try:
                await call
            except Taken:
                return True
            return False

        async def await_all():
            current_default_thread_limiter().total_tokens = THREADS
            return sum(await asyncio.gather(*map(is_refused, calls)))

        with self.assertLogs("leasekit", "WARNING") as logs:  # at least that of the long wait
            count = asyncio.run(await_all())
        self.assertEqual(sum("stopped waiting" in line for line in logs.output), count)
        return count

    def test_deadlock_ends_once_for_all_the_requests_that_are_queued(self):
        from fastapi import Depends, FastAPI

        def dependency():
            with wait_for_job() as held:
                yield held

        app, served = FastAPI(), []
        app.add_api_route("/", lambda: served.append(1), dependencies=[Depends(dependency)])
        request = {"type": "http", "method": "GET", "path": "/", "headers": [], "query_string": b""}
        refusals = self.count_refusals(
            app({**request}, None, asyncio.Queue().put) for _ in range(60)
        )
        self.assertEqual(refusals + len(served), 60)
        self.assertGreaterEqual(len(served), 1)
        self.assertGreaterEqual(refusals, 1)

    def test_waiters_go_on_while_the_holder_has_a_thread(self):
        from anyio.to_thread import run_sync

        def endpoint():
            with wait_for_job():
                time.sleep(durations.pop() if durations else 0)

        durations = []
        for _ in range(2):  # the waiters of the first round must not count in the second
            durations.append(LONG_SECONDS)
            self.assertEqual(self.count_refusals(run_sync(endpoint) for _ in range(6)), 0)

    def count_refusals_beside_holder(self, other_calls, limiter=None):
        """Have as many waiters as the pool has threads wait for a holder that needs none."""
        from anyio.to_thread import run_sync

        async def hold_for_long():
            with hold("job"):
                await asyncio.sleep(LONG_SECONDS)

        async def wait(limiter):
            await run_sync(run_empty_block, wait_for_job(), limiter=limiter and limiter(1))

        waits = (wait(limiter) for _ in range(THREADS))
        return self.count_refusals([hold_for_long(), *waits, *other_calls])

    def test_waiters_may_fill_a_pool_that_no_other_call_needs(self):
        self.assertEqual(self.count_refusals_beside_holder([]), 0)

    def test_waiters_with_their_own_limiter_go_on_beside_a_busy_pool(self):
        from anyio import CapacityLimiter
        from anyio.to_thread import run_sync

        other_calls = (run_sync(time.sleep, 0.1) for _ in range(10 * THREADS * LONG_SECONDS))
        self.assertEqual(self.count_refusals_beside_holder(other_calls, CapacityLimiter), 0)

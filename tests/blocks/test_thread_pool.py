"""Holds that wait on the threads of AnyIO's pool, as the dependencies of FastAPI do."""

import asyncio
import gc
import threading
import time
import unittest
import weakref
from importlib.util import find_spec

from leasekit import Taken, hold
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase, run_empty_block, write_output
from tests.support.slow import slow


@slow
@unittest.skipUnless(find_spec("fastapi"), "it requires fastapi and uvicorn")
class ThreadPoolTest(HoldTestCase):
    def serve(self, endpoint, dependency):
        """Send six requests at once to a pool of three threads, and count those that get Taken."""
        from anyio.to_thread import current_default_thread_limiter
        from fastapi import Depends, FastAPI

        async def get():
            request = {"type": "http", "method": "GET", "path": "/", "query_string": b""}
            try:
                await app({**request, "headers": []}, None, asyncio.Queue().put)
            except Taken:
                return 1
            return 0

        async def get_all():
            current_default_thread_limiter().total_tokens = 3
            return sum(await asyncio.gather(*(get() for _ in range(6))))

        app = FastAPI()
        app.add_api_route("/", endpoint, dependencies=[Depends(dependency, scope="function")])
        return asyncio.run(get_all())

    def assert_newest_waiters_give_way(self, open_hold):
        def dependency():
            with open_hold() as held:
                yield held.output and write_output(held, "new")

        with self.assertLogs("leasekit", "WARNING") as logs:
            self.assertEqual(self.serve(lambda: None, dependency), 3)
        self.assertEqual(len(logs.records), 3)

    def test_waiters_that_would_deadlock_the_pool_raise_taken(self):
        self.assert_newest_waiters_give_way(lambda: hold("job", wait=TIMEOUT_SECONDS))

    def test_waiters_for_a_file_do_the_same(self):
        names = list("abcdef")
        self.assert_newest_waiters_give_way(
            lambda: hold(names.pop(), output=self.file, wait=TIMEOUT_SECONDS)
        )

    def test_waiters_may_fill_the_pool_if_the_holder_needs_no_thread(self):
        def dependency():
            with hold("job", wait=TIMEOUT_SECONDS):
                yield

        async def endpoint():
            await asyncio.sleep(durations.pop() if durations else 0)

        durations = [2]
        self.assertEqual(self.serve(endpoint, dependency), 0)

    def test_only_the_newest_waiter_gives_way_and_only_in_a_deadlock(self):
        from anyio.to_thread import current_default_thread_limiter, run_sync

        def wait_for_lease(is_waiting):
            manager = hold("job", wait=TIMEOUT_SECONDS)
            manager.tell = lambda reason: is_waiting.set()
            try:
                run_empty_block(manager)
            except Taken:
                return "gave way"
            return "acquired"

        async def start_waiter():
            is_waiting = threading.Event()
            task = asyncio.create_task(run_sync(wait_for_lease, is_waiting))
            await asyncio.to_thread(is_waiting.wait, TIMEOUT_SECONDS)
            return task

        async def leave_behind(waiter_count):
            """Leave a hold through the pool, once waiters and other calls have filled it."""
            requests.append(weakref.ref(asyncio.current_task()))
            current_default_thread_limiter().total_tokens = 4
            manager = hold("job")
            await run_sync(manager.__enter__)
            waiters = [await start_waiter() for _ in range(waiter_count)]
            others = [asyncio.create_task(run_sync(time.sleep, 1)) for _ in range(4 - waiter_count)]
            await asyncio.sleep(0.1)
            await run_sync(manager.__exit__, None, None, None)
            await asyncio.gather(*others)
            return await asyncio.gather(*waiters)

        def are_requests_freed():
            gc.collect()
            return all(request() is None for request in requests)

        requests = []
        with self.assertLogs("leasekit", "WARNING"):
            self.assertEqual(asyncio.run(leave_behind(4)), ["acquired"] * 3 + ["gave way"])
        self.assertEqual(asyncio.run(leave_behind(3)), ["acquired"] * 3)
        self.assertEqual(asyncio.run(leave_behind(0)), [])
        self.wait_until(are_requests_freed)

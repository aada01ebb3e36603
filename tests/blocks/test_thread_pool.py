"""Holds that wait on the threads of AnyIO's pool, as the dependencies of FastAPI do."""

import asyncio
import unittest
from importlib.util import find_spec

from leasekit import Taken, hold
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase, write_output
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

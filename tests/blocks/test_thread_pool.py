"""Holds that wait on the threads of AnyIO's pool, as the dependencies of FastAPI do."""

import asyncio
import time
import unittest
from importlib.util import find_spec

from leasekit import hold
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase
from tests.support.slow import slow


@unittest.skipUnless(find_spec("fastapi"), "it requires fastapi and uvicorn")
class ThreadPoolTest(HoldTestCase):
    @slow
    def test_waiters_leave_the_holder_a_thread_and_restore_the_limit(self):
        from anyio.to_thread import current_default_thread_limiter
        from fastapi import Depends, FastAPI

        def dependency():
            with hold("job", wait=TIMEOUT_SECONDS) as held:
                yield held.epoch

        def endpoint(epoch=Depends(dependency)):  # noqa: B008
            time.sleep(0.05)
            epochs.append(epoch)

        async def serve():
            current_default_thread_limiter().total_tokens = 2
            await asyncio.gather(*(app({**request}, None, asyncio.Queue().put) for _ in range(6)))
            return current_default_thread_limiter().total_tokens

        app, epochs = FastAPI(), []
        app.add_api_route("/", endpoint)
        request = {"type": "http", "method": "GET", "path": "/", "headers": [], "query_string": b""}
        self.assertEqual(asyncio.run(serve()), 2)
        self.assertEqual(epochs, [1, 2, 3, 4, 5, 6])

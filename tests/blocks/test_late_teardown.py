"""A hold in a dependency of FastAPI, which by default ends after the response."""

import asyncio
import gc
import unittest
from contextlib import suppress
from functools import partial
from importlib.util import find_spec
from unittest import mock

from leasekit import coroutines, hold
from tests.support.holds import HoldTestCase, write_output

REQUEST = {"type": "http", "method": "GET", "headers": [], "query_string": b""}


@unittest.skipUnless(find_spec("fastapi"), "it requires fastapi and uvicorn")
class LateTeardownTest(HoldTestCase):
    def count_warnings(self, dependency, set_up=lambda app: None, endpoint=lambda: None, **options):
        """Serve two requests."""
        from fastapi import Depends, FastAPI

        async def send(message):
            statuses.append(message.get("status"))

        app, statuses = FastAPI(), []
        app.add_api_route("/", endpoint, dependencies=[Depends(dependency, **options)])
        set_up(app)
        with mock.patch("leasekit.blocks.late_teardown.get_logger") as get_logger:
            for _ in range(2):
                with suppress(ZeroDivisionError):
                    asyncio.run(app({**REQUEST, "path": "/"}, None, send))
        self.assertEqual(statuses.count(200), 2)
        return get_logger().warning.call_count

    def test_publishing_after_the_response_warns_once(self):
        def dependency():
            with hold("job", output=self.file) as held:
                yield write_output(held, "new")

        self.assertEqual(self.count_warnings(dependency), 1)

    def test_asynchronous_completion_after_the_response_warns_once(self):
        async def dependency(take_name):
            async with coroutines.hold(take_name(), once=True):
                yield

        self.assertEqual(self.count_warnings(partial(dependency, ["a", "b"].pop)), 1)

    def test_override_warns_in_a_process_that_has_frozen_its_objects(self):
        def override():
            with hold("job", output=self.file) as held:
                yield write_output(held, "new")

        def dependency():
            yield

        gc.freeze()
        self.addCleanup(gc.unfreeze)
        count = self.count_warnings(
            dependency, lambda app: app.dependency_overrides.update({dependency: override})
        )
        self.assertEqual(count, 1)

    def test_background_task_that_discards_the_output_warns(self):
        from fastapi import BackgroundTasks

        def dependency():
            with hold("job", output=self.file) as held:
                yield write_output(held, "new")

        def endpoint(tasks: BackgroundTasks):
            tasks.add_task(lambda: 1 / 0)

        self.assertEqual(self.count_warnings(dependency, endpoint=endpoint), 1)

    def test_middleware_with_its_own_awaitable_does_not_hide_the_request(self):
        class Timed:
            def __init__(self, coroutine):
                self.coroutine = coroutine

            def __await__(self):
                return (yield from self.coroutine.__await__())

        def middleware(app):
            return lambda *arguments: Timed(app(*arguments))

        def dependency():
            with hold("job", output=self.file) as held:
                yield write_output(held, "new")

        self.assertEqual(
            self.count_warnings(dependency, lambda app: app.add_middleware(middleware)), 1
        )

    def test_function_scope_does_not_warn(self):
        def dependency():
            with hold("job", output=self.file) as held:
                yield write_output(held, "new")

        self.assertEqual(self.count_warnings(dependency, scope="function"), 0)

    def test_hold_that_ends_early_or_only_locks_does_not_warn(self):
        def dependency():
            with hold("job", output=self.file) as held:
                write_output(held, "new")
            with hold("job"):
                yield

        self.assertEqual(self.count_warnings(dependency), 0)

    def test_response_to_another_request_causes_no_warning(self):
        from fastapi import Depends, FastAPI

        def publish():
            with hold("job", output=self.file) as held:
                yield write_output(held, "new")

        async def publish_in_another_request():
            yield
            await asyncio.create_task(get("/publish"))

        async def get(path):
            await app({**REQUEST, "path": path}, None, asyncio.Queue().put)

        app = FastAPI()
        app.add_api_route(
            "/publish", lambda: None, dependencies=[Depends(publish, scope="function")]
        )
        app.add_api_route("/late", lambda: None, dependencies=[Depends(publish_in_another_request)])
        with self.assertNoLogs("leasekit", "WARNING"):
            asyncio.run(get("/late"))
        self.assertEqual(self.file.read_text(), "new")

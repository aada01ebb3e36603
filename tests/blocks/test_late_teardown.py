"""A hold in a dependency of FastAPI, which by default ends after the response."""

import asyncio
import gc
import unittest
from functools import partial
from importlib.util import find_spec
from unittest import mock

from leasekit import coroutines, hold
from tests.support.holds import HoldTestCase, write_output

REQUEST = {"type": "http", "method": "GET", "headers": [], "query_string": b""}


@unittest.skipUnless(find_spec("fastapi"), "it requires fastapi and uvicorn")
class LateTeardownTest(HoldTestCase):
    def count_warnings(self, dependency, overrides=(), **options):
        """Serve two requests."""
        from fastapi import Depends, FastAPI

        async def send(message):
            statuses.append(message.get("status"))

        app, statuses = FastAPI(), []
        path = f"/{self.id()}"  # each route warns once
        app.add_api_route(path, lambda: None, dependencies=[Depends(dependency, **options)])
        app.dependency_overrides.update(overrides)
        with mock.patch("leasekit.blocks.late_teardown.get_logger") as get_logger:
            for _ in range(2):
                asyncio.run(app({**REQUEST, "path": path}, None, send))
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
        self.assertEqual(self.count_warnings(dependency, {dependency: override}), 1)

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
                write_output(held, "new")

        async def publish_in_another_request():
            yield
            await asyncio.create_task(get("/publish"))

        async def get(path):
            await app({**REQUEST, "path": path}, None, asyncio.Queue().put)

        app = FastAPI()
        app.add_api_route("/publish", publish)
        app.add_api_route("/late", lambda: None, dependencies=[Depends(publish_in_another_request)])
        with self.assertNoLogs("leasekit", "WARNING"):
            asyncio.run(get("/late"))
        self.assertEqual(self.file.read_text(), "new")

"""A hold in a dependency of FastAPI, which by default ends after the response."""

import asyncio
import gc
import unittest
from functools import partial, wraps
from importlib.util import find_spec
from unittest import mock

from leasekit import coroutines, hold
from leasekit.holds import late_teardown
from tests.support.holds import HoldTestCase, write_output


@unittest.skipUnless(find_spec("fastapi"), "it requires fastapi and uvicorn")
class LateTeardownTest(HoldTestCase):
    def count_warnings(self, dependency, set_up=lambda app: None, **options):
        """Serve two requests."""
        from fastapi import APIRouter, Depends, FastAPI

        async def send(message):
            statuses.append(message.get("status"))

        app, statuses = FastAPI(), []
        router = APIRouter()
        router.add_api_route("/", lambda: None)
        app.include_router(router, dependencies=[Depends(dependency, **options)])
        set_up(app)
        request = {"type": "http", "method": "GET", "path": "/", "headers": [], "query_string": b""}
        with mock.patch("leasekit.holds.late_teardown.get_logger") as get_logger:
            for _ in range(2):
                asyncio.run(app({**request}, None, send))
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

    def test_nested_override_warns_in_a_process_that_has_frozen_its_objects(self):
        from fastapi import Depends

        def override():
            with hold("job", output=self.file) as held:
                yield write_output(held, "new")

        def inner():
            yield

        def outer(value=Depends(inner)):  # noqa: B008
            pass

        def set_up(app):
            app.dependency_overrides[inner] = override
            gc.freeze()
            self.addCleanup(gc.unfreeze)

        self.assertEqual(self.count_warnings(outer, set_up), 1)

    def test_decorated_dependency_warns(self):
        def dependency():
            with hold("job", output=self.file) as held:
                yield write_output(held, "new")

        @wraps(dependency)
        def decorated():
            yield from dependency()

        self.assertEqual(self.count_warnings(decorated), 1)

    @mock.patch("leasekit.holds.late_teardown._list_uses", side_effect=AttributeError)
    def test_unknown_internals_of_fastapi_do_not_prevent_publishing(self, list_uses):
        def dependency():
            with hold("job", output=self.file) as held:
                yield write_output(held, "new")

        self.count_warnings(dependency)
        self.assertEqual(self.file.read_text(), "new")

    def test_release_without_scope_warns_unless_it_ends_dependencies_first(self):
        def dependency():
            with hold("job", output=self.file) as held:
                yield write_output(held, "new")

        for version, count in ("0.105.0", 1), ("0.106.0", 0), ("0.117.1", 0), ("0.118.0", 1):
            with (
                self.subTest(version),
                mock.patch("fastapi.__version__", version),
                mock.patch.object(late_teardown, "_list_uses", return_value=[(dependency, None)]),
            ):
                late_teardown._check_dependency.cache_clear()
                self.assertEqual(self.count_warnings(dependency, scope="function"), count)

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

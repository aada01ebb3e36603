"""The hook that `work` runs around each job."""

import asyncio
import sqlite3
import threading
from contextlib import asynccontextmanager, closing, contextmanager, suppress

from leasekit import add, coroutines, result, sql, status
from tests.project.documentation import requires_leasekit_sql
from tests.support.queues import QueueTestCase


class AroundTest(QueueTestCase):
    def run_worker(self, handler, around):
        return self.work(handler, around=around, attempts=1, concurrency=2)

    def test_hook_surrounds_each_handler_on_its_thread(self):
        @contextmanager
        def around(held):
            local.session = held.name
            try:
                yield
            finally:
                closed.append(local.session)

        def handler(held):
            return {"good": local.session}[held.name]

        local, closed = threading.local(), []
        add("good", "bad")
        self.assertEqual(self.run_worker(handler, around), ["bad"])
        self.assertEqual((result("good"), sorted(closed)), ("good", ["bad", "good"]))

    def test_error_in_the_hook_fails_the_attempt(self):
        @contextmanager
        def around(held):
            if held.name == "enter":
                raise OSError("enter")
            yield
            raise OSError("exit")

        add("enter", "exit")
        self.run_worker(lambda held: None, around)
        reasons = [job.reason for job in status().jobs]
        self.assertCountEqual(reasons, ["OSError: enter", "OSError: exit"])

    def test_hook_cannot_turn_a_failure_into_a_success(self):
        add("job")
        self.assertEqual(
            self.run_worker(lambda held: 1 / 0, lambda held: suppress(Exception)), ["job"]
        )
        self.assertIn("ZeroDivisionError", status().jobs[0].reason)

    @requires_leasekit_sql
    def test_hook_cannot_hide_a_fenced_transaction_that_is_left_open(self):
        @contextmanager
        def around(held):
            with closing(sqlite3.connect(self.folder / "app.db")) as connection:
                sql.create_tables(connection)
                connections.append(connection)
                yield

        connections = []
        add("job")
        self.assertEqual(
            self.run_worker(lambda held: sql.fence(*connections, held), around), ["job"]
        )
        self.assertIn("still open", status().jobs[0].reason)

    def test_hook_that_is_not_callable_is_refused_before_any_job(self):
        add("job")
        self.assertRaises(TypeError, self.run_worker, print, suppress(OSError))
        self.assertEqual(self.jobs(), [("job", "open", 0)])


class AsyncAroundTest(AroundTest):
    def run_worker(self, handler, around):
        async def async_handler(held):
            return handler(held)

        return asyncio.run(coroutines.work(async_handler, around=around, attempts=1))

    def test_hook_can_be_asynchronous(self):
        @asynccontextmanager
        async def around(held):
            steps.append("enter")
            yield
            await asyncio.sleep(0)
            steps.append("exit")

        steps = []
        add("job")
        self.run_worker(lambda held: steps.append("handler"), around)
        self.assertEqual(steps, ["enter", "handler", "exit"])

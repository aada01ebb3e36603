"""`fence` and `record_once` beside the steps of effects, and in an attempt that was stopped."""

import asyncio
import sqlite3
from contextlib import suppress
from unittest import mock

from leasekit import LeaseLost, add, coroutines, sql
from leasekit.queue.worker.loop import Worker
from tests.sql.support import SqlTestCase


class StepTest(SqlTestCase):
    def test_repeatable_effect_can_use_its_step_again_after_a_failure(self):
        def store(key):
            results.append(self.app.write_once(held, "row"))
            return 1 / (len(results) - 1)

        results = []
        with self.hold(once=True) as held:
            with suppress(ZeroDivisionError):
                held.effect("store", store, repeat=True)
            held.effect("store", store, repeat=True)
        self.assertEqual(results, [True, False])

    def test_work_can_start_again_after_a_fence_has_failed_or_another_database_has_rolled_back(
        self,
    ):
        def fail_to_fence():
            self.do_not_wait_for_locks(self.app)
            with self.paused_writer("other"):
                self.assertRaises(sqlite3.OperationalError, self.app.write, held, "locked")

        def roll_back_elsewhere():
            other = self.connect_sqlite(":memory:")
            sql.create_tables(other)
            sql.fence(other, held)
            other.rollback()

        with self.hold(once=True) as held:
            self.app.write_once(held, "row")
            for interruption in fail_to_fence, roll_back_elsewhere:
                interruption()
                self.assertIs(self.app.write_once(held, "row"), False)

    def test_step_can_commit_on_a_connection_that_is_always_in_a_transaction(self):
        def store(key):
            self.app.write(held, "row")
            self.app.execute("BEGIN")  # as `autocommit=False` does

        with self.hold(once=True) as held:
            held.effect("store", store)
        self.assertEqual(self.items(), ["row"])

    def test_asynchronous_tool_is_not_blamed_for_a_write_after_a_concurrent_one(self):
        async def main():
            async with coroutines.hold("job", once=True) as held:

                @held.tool(once_per=["seconds"])
                async def wait(seconds: float):
                    await asyncio.sleep(seconds)

                async def handle(seconds):
                    await wait(seconds)
                    self.app.insert(seconds)

                with self.app.begin():
                    sql.fence(self.app.connection, held)
                    await asyncio.gather(handle(0.01), handle(0.1))

        asyncio.run(main())
        self.assertEqual(self.items(), ["0.01", "0.1"])

    def test_step_that_is_used_twice_gives_its_job_up_at_once(self):
        add("job")
        self.work(lambda held: [self.app.write_once(held, "row") for _ in "ab"])
        self.assertEqual(self.jobs("state, attempts"), [("given up", 1)])

    def import_rows(self, held, steps):
        """Write a row for each step, and roll back that of "bad"."""
        for step in steps:
            with suppress(ZeroDivisionError), self.app.begin():
                sql.fence(self.app.connection, held)
                if sql.record_once(self.app.connection, held, step):
                    self.app.insert(step)
                    if step == "bad":
                        raise ZeroDivisionError

    def test_step_that_is_used_twice_around_a_rollback_gives_its_job_up(self):
        add("twice", payload=["a", "bad", "a"])
        add("restarts", payload=["a", "bad", "b", "a", "bad", "b"])
        self.work(lambda held: self.import_rows(held, held.payload))
        self.assertEqual(self.jobs("state, attempts"), [("given up", 1), ("done", 1)])
        self.assertIn("skip_repeats=True", self.jobs("reason")[0][0])

    def test_step_that_is_used_twice_fails_the_work_even_if_that_is_caught(self):
        with self.assertRaisesRegex(ValueError, "already used"), self.hold(once=True) as held:
            self.app.call("fence", held)
            for step in "aba":
                with suppress(ValueError):
                    if self.app.call("record_once", held, step):
                        self.app.insert(step)
        self.assertEqual(self.items(), [])

    def test_asynchronous_step_is_not_blamed_for_the_write_of_another_task(self):
        async def read(key):
            await asyncio.sleep(0.05)

        async def write(key=None):
            await asyncio.sleep(0.02)
            self.app.insert("row")

        async def main():
            async with coroutines.hold("job", once=True) as held:
                with self.app.begin():
                    sql.fence(self.app.connection, held)
                    await asyncio.gather(held.effect("read", read), write())
                    with self.assertRaisesRegex(RuntimeError, "written rows"):
                        await held.effect("write", write, repeat=True)

        asyncio.run(main())

    def test_attempt_that_its_worker_has_stopped_can_fence_only_inside_a_step(self):
        def handler(held):
            def step(key):
                workers[0].interrupt()
                self.app.write(held, "step")

            held.effect("step", step)
            with suppress(LeaseLost):
                self.app.write(held, "handler")

        def run(worker, executor, run=Worker.run):
            workers.append(worker)
            return run(worker, executor)

        workers = []
        add("job")
        with mock.patch.object(Worker, "run", run):
            self.work(handler)
        self.assertEqual(self.items(), ["step"])

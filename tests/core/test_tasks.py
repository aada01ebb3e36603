"""Asyncio tasks and generators share a connection, and are suspended inside its blocks."""

import asyncio
import gc
import random
import sqlite3
import sys
import types
from contextlib import (
    AsyncExitStack,
    ExitStack,
    asynccontextmanager,
    closing,
    contextmanager,
    suppress,
)
from unittest import mock

from leases import Fenced, FencedSink, LeaseLost, take_over
from tests.support.core import DatabaseTest
from tests.support.slow import slow

SCHEDULES = 300
REFUSALS = Fenced, LeaseLost, RuntimeError, sqlite3.Error


class SharedTableTestCase(DatabaseTest):
    def setUp(self):
        super().setUp()
        self.leases = self.table(timeout=0)
        self.fenced = FencedSink(self.leases)
        with self.leases.together() as connection:
            connection.execute("CREATE TABLE work (id)")

    def work(self):
        return {each for (each,) in self.stored("SELECT id FROM work")}


class OpenerTestCase(SharedTableTestCase):
    def write(self):
        return self.fenced.write("r", 1, "v")

    def empty_block(self):
        with self.leases.together():
            pass

    def open_and_yield(self):
        with self.leases.together() as connection:
            yield connection

    def assert_refused(self, call=None):
        self.assertRaisesRegex(RuntimeError, "suspended", call or self.write)


class SuspendedOpenerTest(OpenerTestCase):
    def test_every_call_is_refused_under_any_event_loop(self):
        @types.coroutine
        def pause(value):
            yield value

        async def task():
            with self.leases.together() as connection:
                await pause(connection)
                self.write()

        lease = self.leases.claim("r", "A", now=0, ttl=10)
        coroutine = task()
        connection = coroutine.send(None)
        for call in (
            self.write,
            self.empty_block,
            lambda: self.leases.get("r"),
            lambda: self.leases.renew(lease, now=0, ttl=20),
            lambda: connection.execute("SELECT 1"),
            lambda: connection.cursor().executemany("INSERT INTO work VALUES (?)", [[1]]),
        ):
            self.assert_refused(call)
        self.assertRaises(StopIteration, coroutine.send, None)
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 1, 0, "v")])

    def test_block_of_a_finished_task_is_refused(self):
        async def enter():
            stack.enter_context(self.leases.together())

        with ExitStack() as stack:
            asyncio.run(enter())
            self.assert_refused()

    def test_consumer_of_a_generator_is_refused(self):
        def pipeline():
            for _ in self.open_and_yield():
                yield self.write()

        def wrapped():
            with contextmanager(self.open_and_yield)():
                yield

        self.assert_refused(lambda: [self.write() for _ in self.open_and_yield()])
        self.assert_refused(lambda: list(self.write() for _ in self.open_and_yield()))  # noqa: C400
        self.assert_refused(lambda: list(pipeline()))
        self.assert_refused(contextmanager(pipeline)().__enter__)
        self.assert_refused(lambda: [self.write() for _ in wrapped()])

    def test_consumer_of_an_asynchronous_generator_is_refused(self):
        async def rows():
            with self.leases.together():
                yield

        async def consume():
            async for _ in rows():
                self.assert_refused()

        asyncio.run(consume())

    def test_other_greenlet_is_refused(self):
        greenlet = mock.Mock(**{"getcurrent.return_value": "first"})
        with mock.patch.dict(sys.modules, greenlet=greenlet), self.leases.together():
            self.write()
            greenlet.getcurrent.return_value = "second"
            self.assert_refused()

    def test_suspended_nested_block_refuses_calls_and_keeps_the_outer_one_from_committing(self):
        with closing(self.open_and_yield()) as nested:
            with self.assertRaisesRegex(sqlite3.ProgrammingError, "ended before a block nested"):
                with self.leases.together():
                    self.write()
                    next(nested)
                    self.assert_refused()
            self.assert_refused(self.empty_block)  # whose transaction the nested block would join
            self.assertRaisesRegex(sqlite3.ProgrammingError, "nested", next, nested)
        self.assertEqual(self.stored_sink_rows(), [])
        self.assertEqual(self.write(), "written")


class RunningOpenerTest(OpenerTestCase):
    def test_context_manager_can_wrap_a_block(self):
        def delegate():
            yield from self.open_and_yield()

        def wrap_twice():
            with contextmanager(delegate)():
                yield

        for function in self.open_and_yield, delegate, wrap_twice:
            with contextmanager(function)():
                self.assertTrue(self.write())

    def test_asynchronous_context_manager_lends_the_block_only_to_its_task(self):
        @asynccontextmanager
        async def wrapper():
            with self.leases.together():
                yield

        async def other_task():
            self.assert_refused()

        async def main():
            async with AsyncExitStack() as stack:
                await stack.enter_async_context(wrapper())
                await asyncio.create_task(other_task())
                return self.write()

        self.assertEqual(asyncio.run(main()), "written")

    def test_class_can_enter_a_block_through_a_helper_or_an_awaitable(self):
        generator, stack = self.open_and_yield(), ExitStack()

        async def enter():
            stack.enter_context(self.leases.together())

        class Wrapper:
            def __enter__(self):
                (lambda: next(generator))()

            def __await__(self):
                yield from enter().__await__()

        async def main():
            with stack:
                await Wrapper()
                return self.write()

        with closing(generator):
            Wrapper().__enter__()
            self.assertEqual(self.write(), "written")
        self.assertEqual(asyncio.run(main()), "written")

    def test_block_that_its_task_has_abandoned_is_collected(self):
        async def abandon():
            stack = ExitStack()
            stack.enter_context(self.leases.together())

        asyncio.run(abandon())
        gc.collect()
        self.assertEqual(self.write(), "written")

    def test_fixture_can_wrap_a_block(self):
        pytest = {"__name__": "_pytest.fixtures"}
        exec("def set_up(fixture): next(fixture)", pytest)
        with closing(self.open_and_yield()) as fixture:
            pytest["set_up"](fixture)
            self.assertEqual(self.write(), "written")

    def test_generator_expression_can_enter_a_block(self):
        with ExitStack() as stack:
            (_,) = (stack.enter_context(each.together()) for each in [self.leases])
            self.assertEqual(self.write(), "written")

    def test_block_can_run_an_event_loop(self):
        async def write():
            return self.write()

        with self.leases.together():
            self.assertEqual(asyncio.run(write()), "written")


class Schedule:
    """Three tasks await at random places in their blocks, while a rival takes their leases over.

    Attributes:
        acknowledged: The rows of the blocks that have ended without an exception.
        stale: The rows that a task has inserted after the takeover of its lease.
    """

    def __init__(self, test, seed):
        self.acknowledged, self.stale = set(), set()
        self._test = test
        self._random = random.Random(seed)
        self._names = [f"{seed}/{letter}" for letter in "abc"]
        self._in_block, self._taken_over = set(), set()

    async def run(self):
        tasks = [asyncio.create_task(self._work(name)) for name in self._names]
        while not all(task.done() for task in tasks):
            await asyncio.sleep(0)
            if self._random.random() < 0.5:
                with suppress(RuntimeError):
                    self._test.leases.get("r")
            if self._random.random() < 0.3:
                self._take_over(self._random.choice(self._names))
            if not self._in_block:
                self._test.rival.advance("unlocked", 1)
        await asyncio.gather(*tasks)

    def _take_over(self, name):
        rival = self._test.rival
        with suppress(sqlite3.OperationalError, RuntimeError):  # a block has the write lock
            if take_over(rival, FencedSink(rival), name, "rival", now=10, ttl=10):
                self._taken_over.add(name)

    async def _pause(self, longest):
        for _ in range(self._random.randint(0, longest)):
            await asyncio.sleep(0)

    async def _work(self, name):
        table, sink = self._test.leases, self._test.fenced
        lease = take_over(table, sink, name, "task", now=0, ttl=10)
        await asyncio.sleep(0)  # until each task has its lease
        await self._pause(8)
        block = self._random.choice([table.guard(lease, now=0), sink.transaction(name, 1)])
        rows = [f"{name}/{number}" for number in range(2)]
        self._in_block.add(name)
        with suppress(*REFUSALS, InterruptedError):
            with block as connection:
                for row in rows:
                    if name in self._taken_over:
                        self.stale.add(row)
                    connection.execute("INSERT INTO work VALUES (?)", [row])
                    await self._pause(2)
                if self._random.random() < 0.2:
                    raise InterruptedError
            self.acknowledged.update(rows)
        self._in_block.remove(name)


@slow
class InterleavingTest(SharedTableTestCase):
    def test_every_block_is_atomic_and_fenced(self):
        self.rival = self.table(timeout=0)
        for seed in range(SCHEDULES):
            schedule = Schedule(self, seed)
            asyncio.run(schedule.run())
            stored = {row for row in self.work() if row.startswith(f"{seed}/")}
            self.assertEqual(stored, schedule.acknowledged, seed)
            self.assertEqual(stored & schedule.stale, set(), seed)
        self.assertGreater(len(self.work()), SCHEDULES)

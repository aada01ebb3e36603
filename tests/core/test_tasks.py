"""Asyncio tasks and generators share a connection, and are suspended inside its blocks."""

import asyncio
import random
import sqlite3
import warnings
from contextlib import ExitStack, closing, contextmanager, suppress

from leases import Fenced, FencedSink, LeaseLost, take_over
from tests.support.core import DatabaseTest
from tests.support.inner_calls import call_at_each_point
from tests.support.slow import slow

SCHEDULES = 300
REFUSALS = Fenced, LeaseLost, RuntimeWarning, sqlite3.Error


@contextmanager
def recorded_warnings(action="always"):
    with warnings.catch_warnings(record=True) as recorded:
        warnings.simplefilter("ignore")
        warnings.simplefilter("always", RuntimeWarning)
        warnings.filterwarnings(action, "another task has a", RuntimeWarning)
        yield recorded


class SharedTableTestCase(DatabaseTest):
    def setUp(self):
        super().setUp()
        self.leases = self.table(timeout=0)
        self.fenced = FencedSink(self.leases)
        with self.leases.together() as connection:
            connection.execute("CREATE TABLE work (id)")

    def work(self):
        return {each for (each,) in self.stored("SELECT id FROM work")}


class WarningTest(SharedTableTestCase):
    def warnings_of(self, call):
        """Let another task make a call while this one's block is open."""

        async def other_task():
            call()

        async def main():
            with self.leases.together():
                await asyncio.create_task(other_task())

        with recorded_warnings() as recorded:
            asyncio.run(main())
        return [warning.filename for warning in recorded]

    def empty_block(self):
        with self.leases.together():
            pass

    def test_write_and_block_warn_at_the_callers_line_and_still_join(self):
        self.assertEqual(self.warnings_of(self.empty_block), [__file__])
        self.assertEqual(self.warnings_of(lambda: self.fenced.write("r", 1, "v")), [__file__])
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 1, 0, "v")])

    def test_read_and_renewal_do_not_warn(self):
        lease = self.leases.claim("r", "A", now=0, ttl=10)
        self.assertEqual(self.warnings_of(lambda: self.leases.get("r")), [])
        self.assertEqual(self.warnings_of(lambda: self.leases.renew(lease, now=0, ttl=20)), [])
        self.assertEqual(self.stored(), [("r", "A", 1, 20, None)])

    def test_block_of_a_finished_task_still_warns(self):
        async def enter():
            stack.enter_context(self.leases.together())

        async def write():
            self.assertRaises(RuntimeWarning, self.fenced.write, "r", 1, "v")

        for _ in range(10):  # the second task often gets the address of the first
            with closing(asyncio.new_event_loop()) as loop, ExitStack() as stack:
                loop.run_until_complete(enter())
                with recorded_warnings("error"):
                    loop.run_until_complete(write())

    def test_block_around_an_event_loop_does_not_warn(self):
        async def write():
            return self.fenced.write("r", 1, "v")

        with recorded_warnings() as recorded, self.leases.together():
            self.assertEqual(asyncio.run(write()), "written")
        self.assertEqual(recorded, [])


class OutlivingBlockTest(SharedTableTestCase):
    def start_outliving_block(self):
        """Return a generator whose block has outlived the one that it joined."""

        def insert_each():
            with self.leases.together() as connection:
                while value := (yield):
                    connection.execute("INSERT INTO work VALUES (?)", [value])

        generator = insert_each()
        with self.leases.together():
            next(generator)
            generator.send("joined")
        return generator

    def test_block_that_lost_nothing_only_warns(self):
        generator = self.start_outliving_block()
        with self.assertWarnsRegex(RuntimeWarning, "outlived"):
            next(generator, None)
        self.assertEqual(self.work(), {"joined"})

    def test_block_that_ends_inside_a_later_one_warns_and_leaves_it_alone(self):
        generator = self.start_outliving_block()
        with self.leases.together() as connection, self.assertWarns(RuntimeWarning):
            connection.execute("INSERT INTO work VALUES ('later')")
            next(generator, None)
        self.assertEqual(self.work(), {"joined", "later"})

    def test_unfenced_sql_is_rolled_back_however_the_block_ends(self):
        def finish(generator):
            self.assertRaisesRegex(sqlite3.ProgrammingError, "outlived", next, generator)

        for end in finish, lambda generator: generator.close():
            generator = self.start_outliving_block()
            self.leases.get("r")  # until then, the SQL would be denied
            generator.send("unfenced")
            end(generator)
            self.assert_usable()
            self.assertEqual(self.work(), {"joined"})

    @slow
    def test_collecting_the_block_does_not_disturb_a_call(self):
        generators = []
        for outcomes in call_at_each_point(
            lambda: self.leases.advance("r", len(generators)),
            lambda: generators[-1].close(),
            prepare=lambda: generators.append(self.start_outliving_block()),
            depth=1,
        ):
            self.assertIs(outcomes.outer, True, outcomes)
        generators[-1].close()


class Schedule:
    """Three tasks await at random places in their blocks, while a rival takes their leases over.

    Attributes:
        acknowledged: The rows of the blocks that have ended without an exception.
        stale: The rows that a task has inserted after the takeover of its lease.
        has_overlapped: Whether a task has begun its block while another one's was open.
    """

    def __init__(self, test, seed):
        self.acknowledged, self.stale, self.has_overlapped = set(), set(), False
        self._test = test
        self._random = random.Random(seed)
        self._names = [f"{seed}/{letter}" for letter in "abc"]
        self._in_block, self._taken_over = set(), set()

    async def run(self):
        tasks = [asyncio.create_task(self._work(name)) for name in self._names]
        while not all(task.done() for task in tasks):
            await asyncio.sleep(0)
            if self._random.random() < 0.5:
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
        self.has_overlapped |= bool(self._in_block)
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
    def play_schedules(self, action):
        """Yield each schedule's seed, the schedule, its stored rows, and whether it warned."""
        self.rival = self.table(timeout=0)
        for seed in range(SCHEDULES):
            schedule = Schedule(self, seed)
            with recorded_warnings(action) as recorded:
                asyncio.run(schedule.run())
            stored = {row for row in self.work() if row.startswith(f"{seed}/")}
            yield seed, schedule, stored, bool(recorded)

    def test_with_the_filter_every_block_is_atomic_and_fenced(self):
        for seed, schedule, stored, _ in self.play_schedules("error"):
            self.assertEqual(stored, schedule.acknowledged, seed)
            self.assertEqual(stored & schedule.stale, set(), seed)

    def test_without_it_only_overlapping_blocks_warn_and_none_commits_a_stale_write(self):
        wrong_results = 0
        for seed, schedule, stored, has_warned in self.play_schedules("always"):
            self.assertLessEqual(has_warned, schedule.has_overlapped, seed)
            self.assertEqual(stored & schedule.stale, set(), seed)
            if stored != schedule.acknowledged:
                self.assertTrue(has_warned, seed)
                wrong_results += 1
        self.assertGreater(wrong_results, 0)

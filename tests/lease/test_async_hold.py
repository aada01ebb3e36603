"""`async with` a hold: what the loop does meanwhile, and how it is given back.

python3 -m unittest tests.lease.test_async_hold
"""

from __future__ import annotations

import asyncio
import os
import sqlite3
import unittest
from contextlib import closing
from typing import Final

from leasekit.coroutines import HOLD_THREADS, Done, Taken, hold
from leases import FencedSink, LeaseLost
from tests.support.holds import LIMIT, HoldTest, write

INTERRUPTED: Final = """
import asyncio, signal
from leasekit.coroutines import hold

async def work(name):
    async with hold(name):
        print(name, flush=True)
        while True:  # Python misses a signal that comes as its loop falls asleep
            await asyncio.sleep(0.1)

async def main():
    await asyncio.gather(*map(work, "abcde"))

signal.signal(signal.SIGINT, signal.default_int_handler)  # a job in the background ignores it
asyncio.run(main())
"""


class BlockTest(HoldTest):
    """Blocks of coroutines, and their ends."""

    def test_a_run_is_done_once_and_its_file_replaced(self) -> None:
        async def main() -> None:
            async with hold("run", output=self.file, once=True) as held:
                with self.assertRaises(Taken):
                    async with hold("run"):
                        self.fail("two hold it")
                write(held, "new")
            self.assertEqual(self.file.read_text(), "new")
            with self.assertRaises(Done):
                async with hold("run"):
                    self.fail("it was done")

        asyncio.run(main())
        self.assertEqual(
            self.rows("SELECT epoch, result FROM lease WHERE result > ''"), [(1, "done")]
        )

    def test_one_object_holds_one_block_at_a_time(self) -> None:
        async def main() -> None:
            holding = hold("job", output=self.file, wait=LIMIT)
            for text in "new", "newer":
                async with holding as held:
                    with self.assertRaisesRegex(RuntimeError, "already in use; create a new one"):
                        async with holding:
                            self.fail("it was entered twice")
                    write(held, text)
                self.assertEqual(self.file.read_text(), text)

        asyncio.run(main())
        self.assert_given_back("job")

    def test_more_than_there_are_threads_wait_for_each_other(self) -> None:
        epochs = []

        async def work() -> None:
            async with hold("job", wait=LIMIT) as held:
                epochs.append(held.epoch)
                await asyncio.sleep(0)

        async def main() -> None:
            await asyncio.gather(*(work() for _ in range(HOLD_THREADS + 2)))

        asyncio.run(main())
        self.assertEqual(epochs, [*range(1, HOLD_THREADS + 3)])
        self.assert_given_back("job")

    def test_an_exception_publishes_nothing(self) -> None:
        async def main() -> None:
            async with hold("job", output=self.file) as held:
                write(held, "half")
                raise ZeroDivisionError

        self.assertRaises(ZeroDivisionError, asyncio.run, main())
        self.assertFalse(self.file.exists())
        self.assert_given_back("job", self.file_resource)

    def test_a_loss_is_told_as_the_block_ends(self) -> None:
        async def main() -> None:
            async with hold("run", once=True):
                with FencedSink(self.db) as sink:
                    sink.seal("run", 9)

        self.assertRaises(LeaseLost, asyncio.run, main())

    def test_wrong_arguments_are_refused_as_it_is_entered(self) -> None:
        async def main() -> None:
            async with hold("job", ttl=-1):
                self.fail("it began")

        self.assertRaises(ValueError, asyncio.run, main())


class LoopTest(HoldTest):
    """A busy database, and whoever is cancelled."""

    def test_the_loop_goes_on_while_the_database_is_busy(self) -> None:
        async def work() -> None:
            async with hold("job"):
                pass

        async def main() -> None:
            await work()  # the tables are there
            with closing(sqlite3.connect(self.db, isolation_level=None)) as other:
                other.execute("BEGIN IMMEDIATE")
                working = asyncio.create_task(work())
                await asyncio.wait([working], timeout=0.2)
                self.assertFalse(working.done())
                other.execute("COMMIT")  # which only a loop that goes on can do
            await working

        asyncio.run(main())
        self.assertEqual(self.rows("SELECT epoch, deadline FROM lease"), [(2, 0)])

    def test_who_is_cancelled_gives_back_before_the_next_line(self) -> None:
        async def main() -> None:
            begun = asyncio.Event()

            async def work() -> None:
                async with hold("job", output=self.file):
                    begun.set()
                    await asyncio.sleep(LIMIT)

            working = asyncio.create_task(work())
            await begun.wait()
            working.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await working
            self.assert_given_back("job", self.file_resource)

        asyncio.run(main())

    def test_who_is_cancelled_while_it_is_taken_gives_back(self) -> None:
        async def work() -> None:
            async with hold("job"):
                self.fail("it began")

        async def main() -> None:
            with closing(sqlite3.connect(self.db, isolation_level=None)) as other:
                other.execute("CREATE TABLE document (value)")
                other.execute("BEGIN IMMEDIATE")
                working = asyncio.create_task(work())
                for _ in range(3):
                    await asyncio.wait([working], timeout=0.1)
                    working.cancel()
                other.execute("COMMIT")
            with self.assertRaises(asyncio.CancelledError):
                await working
            self.assert_given_back("job")

        asyncio.run(main())

    def test_who_is_cancelled_while_others_hold_it_waits_no_longer(self) -> None:
        async def wait() -> None:
            async with hold("job", wait=10 * LIMIT):
                self.fail("two hold it")

        async def main() -> None:
            async with hold("job"):
                with self.assertRaises(asyncio.TimeoutError):
                    await asyncio.wait_for(wait(), 0.3)
            self.assert_given_back("job")

        asyncio.run(main())

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_ctrl_c_gives_back_what_is_held(self) -> None:
        self.assertEqual(sorted(self.interrupted(INTERRUPTED, 5)), [*"abcde"])
        self.assert_given_back(*"abcde")

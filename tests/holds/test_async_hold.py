"""`async with hold` does not block the event loop, and releases its lease when cancelled."""

import asyncio
import os
import sqlite3
import unittest
from contextlib import closing

from leasekit.coroutines import HOLD_THREADS, Done, Taken, hold
from leases import FencedSink, LeaseLost
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase, write_output
from tests.support.slow import slow

HOLD_UNTIL_INTERRUPTED = """
import asyncio, signal
from leasekit.coroutines import hold

async def work(name):
    async with hold(name):
        print(name, flush=True)
        while True:  # a signal that arrives just before select() does not wake the event loop
            await asyncio.sleep(0.1)

async def main():
    await asyncio.gather(*map(work, "abcde"))

signal.signal(signal.SIGINT, signal.default_int_handler)  # background processes ignore SIGINT
asyncio.run(main())
"""


class AsyncHoldTest(HoldTestCase):
    def test_once_publishes_the_output_and_refuses_a_second_run(self):
        async def main():
            async with hold("run", output=self.file, once=True) as held:
                with self.assertRaises(Taken):
                    async with hold("run"):
                        self.fail("acquired a lease that is already held")
                write_output(held, "new")
            self.assertEqual(self.file.read_text(), "new")
            with self.assertRaises(Done):
                async with hold("run"):
                    self.fail("a completed run was repeated")

        asyncio.run(main())
        self.assertEqual(
            self.rows("SELECT epoch, result FROM lease WHERE result > ''"), [(1, "done")]
        )

    def test_holding_is_reusable_but_not_reentrant(self):
        async def main():
            manager = hold("job", output=self.file, wait=TIMEOUT_SECONDS)
            for text in "new", "newer":
                async with manager as held:
                    with self.assertRaisesRegex(RuntimeError, "already in use; create a new one"):
                        async with manager:
                            self.fail("it was entered twice")
                    write_output(held, text)
                self.assertEqual(self.file.read_text(), text)

        asyncio.run(main())
        self.assert_released("job")

    @slow
    def test_more_waiters_than_threads_do_not_deadlock(self):
        epochs = []

        async def work():
            async with hold("job", wait=TIMEOUT_SECONDS) as held:
                epochs.append(held.epoch)
                await asyncio.sleep(0)

        async def main():
            await asyncio.gather(*(work() for _ in range(HOLD_THREADS + 2)))

        asyncio.run(main())
        self.assertEqual(epochs, [*range(1, HOLD_THREADS + 3)])
        self.assert_released("job")

    def test_exception_publishes_nothing(self):
        async def main():
            async with hold("job", output=self.file) as held:
                write_output(held, "half")
                raise ZeroDivisionError

        self.assertRaises(ZeroDivisionError, asyncio.run, main())
        self.assertFalse(self.file.exists())
        self.assert_released("job", self.file_resource)

    def test_lost_lease_raises_on_exit(self):
        async def main():
            async with hold("run", once=True):
                with FencedSink(self.db) as sink:
                    sink.seal("run", 9)

        self.assertRaises(LeaseLost, asyncio.run, main())

    def test_invalid_argument_raises_on_entry(self):
        async def main():
            async with hold("job", ttl=-1):
                self.fail("the block must not run")

        self.assertRaises(ValueError, asyncio.run, main())


@slow
class EventLoopTest(HoldTestCase):
    """Blocking and task cancellation."""

    def test_locked_database_does_not_block_the_event_loop(self):
        async def work():
            async with hold("job"):
                pass

        async def main():
            await work()  # creates the tables
            with closing(sqlite3.connect(self.db, isolation_level=None)) as blocker:
                blocker.execute("BEGIN IMMEDIATE")
                task = asyncio.create_task(work())
                await asyncio.wait([task], timeout=0.2)
                self.assertFalse(task.done())
                blocker.execute("COMMIT")  # not reached if the event loop is blocked
            await task

        asyncio.run(main())
        self.assertEqual(self.rows("SELECT epoch, deadline FROM lease"), [(2, 0)])

    def test_cancelled_task_releases_its_leases_before_it_finishes(self):
        async def main():
            started = asyncio.Event()

            async def work():
                async with hold("job", output=self.file):
                    started.set()
                    await asyncio.sleep(TIMEOUT_SECONDS)

            task = asyncio.create_task(work())
            await started.wait()
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task
            self.assert_released("job", self.file_resource)

        asyncio.run(main())

    def test_task_cancelled_during_acquisition_releases_the_lease(self):
        async def work():
            async with hold("job"):
                self.fail("the block must not run")

        async def main():
            with closing(sqlite3.connect(self.db, isolation_level=None)) as blocker:
                blocker.execute("CREATE TABLE document (value)")
                blocker.execute("BEGIN IMMEDIATE")
                task = asyncio.create_task(work())
                for _ in range(3):
                    await asyncio.wait([task], timeout=0.1)
                    task.cancel()
                blocker.execute("COMMIT")
            with self.assertRaises(asyncio.CancelledError):
                await task
            self.assert_released("job")

        asyncio.run(main())

    def test_cancellation_stops_the_wait_for_a_held_lease(self):
        async def wait():
            async with hold("job", wait=10 * TIMEOUT_SECONDS):
                self.fail("acquired a lease that is already held")

        async def main():
            async with hold("job"):
                with self.assertRaises(asyncio.TimeoutError):
                    await asyncio.wait_for(wait(), 0.3)
            self.assert_released("job")

        asyncio.run(main())

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_ctrl_c_releases_all_leases(self):
        self.assertEqual(
            sorted(self.run_and_interrupt(HOLD_UNTIL_INTERRUPTED, after_lines=5)), [*"abcde"]
        )
        self.assert_released(*"abcde")

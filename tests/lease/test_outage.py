"""A database that does not answer: whoever waits for a name waits for that, too.

python3 -m unittest tests.lease.test_outage
"""

from __future__ import annotations

import asyncio
import os
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as StillRunning
from contextlib import closing
from unittest import mock

from leasekit import Taken, coroutines, hold
from leasekit.backends.sqlite import SQLiteBackend, SQLiteSession
from leasekit.lease.keeper import LeaseKeeper
from leasekit.queue.api import add, cancel
from leases import LeaseTable
from tests.support.commands import CommandTest
from tests.support.holds import LIMIT, SHORT, HoldTest, enter

LOCKED = sqlite3.OperationalError("database is locked")


class BusyTest(HoldTest):
    """A file on which somebody else has a transaction open for long."""

    def setUp(self) -> None:
        super().setUp()
        enter(hold("job"))  # the tables are there
        self.other = sqlite3.connect(self.db, isolation_level=None)
        self.addCleanup(self.other.close)
        self.other.execute("BEGIN IMMEDIATE")

    def test_it_is_waited_for_like_a_rival(self) -> None:
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(enter, hold("job", ttl=SHORT, wait=LIMIT))
            try:
                self.assertRaises(StillRunning, waiting.result, 3 * SHORT)
            finally:
                self.other.execute("ROLLBACK")
            self.assertEqual(waiting.result(LIMIT).epoch, 2)

    def test_a_wait_that_was_in_vain_ends_in_its_error(self) -> None:
        began = time.monotonic()
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(enter, hold("job", ttl=SHORT, wait=2 * SHORT))
            try:
                found = str(waiting.exception(LIMIT / 3))
                who = f".*process {os.getpid()} " * os.path.exists("/proc/locks")
                self.assertRegex(found, f"is locked{who}")
            finally:
                self.other.execute("ROLLBACK")
        self.assertGreaterEqual(time.monotonic() - began, 2 * SHORT)

    def test_whoever_could_not_record_the_end_does_not_wait_once_more(self) -> None:
        self.other.execute("ROLLBACK")
        with self.assertRaisesRegex(sqlite3.OperationalError, "is locked"):
            with mock.patch.object(LeaseTable, "release") as release:
                with hold("job", ttl=SHORT, once=True):
                    self.other.execute("BEGIN IMMEDIATE")
        release.assert_not_called()

    def test_an_interrupt_ends_the_wait_after_the_work(self) -> None:
        self.other.execute("ROLLBACK")
        for call in "get", "complete":
            holding = hold(call, once=True)
            holding.sleep = mock.Mock(side_effect=KeyboardInterrupt)
            with self.assertRaises(KeyboardInterrupt), holding:
                with mock.patch.object(LeaseTable, call, side_effect=LOCKED):
                    holding.finish()

    def test_coroutines_wait_likewise(self) -> None:
        async def wait() -> int:
            async with coroutines.hold("job", ttl=SHORT, wait=LIMIT) as held:
                return held.epoch

        async def main() -> None:
            waiting = asyncio.create_task(wait())
            await asyncio.wait([waiting], timeout=3 * SHORT)
            self.other.execute("ROLLBACK")
            self.assertEqual(await waiting, 2)

        asyncio.run(main())


class MistakeTest(HoldTest):
    """What no time mends is told at once."""

    def test_a_file_that_is_no_database_is_not_waited_for(self) -> None:
        self.db.write_text("All is well." * 100)
        holding = hold("job", wait=LIMIT)
        holding.sleep = lambda _: self.fail("retried a permanent error")
        self.assertRaises(sqlite3.DatabaseError, enter, holding)

    def test_nor_is_a_job_that_was_cancelled(self) -> None:
        add("job")
        cancel("job")

        async def main() -> None:
            async with coroutines.hold("job", once=True, wait=LIMIT):
                self.fail("it began")

        with mock.patch("asyncio.sleep", side_effect=AssertionError("retried a cancelled job")):
            self.assertRaisesRegex(Taken, "was cancelled", asyncio.run, main())


class TellingTest(HoldTest):
    def test_each_end_of_a_block_waits_and_says_so_once(self) -> None:
        holding, said = hold("job", once=True, wait=LIMIT), list[Exception]()
        holding.tell, holding.sleep = said.append, lambda _: None
        session, busy = SQLiteBackend.session, [LOCKED]

        def later(database: SQLiteBackend, timeout: float) -> SQLiteSession:
            if busy:
                raise busy.pop()
            return session(database, timeout)

        with (
            mock.patch.object(SQLiteBackend, "session", later),
            mock.patch.object(LeaseKeeper, "confirm", side_effect=[LOCKED, None] * 2),
            mock.patch.object(LeaseKeeper, "complete", side_effect=[False, True]),
        ):
            enter(holding)
        self.assertEqual(said, [LOCKED, LOCKED])


class WaitingCommandTest(CommandTest):
    def test_what_has_succeeded_is_on_record_after_however_long_a_lock(self) -> None:
        work = "echo > begun; until [ -e go ]; do sleep 0.02; done"
        running = self.start("run", "a", "--once", "--ttl", "1", "--", "sh", "-c", work)
        self.read("begun")
        with closing(sqlite3.connect(self.db, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            (self.folder / "go").touch()
            assert running.stderr
            self.assertRegex(running.stderr.readline(), "^leases: database is locked.*; waiting\n$")
            time.sleep(2)  # longer than another ttl
        self.assertEqual(running.communicate(timeout=LIMIT), ("", ""))
        self.assertEqual(running.returncode, 0)
        self.assertEqual(self.stored("SELECT result FROM lease"), [("done",)])

    def test_it_says_once_what_it_waits_for(self) -> None:
        self.here("run", "a", "true")
        with closing(sqlite3.connect(self.db, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            words = "--ttl", "0.5", "--wait", "20s", "echo", "worked"
            waiting = self.start("run", "a", *words)
            assert waiting.stderr
            who = f" process {os.getpid()} .*;" * os.path.exists("/proc/locks")
            told = waiting.stderr.readline()
            self.assertRegex(told, f"^leases: database is locked .*;{who} waiting\n$")
            time.sleep(2 * SHORT)  # it asks again meanwhile
        self.assertEqual(waiting.communicate(timeout=LIMIT), ("worked\n", ""))

"""`hold` and `leases run` wait for an unavailable database, but not after a permanent error."""

import asyncio
import os
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as FutureTimeoutError
from contextlib import closing
from unittest import mock

from leasekit import Taken, coroutines, hold
from leasekit.backends.sqlite.backend import SQLiteBackend
from leasekit.holds.lease_client import LeaseClient
from leasekit.queue.api import add, cancel
from leasekit.records.leases import grants
from leasekit.records.steps import intents
from tests.support.commands import CommandTest
from tests.support.holds import SHORT_TTL_SECONDS, TIMEOUT_SECONDS, HoldTestCase, run_empty_block
from tests.support.slow import slow

LOCKED = sqlite3.OperationalError("database is locked")


@slow
class LockedDatabaseTest(HoldTestCase):
    """Another connection holds the write lock."""

    def setUp(self):
        super().setUp()
        run_empty_block(hold("job"))  # creates the tables
        self.blocker = sqlite3.connect(self.db, isolation_level=None)
        self.addCleanup(self.blocker.close)
        self.blocker.execute("BEGIN IMMEDIATE")

    def test_wait_also_covers_a_locked_database(self):
        with ThreadPoolExecutor() as pool:
            waiter = pool.submit(
                run_empty_block, hold("job", ttl=SHORT_TTL_SECONDS, wait=TIMEOUT_SECONDS)
            )
            try:
                self.assertRaises(FutureTimeoutError, waiter.result, 3 * SHORT_TTL_SECONDS)
            finally:
                self.blocker.execute("ROLLBACK")
            self.assertEqual(waiter.result(TIMEOUT_SECONDS).epoch, 2)

    def test_timeout_raises_the_database_error_and_names_the_lock_holder(self):
        start = time.monotonic()
        with ThreadPoolExecutor() as pool:
            waiter = pool.submit(
                run_empty_block, hold("job", ttl=SHORT_TTL_SECONDS, wait=2 * SHORT_TTL_SECONDS)
            )
            try:
                message = str(waiter.exception(TIMEOUT_SECONDS / 3))
                self.assertIn("is locked", message)
                if os.path.exists("/proc/locks"):
                    self.assertRegex(message, f"is locked.*process {os.getpid()} ")
            finally:
                self.blocker.execute("ROLLBACK")
        self.assertGreaterEqual(time.monotonic() - start, 2 * SHORT_TTL_SECONDS)

    def test_release_is_skipped_after_completion_timed_out(self):
        self.blocker.execute("ROLLBACK")
        with self.assertRaisesRegex(sqlite3.OperationalError, "is locked"):
            with mock.patch.object(grants, "release") as release:
                with hold("job", ttl=SHORT_TTL_SECONDS, once=True):
                    self.blocker.execute("BEGIN IMMEDIATE")
        release.assert_not_called()

    def test_interrupt_stops_the_wait_on_exit(self):
        self.blocker.execute("ROLLBACK")
        for owner, method in (grants, "read_lease"), (intents, "complete_hold"):
            manager = hold(method, once=True)
            manager.sleep = mock.Mock(side_effect=KeyboardInterrupt)
            with self.assertRaises(KeyboardInterrupt), manager:
                with mock.patch.object(owner, method, side_effect=LOCKED):
                    manager.finish()

    def test_async_wait_also_covers_a_locked_database(self):
        async def wait():
            async with coroutines.hold("job", ttl=SHORT_TTL_SECONDS, wait=TIMEOUT_SECONDS) as held:
                return held.epoch

        async def main():
            waiter = asyncio.create_task(wait())
            await asyncio.wait([waiter], timeout=3 * SHORT_TTL_SECONDS)
            self.blocker.execute("ROLLBACK")
            self.assertEqual(await waiter, 2)

        asyncio.run(main())


class PermanentErrorTest(HoldTestCase):
    def test_invalid_database_file_is_not_retried(self):
        self.db.write_text("All is well." * 100)
        manager = hold("job", wait=TIMEOUT_SECONDS)
        manager.sleep = lambda _: self.fail("retried a permanent error")
        self.assertRaises(sqlite3.DatabaseError, run_empty_block, manager)

    def test_cancelled_job_is_not_retried(self):
        add("job")
        cancel("job")

        async def main():
            async with coroutines.hold("job", once=True, wait=TIMEOUT_SECONDS):
                self.fail("the block must not run")

        with mock.patch("asyncio.sleep", side_effect=AssertionError("retried a cancelled job")):
            self.assertRaisesRegex(Taken, "was cancelled", asyncio.run, main())


class OutageReportTest(HoldTestCase):
    def test_outage_is_reported_once_on_entry_and_once_on_exit(self):
        manager = hold("job", once=True, wait=TIMEOUT_SECONDS)
        reported = []
        manager.tell = reported.append
        manager.sleep = lambda _: None
        session = SQLiteBackend.session
        errors = [LOCKED]

        def fail_once(backend, *timeouts):
            if errors:
                raise errors.pop()
            return session(backend, *timeouts)

        with (
            mock.patch.object(SQLiteBackend, "session", fail_once),
            mock.patch.object(LeaseClient, "confirm", side_effect=[LOCKED, None] * 2),
            mock.patch.object(intents, "complete_hold", side_effect=[False, True]),
        ):
            run_empty_block(manager)
        self.assertEqual(reported, [LOCKED, LOCKED])


@slow
class WaitingCommandTest(CommandTest):
    def test_success_is_recorded_after_an_outage_longer_than_the_ttl(self):
        script = "echo > started; until [ -e go ]; do sleep 0.02; done"
        process = self.start("run", "a", "--once", "--ttl", "1", "--", "sh", "-c", script)
        self.wait_for_text("started")
        with closing(sqlite3.connect(self.db, isolation_level=None)) as blocker:
            blocker.execute("BEGIN IMMEDIATE")
            (self.folder / "go").touch()
            assert process.stderr
            self.assertRegex(process.stderr.readline(), "^leases: database is locked.*; waiting\n$")
            time.sleep(2)  # longer than another ttl
        self.assertEqual(process.communicate(timeout=TIMEOUT_SECONDS), ("", ""))
        self.assertEqual(process.returncode, 0)
        self.assertEqual(self.query("SELECT result FROM lease"), [("done",)])

    def test_outage_is_reported_once_with_the_lock_holder(self):
        self.run_in_process("run", "a", "true")
        with closing(sqlite3.connect(self.db, isolation_level=None)) as blocker:
            blocker.execute("BEGIN IMMEDIATE")
            arguments = "--ttl", "0.5", "--wait", "20s", "echo", "worked"
            waiter = self.start("run", "a", *arguments)
            assert waiter.stderr
            holder = f" process {os.getpid()} .*;" if os.path.exists("/proc/locks") else ""
            message = waiter.stderr.readline()
            self.assertRegex(message, f"^leases: database is locked .*;{holder} waiting\n$")
            time.sleep(2 * SHORT_TTL_SECONDS)  # long enough for another retry
        self.assertEqual(waiter.communicate(timeout=TIMEOUT_SECONDS), ("worked\n", ""))

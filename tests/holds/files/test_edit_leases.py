"""An edit's lease makes other writers wait, but the content decides whether it may publish."""

import asyncio
import os
import sqlite3
import threading
import time
from unittest import mock

from leasekit import Changed, Taken, add, cancel, coroutines, edit, hold, status
from leasekit.backends.urls import locate
from leasekit.errors import Cancelled, Closed
from leasekit.holds.files.edit import EditContextManager
from leases import LeaseLost
from tests.holds.files.edit_fixtures import EditTestCase
from tests.support.core import FakeTime
from tests.support.holds import (
    SHORT_TTL_SECONDS,
    TIMEOUT_SECONDS,
    clock_ahead,
    run_empty_block,
    write_output,
)
from tests.support.slow import slow


class EditLeaseTest(EditTestCase):
    def test_edit_excludes_other_edits_and_holds(self) -> None:
        with edit(self.file) as held:
            self.assertRaises(Taken, run_empty_block, edit(self.file, wait=0))
            self.assertRaises(Taken, run_empty_block, hold("job", output=self.file))
            write_output(held, "ours")
        with hold("job", output=self.file) as held:
            self.assertRaises(Taken, run_empty_block, edit(self.file, wait=0))
            write_output(held, "new")

    def test_first_edit_to_finish_wins_without_a_database(self) -> None:
        del os.environ["LEASES_DB"]
        with self.assertRaises(Changed), edit(self.file) as held:
            write_output(held, "late")
            with edit(self.file) as other:
                write_output(other, "ours")
        self.assertEqual(self.file.read_text(), "ours")
        self.assertFalse(self.db.exists())
        run_empty_block(edit(self.file, db=self.db))
        self.assertTrue(self.db.exists())

    def test_edit_without_a_database_does_not_fence_off_a_hold(self) -> None:
        with hold("job", output=self.file) as held:
            with mock.patch.dict(os.environ, LEASES_DB=""):
                run_empty_block(edit(self.file))
            write_output(held, "new")
        self.assertEqual(self.file.read_text(), "new")

    def test_edit_without_a_database_reports_a_directory_removed_during_setup(self) -> None:
        del os.environ["LEASES_DB"]
        with mock.patch(
            "leasekit.holds.files.publish.copy_permissions", side_effect=FileNotFoundError
        ):
            self.assertRaises(FileNotFoundError, run_empty_block, edit(self.file))

    def test_edit_fences_off_an_expired_hold(self) -> None:
        with self.assertRaises(LeaseLost), hold("job", output=self.file) as stale:
            write_output(stale, "late")
            with clock_ahead(hours=1), edit(self.file) as held:
                write_output(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")

    @slow
    def test_superseded_edit_publishes_if_the_file_is_unchanged(self) -> None:
        before = set(threading.enumerate())
        with edit(self.file, ttl=SHORT_TTL_SECONDS) as held:
            with clock_ahead(hours=1):
                run_empty_block(edit(self.file))
            self.wait_until(lambda: set(threading.enumerate()) <= before)  # the loss was noticed
            self.assertFalse(held.lost.is_set())
            write_output(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")

    @slow
    def test_edit_is_listed_and_cancelled_by_its_path(self) -> None:
        with self.assertRaises(Cancelled), edit(self.file, ttl=SHORT_TTL_SECONDS) as held:
            write_output(held, "ours")
            self.assertEqual([job.name for job in status().jobs], [str(self.file)])
            self.addCleanup(os.chdir, os.getcwd())
            os.chdir(self.folder)
            cancel("./report.md")
            self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
        self.assertEqual((self.file.read_text(), held.output.read_text()), ("old", "ours"))

    def test_cancellation_just_before_publishing_is_detected(self) -> None:
        with self.assertRaises(Cancelled), edit(self.file) as held:
            write_output(held, "ours")
            cancel(str(self.file))
        self.assertEqual(self.file.read_text(), "old")

    def test_cancel_needs_no_host_prefix_on_a_shared_database(self) -> None:
        with mock.patch.object(type(locate(self.db)), "local_host", "box"):
            with self.assertRaises(Cancelled), edit(self.file) as held:
                self.assertEqual(held.name, f"box{self.file}")
                cancel(str(self.file))

    def test_limit_applies_with_and_without_a_database(self) -> None:
        for db in (None, self.db):
            with mock.patch.dict(os.environ, LEASES_DB=""), self.assertRaises(TimeoutError):
                with edit(self.file, limit=0.01, db=db) as held:
                    write_output(held, "ours")
                    self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
        self.assertEqual(self.file.read_text(), "old")

    def test_async_edit_publishes(self) -> None:
        async def main() -> None:
            async with coroutines.edit(self.file) as held:
                write_output(held, held.input.read_text() + " and new")

        asyncio.run(main())
        self.assertEqual(self.file.read_text(), "old and new")

    def test_async_wait_is_bounded_and_skipped_for_a_cancelled_job(self) -> None:
        async def main(manager) -> None:
            async with manager:
                self.fail("the block must not run")

        def assert_times_out(error: type[Exception]) -> None:
            clock = FakeTime()  # advances only during sleeps, however long an attempt takes
            clock.now = time.monotonic() + 3600  # ahead of the real clock, whatever the uptime
            blocking_sleep = mock.Mock(side_effect=AssertionError("a shared thread must not sleep"))
            with (
                mock.patch("leasekit.backends.retry.time", clock),
                mock.patch("leasekit.holds.hold.time", wraps=time, sleep=blocking_sleep),
                mock.patch("asyncio.sleep", side_effect=clock.sleep),
            ):
                self.assertRaises(error, asyncio.run, main(coroutines.edit(self.file, wait=0.25)))
            self.assertEqual(clock.slept, [0.25])

        with mock.patch("leasekit.backends.retry.POLL_SECONDS", 99.0):  # far longer than `wait`
            with edit(self.file):
                assert_times_out(Taken)
            busy = sqlite3.OperationalError("database is locked")
            with mock.patch.object(
                EditContextManager, "_acquire_leases", side_effect=busy
            ) as acquire:
                assert_times_out(sqlite3.OperationalError)
        self.assertGreater(acquire.call_count, 1)
        add("job")
        cancel("job")
        with mock.patch("asyncio.sleep", side_effect=AssertionError("unexpected wait")):
            self.assertRaises(Closed, asyncio.run, main(coroutines.hold("job", once=True, wait=5)))

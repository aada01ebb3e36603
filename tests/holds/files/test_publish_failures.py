"""Failures after the work has succeeded: retries, kept output and syncing."""

import asyncio
import errno
import os
import sqlite3
import stat
import time
import unittest
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from unittest import mock

from leasekit import add, cancel, coroutines, edit, hold
from leasekit.holds.files import publish
from leasekit.records.leases import grants
from leasekit.util.timer import SharedTimer
from leases import LeaseLost
from tests.core.helpers import on_platform
from tests.support.commands import CommandTest
from tests.support.holds import clock_ahead, write_output
from tests.support.queues import QueueTestCase
from tests.support.slow import slow

F_FULLFSYNC = 51  # its value on macOS
posix_only = unittest.skipUnless(os.name == "posix", "it requires POSIX")


def failing(target: str, code: int = errno.EIO) -> AbstractContextManager[object]:
    return mock.patch(target, side_effect=OSError(code, os.strerror(code)))


class PublishTestCase(QueueTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.file.write_text("old")

    def publish(self, *faults: AbstractContextManager[object], text: str = "new") -> None:
        """Write the output, then publish it with the faults active."""
        with ExitStack() as stack, hold("job", output=self.file) as held:
            write_output(held, text)
            for fault in faults:
                stack.enter_context(fault)

    def assert_kept(self, error: object) -> None:
        (kept,) = (path for path in self.folder.glob(".*/*") if repr(str(path)) in str(error))
        self.assertEqual(kept.read_text(), "new")
        if os.name == "posix":
            self.assertEqual(stat.S_IMODE(kept.parent.stat().st_mode), 0o700)


class KeptOutputTest(PublishTestCase):
    @slow
    def test_output_is_named_and_survives_the_next_attempt(self) -> None:
        for calls in ["os.replace"], ["os.chmod"], ["os.fsync"], ["os.replace", "os.link"]:
            with self.subTest(calls):
                with self.assertRaises(OSError) as caught:
                    self.publish(*map(failing, calls))
                self.assertEqual(caught.exception.errno, errno.EIO)
                self.assertEqual(self.file.read_text(), "old")
                self.publish(text="old")
                self.assert_kept(caught.exception)

    def test_output_stays_in_place_if_it_cannot_be_copied(self) -> None:
        with self.assertRaisesRegex(OSError, "only until the next attempt") as caught:
            self.publish(*map(failing, ["os.replace", "os.link", "shutil.copyfile"]))
        self.assert_kept(caught.exception)
        self.publish()
        self.assert_released("job", self.file_resource)

    def test_takeover_while_keeping_the_output_is_a_lost_lease(self) -> None:
        def take_over(source: str, _: str) -> None:
            publish.remove_staging_dir(os.path.dirname(source))
            raise FileNotFoundError

        with self.assertRaises(LeaseLost):
            self.publish(failing("os.replace"), mock.patch("os.link", take_over))
        self.assert_released("job")

    @posix_only
    def test_failed_directory_sync_names_no_copy(self) -> None:
        with self.assertRaisesRegex(OSError, r"\] broken$"):
            self.publish(mock.patch("os.fsync", side_effect=[None, OSError(errno.EIO, "broken")]))
        self.assert_released("job")

    def test_attempts_count_and_the_truncated_reason_names_the_output(self) -> None:
        add("a")
        with mock.patch("os.replace", side_effect=OSError(errno.EIO, "long " * 200)):
            self.work(
                lambda held: write_output(held, "new"), output=self.folder / "{name}", attempts=2
            )
        self.assertEqual(self.jobs(), [("a", "given up", 2)])
        self.assert_kept(self.jobs("reason")[0][0])

    def test_async_hold_keeps_the_output(self) -> None:
        async def main() -> None:
            async with coroutines.hold("job", output=self.file) as held:
                write_output(held, "new")

        with failing("os.replace"), self.assertRaises(OSError) as caught:
            asyncio.run(main())
        self.assert_kept(caught.exception)

    @posix_only
    def test_edit_keeps_and_logs_its_copy(self) -> None:
        with (
            self.assertLogs("leasekit", "WARNING") as logs,
            failing("leasekit.holds.files.edit.copy_permissions"),
        ):
            with self.assertRaises(OSError), edit(self.file) as held:
                write_output(held, "new")
        self.assert_kept(logs.output[0])


@posix_only
class KeptOutputCommandTest(CommandTest):
    def test_run_exits_125_and_names_the_output(self) -> None:
        script = 'echo new > "$LEASE_OUTPUT"; mkdir out'
        status, _, stderr = self.run_in_process(
            "run", "job", "--output", "out", "--", "sh", "-c", script
        )
        (kept,) = self.folder.glob(".*/out")
        self.assertEqual((status, kept.read_text()), (125, "new\n"))
        self.assertIn(f"leases: output kept at {str(kept)!r}", stderr)


class RetryTest(PublishTestCase):
    """Model a Windows reader that has the target open."""

    def reader(self, during_wait: Callable[[], object], renames: int = 1) -> ExitStack:
        """Fail the first `renames` renames, and call `during_wait` instead of sleeping."""
        errors = [PermissionError(errno.EACCES, "in use")] * renames
        clock = mock.Mock(wraps=time, sleep=lambda _: during_wait())
        rename = mock.Mock(wraps=os.replace, side_effect=[*errors, mock.DEFAULT, mock.DEFAULT])
        stack = ExitStack()
        stack.enter_context(mock.patch.multiple(publish, RENAME_RETRIES=3, time=clock))
        stack.enter_context(mock.patch("os.replace", rename))
        return stack

    def test_last_retry_can_publish(self) -> None:
        with self.reader(lambda: None, renames=3):
            self.publish()
        self.assertEqual(self.file.read_text(), "new")
        self.assert_released("job")

    def test_retries_are_bounded(self) -> None:
        with self.reader(lambda: None, renames=4), self.assertRaises(PermissionError) as caught:
            self.publish()
        self.assert_kept(caught.exception)

    def test_superseded_worker_does_not_overwrite_its_successor(self) -> None:
        def take_over() -> None:
            with clock_ahead(hours=1):
                self.publish(text="newer")

        with self.reader(take_over), self.assertRaises(LeaseLost):
            self.publish()
        self.assertEqual(self.file.read_text(), "newer")
        self.assert_released("job")

    def test_losing_the_file_lease_stops_the_retries(self) -> None:
        def take_over() -> None:  # the successor has not yet removed our staging directory
            with self.tables() as (leases, _):
                leases.claim(self.file_resource, "other", now=2**50, ttl=1)

        with self.reader(take_over), self.assertRaises(LeaseLost):
            self.publish()
        self.assertEqual(self.file.read_text(), "old")

    def test_cancelled_hold_does_not_publish(self) -> None:
        with self.reader(lambda: cancel("job")), self.assertRaises(LeaseLost):
            self.publish()
        self.assertEqual(self.file.read_text(), "old")

    def test_time_limit_stops_the_retries_and_keeps_the_output(self) -> None:
        def exceed_limit() -> None:
            _, on_timeout = timer.call_args.args
            on_timeout()

        with mock.patch.object(SharedTimer, "call_later") as timer, self.reader(exceed_limit):
            with self.assertRaises(PermissionError) as caught:
                with hold("job", output=self.file, limit=1) as held:
                    write_output(held, "new")
        self.assert_kept(caught.exception)

    def test_cancelled_job_does_not_publish(self) -> None:
        add("report.md")
        with self.reader(lambda: cancel("report.md")):
            self.work(lambda held: write_output(held, "new"), output=self.folder / "{name}")
        self.assertEqual((self.file.read_text(), self.jobs("state")), ("old", [("cancelled",)]))

    def test_database_error_stops_the_retries_and_keeps_the_output(self) -> None:
        outage = mock.patch.object(grants, "read_lease", side_effect=sqlite3.OperationalError)
        self.addCleanup(outage.stop)
        with self.reader(outage.start), self.assertRaises(PermissionError) as caught:
            self.publish()
        self.assertEqual(self.file.read_text(), "old")
        self.assert_kept(caught.exception)


@posix_only
class FullSyncTest(PublishTestCase):
    """Model F_FULLFSYNC on macOS."""

    def publish_on_macos(self, full_sync: Callable[[int], object]) -> None:
        from fcntl import fcntl

        def model(descriptor: int, command: int, *args: bytes) -> object:
            if command == F_FULLFSYNC:
                return full_sync(descriptor)
            return fcntl(descriptor, command, *args)

        self.publish(
            on_platform("darwin"),
            mock.patch("fcntl.fcntl", model),
        )

    def test_file_is_flushed_before_the_rename_and_directory_after(self) -> None:
        steps = []

        def record(descriptor: int) -> None:
            steps.append((os.path.isdir(descriptor), self.file.read_text()))

        self.publish_on_macos(record)
        self.assertEqual(steps, [(False, "old"), (True, "new")])

    def test_only_lack_of_support_is_ignored(self) -> None:
        with self.assertRaises(OSError):
            self.publish_on_macos(mock.Mock(side_effect=OSError(errno.EIO, "broken")))
        self.assertEqual(self.file.read_text(), "old")
        self.publish_on_macos(mock.Mock(side_effect=OSError(errno.ENOTSUP, "unsupported")))
        self.assertEqual(self.file.read_text(), "new")

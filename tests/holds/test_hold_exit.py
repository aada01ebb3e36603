"""Leaving a `hold` block: publishing, recording completion and cleaning up."""

import asyncio
import errno
import os
import sqlite3
import stat
import sys
import threading
import unittest
from contextlib import ExitStack, contextmanager
from functools import partial
from unittest import mock

from leasekit import Done, Taken, coroutines, hold
from leasekit.records.leases import grants, rules
from leasekit.records.steps import intents
from leases import FencedSink, LeaseTable, reconcile
from tests.support.forks import error_in_forked_child
from tests.support.holds import (
    SHORT_TTL_SECONDS,
    TIMEOUT_SECONDS,
    HoldTestCase,
    clock_ahead,
    run_empty_block,
    write_output,
)
from tests.support.queues import QueueTestCase
from tests.support.slow import slow
from tests.support.wal_files import list_files


@contextmanager
def failing_once(cls, method):
    """Make only the next call of a method fail. Yield an event that is set when it has."""
    original = getattr(cls, method)
    failed = threading.Event()

    def fail(*arguments, **options):
        if failed.is_set():
            return original(*arguments, **options)
        failed.set()
        raise sqlite3.OperationalError("database is locked")

    with mock.patch.object(cls, method, fail):
        yield failed


class CompletionTest(HoldTestCase):
    """Publishing the output and recording the result."""

    def test_exception_publishes_nothing(self):
        self.file.write_text("old")
        with self.assertRaises(ZeroDivisionError), hold("job", output=self.file, once=True) as held:
            write_output(held, "half")
            raise ZeroDivisionError
        self.assertEqual(self.file.read_text(), "old")
        self.assert_released("job", self.file_resource)

    def test_missing_output_raises_file_not_found(self):
        with self.assertRaisesRegex(FileNotFoundError, "nothing was written to.*report.md"):
            run_empty_block(hold("job", output=self.file, once=True))
        self.assert_released("job")

    def test_completed_name_raises_done_with_or_without_once(self):
        with hold("run", output=self.file, once=True) as held:
            write_output(held, "new")
        for once in (True, False):
            with self.assertRaises(Done) as caught:
                run_empty_block(hold("run", once=once))
            self.assertEqual(caught.exception.name, "run")

    def test_completed_run_needs_no_reconciliation(self):
        with hold("run", output=self.file, once=True) as held:
            write_output(held, "new")
        with LeaseTable(self.db) as leases, FencedSink(self.db) as sink:
            self.assertEqual(reconcile(leases, sink), [])

    def test_value_written_to_the_sink_becomes_the_result(self):
        with hold("run", once=True) as held, FencedSink(self.db) as sink:
            sink.write("run", held.epoch, "42", seq=7)
        self.assertEqual(self.rows("SELECT result FROM lease"), [("42",)])
        self.assertEqual(self.rows("SELECT epoch, seq, value FROM sink"), [(1, 7, "42")])

    def test_value_from_an_earlier_run_does_not_become_the_result(self):
        with hold("run") as held, FencedSink(self.db) as sink:
            sink.write("run", held.epoch, "half")
        run_empty_block(hold("run", once=True))
        self.assertEqual(self.rows("SELECT epoch, result FROM lease"), [(2, "done")])
        self.assertEqual(self.rows("SELECT epoch, value FROM sink"), [(2, "done")])

    def test_lease_that_expires_during_publishing_is_reacquired(self):
        replace = os.replace
        with ExitStack() as stack:

            def slow_replace(old, new):
                replace(old, new)
                stack.enter_context(clock_ahead(hours=1, all_threads=True))

            with mock.patch("os.replace", slow_replace):
                with hold("run", output=self.file, once=True) as held:
                    write_output(held, "new")
        self.assertEqual(self.rows("SELECT epoch, value FROM sink WHERE value > ''"), [(2, "done")])
        self.assertRaises(Done, run_empty_block, hold("run"))

    def test_failure_to_record_completion_leaves_the_run_repeatable(self):
        with mock.patch.object(intents, "complete_hold", side_effect=sqlite3.OperationalError):
            with self.assertRaises(sqlite3.Error):
                with hold("run", output=self.file, once=True, ttl=SHORT_TTL_SECONDS) as held:
                    write_output(held, "new")
        self.assertEqual(self.file.read_text(), "new")
        self.assert_released("run")

    @slow
    def test_transient_database_error_on_exit_is_retried(self):
        for cls, method in (grants, "read_lease"), (rules, "write"), (intents, "complete_hold"):
            with self.subTest(method), ExitStack() as stack:
                with hold(method, output=self.file, once=True, ttl=SHORT_TTL_SECONDS) as held:
                    write_output(held, method)
                    failed = stack.enter_context(failing_once(cls, method))
                self.assertTrue(failed.is_set())
                self.assertEqual(self.file.read_text(), method)
                self.assertRaises(Done, run_empty_block, hold(method))

    def test_failed_rename_keeps_the_output_and_records_no_completion(self):
        with mock.patch("os.replace", side_effect=OSError(errno.EIO, "broken")):
            with self.assertRaises(OSError), hold("run", output=self.file, once=True) as held:
                write_output(held, "new")
        self.assertFalse(self.file.exists())
        (kept,) = self.folder.glob(".report.md.kept-*/report.md")
        self.assertEqual(kept.read_text(), "new")
        kept.unlink()
        kept.parent.rmdir()
        self.assert_released("run")

    def test_output_is_synced_before_completion_is_recorded(self):
        steps = []

        def sync(descriptor):
            steps.append("folder" if stat.S_ISDIR(os.fstat(descriptor).st_mode) else "file")

        def recording(name, function):
            def wrapper(*arguments, **options):
                steps.append(name)
                return function(*arguments, **options)

            return wrapper

        run_empty_block(hold("tables"))  # creating them can sync the lease database
        with (
            mock.patch("os.fsync", sync),
            mock.patch("os.replace", recording("replace", os.replace)),
            mock.patch.object(intents, "complete_hold", recording("done", intents.complete_hold)),
            hold("run", output=self.file, once=True) as held,
        ):
            write_output(held, "new")
        directory_sync = [] if os.name == "nt" else ["folder"]  # Windows cannot sync a directory
        self.assertEqual(steps, ["file", "replace", *directory_sync, "done"])

    @slow
    def test_renewal_after_completion_reports_no_loss(self):
        with (manager := hold("run", output=self.file, once=True, ttl=SHORT_TTL_SECONDS)) as held:
            write_output(held, "new")
            manager.finish()
            self.assertEqual([*self.folder.glob(".*")], [])  # a crash now would leave nothing
            self.assertFalse(held.lost.wait(SHORT_TTL_SECONDS))
        self.assertRaises(Done, run_empty_block, hold("run"))

    def test_confirm_succeeds_after_publishing(self):
        with (manager := hold("job", output=self.file)) as held:
            write_output(held, "new")
            manager.finish()
            manager.confirm()

    def test_exit_completes_the_run_after_finish_failed(self):
        with (manager := hold("run", output=self.file, once=True, ttl=SHORT_TTL_SECONDS)) as held:
            write_output(held, "new")
            with mock.patch.object(intents, "complete_hold", side_effect=sqlite3.OperationalError):
                self.assertRaises(sqlite3.Error, manager.finish)
        self.assertEqual(self.file.read_text(), "new")
        self.assertRaises(Done, run_empty_block, hold("run"))


class CleanupTest(HoldTestCase):
    def test_lease_expires_if_its_release_fails(self):
        with mock.patch.object(grants, "release", side_effect=sqlite3.OperationalError):
            run_empty_block(hold("job", ttl=1800))
        self.assertRaises(Taken, run_empty_block, hold("job"))
        with clock_ahead(hours=1):
            run_empty_block(hold("job"))

    def test_exit_leaves_no_thread_or_connection(self):
        before = set(threading.enumerate())
        run_empty_block(hold("job"))
        self.assertLessEqual(set(threading.enumerate()), before)
        with mock.patch("threading.excepthook") as excepthook:
            manager = hold("job", limit=1e300)  # kept alive, so garbage collection cannot clean up
            run_empty_block(manager)
            self.wait_until(lambda: set(threading.enumerate()) <= before)
        excepthook.assert_not_called()
        # The last connection to close removes the WAL files.
        self.assertEqual(list_files(self.folder), ["jobs.db"])

    def test_interrupt_on_entry_leaves_no_lease_or_thread(self):
        def start_then_interrupt(thread):
            thread.start()
            raise KeyboardInterrupt

        before = set(threading.enumerate())
        for module, effect in (
            ("holds.renewal", KeyboardInterrupt),
            ("holds.renewal", start_then_interrupt),
            ("util.timer", start_then_interrupt),
        ):
            with (
                self.subTest(module),
                mock.patch(f"leasekit.{module}.start_with_signals_blocked", side_effect=effect),
            ):
                manager = hold("job", output=self.file, limit=TIMEOUT_SECONDS)
                self.assertRaises(KeyboardInterrupt, run_empty_block, manager)
                self.assert_released("job")
                self.wait_until(lambda: set(threading.enumerate()) <= before)

    @unittest.skipUnless(hasattr(os, "fork"), "it requires fork")
    def test_forked_child_neither_publishes_nor_releases(self):
        with (manager := hold("job", output=self.file)) as held:
            write_output(held, "the parent's")
            exit_normally = partial(manager.__exit__, None, None, None)
            exit_with_error = partial(manager.__exit__, OSError, OSError(), None)
            self.assertEqual(error_in_forked_child(exit_normally), "RuntimeError")
            self.assertEqual(error_in_forked_child(exit_with_error), "")
            self.assertTrue(held.output.exists())
            self.assertRaises(Taken, run_empty_block, hold("job"))
        self.assertEqual(self.file.read_text(), "the parent's")


class EarlyExitTest(QueueTestCase):
    def test_abandoned_generator_logs_the_discarded_output(self):
        def steps():
            with hold("a", output=self.file) as held:
                write_output(held, "partial")
                yield

        running = steps()
        next(running)
        with self.assertLogs("leasekit", "WARNING"):
            running.close()

    def test_sys_exit_with_status_0_fails_and_keeps_the_output(self):
        with self.assertRaises(SystemExit) as caught, hold("a", output=self.file) as held:
            write_output(held, "finished")
            sys.exit(0)
        self.assertRegex(caught.exception.code, "kept in .*report.md")  # a message means status 1
        (kept,) = self.file.parent.glob(".*/report.md")
        self.assertEqual((kept.read_text(), self.file.exists()), ("finished", False))

    def test_sys_exit_keeps_any_other_status_or_one_that_discards_nothing(self):
        for code, options in (3, {"once": True}), (0, {"output": self.file}):
            with self.assertRaises(SystemExit) as caught, hold("a", **options):
                sys.exit(code)
            self.assertEqual(caught.exception.code, code)

    def test_sys_exit_with_status_0_fails_without_the_completion(self):
        async def main():
            async with coroutines.hold("a", once=True):
                sys.exit(0)

        self.assertRaisesRegex(SystemExit, "not recorded as done", asyncio.run, main())
        self.assert_released("a")

    def test_sys_exit_is_quiet_if_nothing_is_lost(self):
        with self.assertNoLogs("leasekit", "WARNING"), self.assertRaises(SystemExit), hold("a"):
            sys.exit(0)

"""Entering a `hold` block: acquiring the lease, waiting for it, and validating arguments."""

import errno
import os
import sqlite3
import stat
import subprocess
import sys
import threading
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as FutureTimeoutError
from contextlib import ExitStack, closing, contextmanager
from datetime import datetime, timedelta, timezone
from functools import partial
from itertools import product
from unittest import mock

from leasekit import Done, Taken, hold
from leasekit.lease.keeper import worker_id
from leases import FencedSink, LeaseLost, LeaseTable, reconcile
from tests.support.core import Time, waiting
from tests.support.holds import LIMIT, ROOT, SHORT, HoldTest, enter, later, write

EXAMPLE_PROGRAM = """
from leasekit import Done, Taken, hold           # export LEASES_DB=$PWD/jobs.db

try:
    with hold("report/2026-12-02", output="report.md", once=True) as held:
        held.output.write_text("All is well.")
except (Taken, Done) as refused:
    print(refused)
"""


def error_in_forked_child(call):
    """Run `call` in a forked child, and return the name of its exception or an empty string."""
    read_fd, write_fd = os.pipe()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # this process has threads
        pid = os.fork()
    if pid == 0:
        try:
            call()
        except BaseException as error:
            os.write(write_fd, type(error).__name__.encode())
        os._exit(0)
    os.waitpid(pid, 0)
    os.close(write_fd)
    with os.fdopen(read_fd) as pipe:
        return pipe.read()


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


class AcquisitionTest(HoldTest):
    def test_example_program_runs_only_once(self):
        for expected in ("", "'report/2026-12-02' is already done\n"):
            process = subprocess.run(
                [sys.executable, "-c", EXAMPLE_PROGRAM],
                cwd=self.folder,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
                capture_output=True,
                text=True,
                timeout=LIMIT,
            )
            self.assertEqual((process.stdout, process.stderr), (expected, ""))
            self.assertEqual(self.file.read_text(), "All is well.")

    def test_held_name_raises_taken_with_its_owner_and_deadline(self):
        with hold("job", ttl=60):
            with self.assertRaises(Taken) as caught, hold("job"):
                self.fail("acquired a lease that is already held")
        taken = caught.exception
        remaining = taken.until - datetime.now(timezone.utc)
        self.assertLess(abs(remaining - timedelta(seconds=60)), timedelta(seconds=LIMIT))
        self.assertEqual((taken.name, taken.owner), ("job", worker_id()))
        self.assertRegex(str(taken), r"^'job' is held by '.+:\d+' until 20\d\d-\d\d-\d\d [\d:]{8}$")
        self.assert_given_back("job")

    def test_output_file_is_exclusive_across_names(self):
        with hold("monday", output=self.file) as held:
            with self.assertRaises(Taken) as caught, hold("tuesday", output=self.file):
                self.fail("acquired an output file that is already held")
            write(held, "monday")
        self.assertEqual(caught.exception.name, self.file_resource)
        self.assertEqual(self.file.read_text(), "monday")
        self.assert_given_back("monday", "tuesday", self.file_resource)

    def test_waiter_acquires_the_lease_after_its_release(self):
        with ThreadPoolExecutor() as pool, hold("job") as first:
            waiter = pool.submit(enter, hold("job", wait=LIMIT))
            self.assertRaises(FutureTimeoutError, waiter.result, 0.1)
        self.assertEqual((first.epoch, waiter.result(LIMIT).epoch), (1, 2))

    def test_takeover_fences_off_the_previous_holder(self):
        with self.assertRaises(LeaseLost), hold("job") as stale:
            with later(hours=1), hold("job") as held, FencedSink(self.db) as sink:
                self.assertEqual(sink.write("job", stale.epoch, "old"), "stale")
                self.assertEqual(sink.write("job", held.epoch, "new"), "written")

    def test_largest_deadline_is_reported_as_year_9999(self):
        with LeaseTable(self.db) as leases:
            leases.claim("job", "A", now=0, ttl=2**63 - 1)
        self.assertRaisesRegex(Taken, "until 9999-12-31", enter, hold("job"))

    def test_wait_raises_taken_on_timeout(self):
        with hold("job"):
            self.assertRaises(Taken, enter, hold("job", wait=0.1))


class ArgumentsTest(HoldTest):
    def test_invalid_arguments_create_no_database(self):
        durations = ["ttl", "wait", "limit"]
        database_files = [f"{self.db}{suffix}" for suffix in ("", "-wal", "-shm", "-journal")]
        for error, parameters, values in (
            (ValueError, ["name"], ["", "nul\0", "\udcff", "file:///report.md"]),
            (ValueError, ["db"], ["", ":memory:"]),
            (ValueError, ["output"], ["", *database_files]),
            (ValueError, durations, [-1, float("nan")]),
            (ValueError, ["ttl"], [0, 0.01, float("inf")]),
            (TypeError, ["name", "output", *durations], [b"a", True]),
            (TypeError, ["db"], [b"a"]),
        ):
            for parameter, value in product(parameters, values):
                with self.subTest(parameter, value=value):
                    with self.assertRaisesRegex(error, f"{parameter}|PathLike"):
                        hold(**{"name": "job", parameter: value})
        self.assertFalse(self.db.exists())

    def test_database_must_be_specified_unambiguously(self):
        for address in ("", "jobs.db", "nosuch://server/jobs"):
            with mock.patch.dict(os.environ, LEASES_DB=address):
                self.assertRaisesRegex(ValueError, "LEASES_DB|nosuch", hold, "job")
        with mock.patch.dict(os.environ):
            del os.environ["LEASES_DB"]
            self.assertRaisesRegex(ValueError, "--db.*LEASES_DB", hold, "job")
            self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.folder)  # on Windows, no relative path leads to another drive
        enter(hold("job", db=os.path.relpath(self.db)))  # only LEASES_DB has to be absolute
        self.assert_given_back("job")

    def test_database_created_during_the_permission_check_is_accepted(self):
        access = os.access

        def check_then_create(path, mode, **options):
            allowed = access(path, mode, **options)
            self.db.touch()
            return allowed

        with mock.patch.object(os, "access", check_then_create):
            enter(hold("job"))
        self.assert_given_back("job")

    def test_error_names_the_missing_database_directory(self):
        with self.assertRaisesRegex(FileNotFoundError, r"no such directory: '.*\Wnone'"):
            enter(hold("job", db=self.folder / "none" / "jobs.db"))


class CompletionTest(HoldTest):
    """Publishing the output and recording the result."""

    def test_exception_publishes_nothing(self):
        self.file.write_text("old")
        with self.assertRaises(ZeroDivisionError), hold("job", output=self.file, once=True) as held:
            write(held, "half")
            raise ZeroDivisionError
        self.assertEqual(self.file.read_text(), "old")
        self.assert_given_back("job", self.file_resource)

    def test_missing_output_raises_file_not_found(self):
        with self.assertRaisesRegex(FileNotFoundError, "nothing was written to.*report.md"):
            enter(hold("job", output=self.file, once=True))
        self.assert_given_back("job")

    def test_completed_name_raises_done_with_or_without_once(self):
        with hold("run", output=self.file, once=True) as held:
            write(held, "new")
        for once in (True, False):
            with self.assertRaises(Done) as caught:
                enter(hold("run", once=once))
            self.assertEqual(caught.exception.name, "run")

    def test_completed_run_needs_no_reconciliation(self):
        with hold("run", output=self.file, once=True) as held:
            write(held, "new")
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
        enter(hold("run", once=True))
        self.assertEqual(self.rows("SELECT epoch, result FROM lease"), [(2, "done")])
        self.assertEqual(self.rows("SELECT epoch, value FROM sink"), [(2, "done")])

    def test_lease_that_expires_during_publishing_is_reacquired(self):
        replace = os.replace
        with ExitStack() as stack:

            def slow_replace(old, new):
                replace(old, new)
                stack.enter_context(later(hours=1, for_all=True))

            with mock.patch("os.replace", slow_replace):
                with hold("run", output=self.file, once=True) as held:
                    write(held, "new")
        self.assertEqual(self.rows("SELECT epoch, value FROM sink WHERE value > ''"), [(2, "done")])
        self.assertRaises(Done, enter, hold("run"))

    def test_failure_to_record_completion_leaves_the_run_repeatable(self):
        with mock.patch.object(FencedSink, "write", side_effect=sqlite3.OperationalError):
            with self.assertRaises(sqlite3.Error):
                with hold("run", output=self.file, once=True, ttl=SHORT) as held:
                    write(held, "new")
        self.assertEqual(self.file.read_text(), "new")
        self.assert_given_back("run")

    def test_transient_database_error_on_exit_is_retried(self):
        for cls, method in ((LeaseTable, "get"), (FencedSink, "write"), (LeaseTable, "complete")):
            with self.subTest(method), ExitStack() as stack:
                with hold(method, output=self.file, once=True, ttl=SHORT) as held:
                    write(held, method)
                    failed = stack.enter_context(failing_once(cls, method))
                self.assertTrue(failed.is_set())
                self.assertEqual(self.file.read_text(), method)
                self.assertRaises(Done, enter, hold(method))

    def test_failed_rename_keeps_the_output_and_records_no_completion(self):
        with mock.patch("os.replace", side_effect=OSError(errno.EIO, "broken")):
            with self.assertRaises(OSError), hold("run", output=self.file, once=True) as held:
                write(held, "new")
        self.assertFalse(self.file.exists())
        (kept,) = self.folder.glob(".report.md.kept-*/report.md")
        self.assertEqual(kept.read_text(), "new")
        kept.unlink()
        kept.parent.rmdir()
        self.assert_given_back("run")

    def test_lease_expires_if_its_release_fails(self):
        with mock.patch.object(LeaseTable, "release", side_effect=sqlite3.OperationalError):
            enter(hold("job", ttl=1800))
        self.assertRaises(Taken, enter, hold("job"))
        with later(hours=1):
            enter(hold("job"))

    def test_output_is_synced_before_completion_is_recorded(self):
        steps = []

        def sync(descriptor):
            steps.append("folder" if stat.S_ISDIR(os.fstat(descriptor).st_mode) else "file")

        def recording(name, function):
            def wrapper(*arguments, **options):
                steps.append(name)
                return function(*arguments, **options)

            return wrapper

        with (
            mock.patch("os.fsync", sync),
            mock.patch("os.replace", recording("replace", os.replace)),
            mock.patch.object(FencedSink, "write", recording("done", FencedSink.write)),
            hold("run", output=self.file, once=True) as held,
        ):
            write(held, "new")
        directory_sync = [] if os.name == "nt" else ["folder"]  # Windows cannot sync a directory
        self.assertEqual(steps, ["file", "replace", *directory_sync, "done"])

    def test_exit_leaves_no_thread_or_connection(self):
        before = set(threading.enumerate())
        enter(hold("job"))
        self.assertLessEqual(set(threading.enumerate()), before)
        with mock.patch("threading.excepthook") as excepthook:
            holding = hold("job", limit=1e300)  # kept alive, so garbage collection cannot clean up
            enter(holding)
            self.wait_until(lambda: set(threading.enumerate()) <= before)
        excepthook.assert_not_called()
        self.assertEqual(
            [*self.folder.glob("jobs.db-*")], []
        )  # the last connection removes the WAL

    def test_interrupt_on_entry_leaves_no_lease_or_thread(self):
        def start_then_interrupt(thread):
            thread.start()
            raise KeyboardInterrupt

        before = set(threading.enumerate())
        for module, effect in (
            ("lease.renewal", KeyboardInterrupt),
            ("lease.renewal", start_then_interrupt),
            ("lease.block", start_then_interrupt),
        ):
            with (
                self.subTest(module),
                mock.patch(f"leasekit.{module}.start_with_signals_blocked", side_effect=effect),
            ):
                holding = hold("job", output=self.file, limit=LIMIT)
                self.assertRaises(KeyboardInterrupt, enter, holding)
                self.assert_given_back("job")
                self.wait_until(lambda: set(threading.enumerate()) <= before)

    def test_renewal_after_completion_reports_no_loss(self):
        with (holding := hold("run", output=self.file, once=True, ttl=SHORT)) as held:
            write(held, "new")
            holding.finish()
            self.assertEqual([*self.folder.glob(".*")], [])  # a crash now would leave nothing
            self.assertFalse(held.lost.wait(SHORT))
        self.assertRaises(Done, enter, hold("run"))

    def test_confirm_succeeds_after_publishing(self):
        with (holding := hold("job", output=self.file)) as held:
            write(held, "new")
            holding.finish()
            holding.confirm()

    def test_exit_completes_the_run_after_finish_failed(self):
        with (holding := hold("run", output=self.file, once=True, ttl=SHORT)) as held:
            write(held, "new")
            with mock.patch.object(FencedSink, "write", side_effect=sqlite3.OperationalError):
                self.assertRaises(sqlite3.Error, holding.finish)
        self.assertEqual(self.file.read_text(), "new")
        self.assertRaises(Done, enter, hold("run"))

    def test_wait_for_a_locked_database_is_shorter_than_the_ttl(self):
        enter(hold("job"))
        with closing(sqlite3.connect(self.db, isolation_level=None)) as blocker:
            blocker.execute("BEGIN IMMEDIATE")
            with waiting(Time()) as clock:
                self.assertRaises(sqlite3.Error, enter, hold("job", ttl=SHORT))
            self.assertTrue(0 < sum(clock.slept) < SHORT, clock.slept)

    def test_holding_is_reusable_but_not_reentrant(self):
        holding = hold("job", output=self.file)
        with self.assertRaises(Taken), hold("job"):
            enter(holding)
        for epoch in (2, 3):
            with holding as held:
                self.assertRaises(RuntimeError, holding.__enter__)
                write(held, str(epoch))
            self.assertEqual(self.file.read_text(), str(held.epoch))

    @unittest.skipUnless(hasattr(os, "fork"), "it requires fork")
    def test_forked_child_neither_publishes_nor_releases(self):
        with (holding := hold("job", output=self.file)) as held:
            write(held, "the parent's")
            exit_normally = partial(holding.__exit__, None, None, None)
            exit_with_error = partial(holding.__exit__, OSError, OSError(), None)
            self.assertEqual(error_in_forked_child(exit_normally), "RuntimeError")
            self.assertEqual(error_in_forked_child(exit_with_error), "")
            self.assertTrue(held.output.exists())
            self.assertRaises(Taken, enter, hold("job"))
        self.assertEqual(self.file.read_text(), "the parent's")

"""A name held while a block works: who is refused, what is left of a block, what is recorded.

python3 -m unittest tests.lease.test_hold
"""

from __future__ import annotations

import errno
import os
import sqlite3
import stat
import subprocess
import sys
import threading
import unittest
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as StillRunning
from contextlib import ExitStack, closing, contextmanager
from datetime import datetime, timedelta, timezone
from typing import Final
from unittest import mock

from leasekit import Done, Taken, hold
from leasekit.lease.keeper import worker_id
from leases import FencedSink, LeaseLost, LeaseTable, reconcile
from tests.support.core import Time, waiting
from tests.support.holds import LIMIT, ROOT, SHORT, HoldTest, enter, later, write

PROTOTYPE: Final = """
from leasekit import Done, Taken, hold           # export LEASES_DB=$PWD/jobs.db

try:
    with hold("report/2026-12-02", output="report.md", once=True) as held:
        held.output.write_text("All is well.")
except (Taken, Done) as refused:
    print(refused)
"""


def in_fork(call: Callable[[], object]) -> str:
    """Return the name of the error that a call raises in a forked process, if any."""
    ours, theirs = os.pipe()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # this process has threads
        pid = os.fork()
    if pid == 0:
        try:
            call()
        except BaseException as error:
            os.write(theirs, type(error).__name__.encode())
        os._exit(0)
    os.waitpid(pid, 0)
    os.close(theirs)
    with os.fdopen(ours) as answer:
        return answer.read()


@contextmanager
def failing_once(kind: type, name: str) -> Iterator[threading.Event]:
    """Let the next call of a method fail, and only that; the event says that it did."""
    call, failed = getattr(kind, name), threading.Event()

    def fail(*values: object, **named: object) -> object:
        if failed.is_set():
            return call(*values, **named)
        failed.set()
        raise sqlite3.OperationalError("database is locked")

    with mock.patch.object(kind, name, fail):
        yield failed


class UseTest(HoldTest):
    """The manual's lines, and who is refused."""

    def test_the_ten_lines_run_as_pasted(self) -> None:
        for told in ("", "'report/2026-12-02' is already done\n"):
            ended = subprocess.run(
                [sys.executable, "-c", PROTOTYPE],
                cwd=self.folder,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
                capture_output=True,
                text=True,
                timeout=LIMIT,
            )
            self.assertEqual((ended.stdout, ended.stderr), (told, ""))
            self.assertEqual(self.file.read_text(), "All is well.")

    def test_a_held_name_is_taken(self) -> None:
        with hold("job", ttl=60):
            with self.assertRaises(Taken) as caught, hold("job"):
                self.fail("two hold it")
        taken = caught.exception
        away = taken.until - datetime.now(timezone.utc)
        self.assertLess(abs(away - timedelta(seconds=60)), timedelta(seconds=LIMIT))
        self.assertEqual((taken.name, taken.owner), ("job", worker_id()))
        self.assertRegex(str(taken), r"^'job' is held by '.+:\d+' until 20\d\d-\d\d-\d\d [\d:]{8}$")
        self.assert_given_back("job")

    def test_a_file_is_taken_under_every_name(self) -> None:
        with hold("monday", output=self.file) as held:
            with self.assertRaises(Taken) as caught, hold("tuesday", output=self.file):
                self.fail("two write it")
            write(held, "monday")
        self.assertEqual(caught.exception.name, self.file_resource)
        self.assertEqual(self.file.read_text(), "monday")
        self.assert_given_back("monday", "tuesday", self.file_resource)

    def test_who_waits_is_next(self) -> None:
        with ThreadPoolExecutor() as pool, hold("job") as first:
            waiting = pool.submit(enter, hold("job", wait=LIMIT))
            self.assertRaises(StillRunning, waiting.result, 0.1)
        self.assertEqual((first.epoch, waiting.result(LIMIT).epoch), (1, 2))

    def test_whoever_held_it_before_can_write_no_more(self) -> None:
        with self.assertRaises(LeaseLost), hold("job") as older:
            with later(hours=1), hold("job") as held, FencedSink(self.db) as sink:
                self.assertEqual(sink.write("job", older.epoch, "old"), "stale")
                self.assertEqual(sink.write("job", held.epoch, "new"), "written")

    def test_a_lease_that_never_ends_is_told_as_such(self) -> None:
        with LeaseTable(self.db) as leases:
            leases.claim("job", "A", now=0, ttl=2**63 - 1)
        self.assertRaisesRegex(Taken, "until 9999-12-31", enter, hold("job"))

    def test_a_wait_that_was_in_vain_ends(self) -> None:
        with hold("job"):
            self.assertRaises(Taken, enter, hold("job", wait=0.1))


class ArgumentsTest(HoldTest):
    """What is refused before anything is written."""

    def test_wrong_names_and_times_leave_no_database(self) -> None:
        times = "ttl", "wait", "limit"
        wrong: list[tuple[type[Exception], str, object]] = [
            *((ValueError, "name", name) for name in ("nul\0", "\udcff", "file:///report.md")),
            *((ValueError, name, "") for name in ("name", "output", "db")),
            (ValueError, "db", ":memory:"),
            *(
                (ValueError, "output", f"{self.db}{end}")
                for end in ("", "-wal", "-shm", "-journal")
            ),
            *((TypeError, name, b"a") for name in ("name", "output", "db", *times)),
            *((TypeError, name, True) for name in ("name", "output", *times)),
            *((ValueError, name, seconds) for name in times for seconds in (-1, float("nan"))),
            *((ValueError, "ttl", seconds) for seconds in (0, 0.01, float("inf"))),
        ]
        anything: Callable[..., object] = hold
        for error, name, value in wrong:
            with self.subTest(name, value=value), self.assertRaisesRegex(error, f"{name}|PathLike"):
                anything(**{"name": "job", name: value})
        self.assertFalse(self.db.exists())

    def test_the_database_must_be_named(self) -> None:
        for address in ("", "jobs.db", "nosuch://server/jobs"):
            with mock.patch.dict(os.environ, LEASES_DB=address):
                self.assertRaisesRegex(ValueError, "LEASES_DB|nosuch", hold, "job")
        with mock.patch.dict(os.environ):
            del os.environ["LEASES_DB"]
            self.assertRaisesRegex(ValueError, "--db.*LEASES_DB", hold, "job")
            self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.folder)  # on Windows, no relative path leads to another drive
        enter(hold("job", db=os.path.relpath(self.db)))  # which only the variable can't be
        self.assert_given_back("job")

    def test_a_database_that_is_made_meanwhile_is_nobody_elses(self) -> None:
        access = os.access

        def late(path: str, mode: int, **options: bool) -> bool:
            found = access(path, mode, **options)
            self.db.touch()
            return found

        with mock.patch.object(os, "access", late):
            enter(hold("job"))
        self.assert_given_back("job")

    def test_a_database_in_no_folder_is_told_by_the_folder(self) -> None:
        with self.assertRaisesRegex(FileNotFoundError, r"no such directory: '.*\Wnone'"):
            enter(hold("job", db=self.folder / "none" / "jobs.db"))


class EndTest(HoldTest):
    """What is left of a block, however it ends."""

    def test_an_exception_publishes_nothing(self) -> None:
        self.file.write_text("old")
        with self.assertRaises(ZeroDivisionError), hold("job", output=self.file, once=True) as held:
            write(held, "half")
            raise ZeroDivisionError
        self.assertEqual(self.file.read_text(), "old")
        self.assert_given_back("job", self.file_resource)

    def test_work_that_wrote_nothing_is_told_so(self) -> None:
        with self.assertRaisesRegex(FileNotFoundError, "nothing was written to.*report.md"):
            enter(hold("job", output=self.file, once=True))
        self.assert_given_back("job")

    def test_finished_work_is_done_for_ever(self) -> None:
        with hold("run", output=self.file, once=True) as held:
            write(held, "new")
        for once in (True, False):
            with self.assertRaises(Done) as caught:
                enter(hold("run", once=once))
            self.assertEqual(caught.exception.name, "run")

    def test_reconcile_has_nothing_to_say_of_finished_work(self) -> None:
        with hold("run", output=self.file, once=True) as held:
            write(held, "new")
        with LeaseTable(self.db) as leases, FencedSink(self.db) as sink:
            self.assertEqual(reconcile(leases, sink), [])

    def test_the_result_is_what_the_work_has_written(self) -> None:
        with hold("run", once=True) as held, FencedSink(self.db) as sink:
            sink.write("run", held.epoch, "42", seq=7)
        self.assertEqual(self.rows("SELECT result FROM lease"), [("42",)])
        self.assertEqual(self.rows("SELECT epoch, seq, value FROM sink"), [(1, 7, "42")])

    def test_the_result_is_not_what_an_older_run_has_written(self) -> None:
        with hold("run") as held, FencedSink(self.db) as sink:
            sink.write("run", held.epoch, "half")
        enter(hold("run", once=True))
        self.assertEqual(self.rows("SELECT epoch, result FROM lease"), [(2, "done")])
        self.assertEqual(self.rows("SELECT epoch, value FROM sink"), [(2, "done")])

    def test_a_lease_that_ran_out_on_a_slow_disk_is_had_again(self) -> None:
        replace = os.replace
        with ExitStack() as stack:

            def be_slow(old: str, new: str) -> None:
                replace(old, new)
                stack.enter_context(later(hours=1, for_all=True))

            with mock.patch("os.replace", be_slow):
                with hold("run", output=self.file, once=True) as held:
                    write(held, "new")
        self.assertEqual(self.rows("SELECT epoch, value FROM sink WHERE value > ''"), [(2, "done")])
        self.assertRaises(Done, enter, hold("run"))

    def test_a_death_after_publishing_repeats_the_run(self) -> None:
        with mock.patch.object(FencedSink, "write", side_effect=sqlite3.OperationalError):
            with self.assertRaises(sqlite3.Error):
                with hold("run", output=self.file, once=True, ttl=SHORT) as held:
                    write(held, "new")
        self.assertEqual(self.file.read_text(), "new")
        self.assert_given_back("run")

    def test_a_database_that_fails_as_the_work_ends_is_asked_again(self) -> None:
        for kind, call in ((LeaseTable, "get"), (FencedSink, "write"), (LeaseTable, "complete")):
            with self.subTest(call), ExitStack() as stack:
                with hold(call, output=self.file, once=True, ttl=SHORT) as held:
                    write(held, call)
                    failed = stack.enter_context(failing_once(kind, call))
                self.assertTrue(failed.is_set())
                self.assertEqual(self.file.read_text(), call)
                self.assertRaises(Done, enter, hold(call))

    def test_a_file_that_fails_is_never_done(self) -> None:
        with mock.patch("os.replace", side_effect=OSError(errno.EIO, "broken")):
            with self.assertRaises(OSError), hold("run", output=self.file, once=True) as held:
                write(held, "new")
        self.assertFalse(self.file.exists())
        (kept,) = self.folder.glob(".report.md.kept-*/report.md")
        self.assertEqual(kept.read_text(), "new")
        kept.unlink()
        kept.parent.rmdir()
        self.assert_given_back("run")

    def test_a_lease_that_cannot_be_given_back_ends_by_itself(self) -> None:
        with mock.patch.object(LeaseTable, "release", side_effect=sqlite3.OperationalError):
            enter(hold("job", ttl=1800))
        self.assertRaises(Taken, enter, hold("job"))
        with later(hours=1):
            enter(hold("job"))

    def test_the_run_is_done_once_its_file_is_on_disk(self) -> None:
        steps = list[str]()

        def sync(number: int) -> None:
            steps.append("folder" if stat.S_ISDIR(os.fstat(number).st_mode) else "file")

        def noting(name: str, call: Callable[..., object]) -> Callable[..., object]:
            def note(*values: object, **named: object) -> object:
                steps.append(name)
                return call(*values, **named)

            return note

        with (
            mock.patch("os.fsync", sync),
            mock.patch("os.replace", noting("replace", os.replace)),
            mock.patch.object(FencedSink, "write", noting("done", FencedSink.write)),
            hold("run", output=self.file, once=True) as held,
        ):
            write(held, "new")
        directory_sync = [] if os.name == "nt" else ["folder"]  # Windows cannot sync a directory
        self.assertEqual(steps, ["file", "replace", *directory_sync, "done"])

    def test_nothing_goes_on_after_the_end(self) -> None:
        before = set(threading.enumerate())
        enter(hold("job"))
        self.assertLessEqual(set(threading.enumerate()), before)
        with mock.patch("threading.excepthook") as failed:
            enter(_still_there := hold("job", limit=1e300))
            self.wait_until(lambda: set(threading.enumerate()) <= before)
        failed.assert_not_called()
        self.assertEqual([*self.folder.glob("jobs.db-*")], [])  # as nobody has it open

    def test_an_interrupt_as_it_begins_leaves_nothing_behind(self) -> None:
        def start(thread: threading.Thread) -> None:
            thread.start()
            raise KeyboardInterrupt

        before = set(threading.enumerate())
        for module, then in (
            ("lease.renewal", KeyboardInterrupt),
            ("lease.renewal", start),
            ("lease.block", start),
        ):
            with (
                self.subTest(module),
                mock.patch(f"leasekit.{module}.start_with_signals_blocked", side_effect=then),
            ):
                holding = hold("job", output=self.file, limit=LIMIT)
                self.assertRaises(KeyboardInterrupt, enter, holding)
                self.assert_given_back("job")
                self.wait_until(lambda: set(threading.enumerate()) <= before)

    def test_c23_a_heartbeat_that_meets_the_completion_is_no_loss(self) -> None:
        with (holding := hold("run", output=self.file, once=True, ttl=SHORT)) as held:
            write(held, "new")
            holding.finish()
            self.assertEqual([*self.folder.glob(".*")], [])  # even if it dies now
            self.assertFalse(held.lost.wait(SHORT))
        self.assertRaises(Done, enter, hold("run"))

    def test_a_published_file_is_no_loss(self) -> None:
        with (holding := hold("job", output=self.file)) as held:
            write(held, "new")
            holding.finish()
            holding.confirm()

    def test_after_an_error_it_can_finish_again(self) -> None:
        with (holding := hold("run", output=self.file, once=True, ttl=SHORT)) as held:
            write(held, "new")
            with mock.patch.object(FencedSink, "write", side_effect=sqlite3.OperationalError):
                self.assertRaises(sqlite3.Error, holding.finish)
        self.assertEqual(self.file.read_text(), "new")
        self.assertRaises(Done, enter, hold("run"))

    def test_a_busy_database_is_waited_for_no_longer_than_the_lease_lives(self) -> None:
        enter(hold("job"))
        with closing(sqlite3.connect(self.db, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            with waiting(Time()) as clock:
                self.assertRaises(sqlite3.Error, enter, hold("job", ttl=SHORT))
            self.assertTrue(0 < sum(clock.slept) < SHORT, clock.slept)

    def test_one_object_holds_once_at_a_time(self) -> None:
        holding = hold("job", output=self.file)
        with self.assertRaises(Taken), hold("job"):
            enter(holding)
        for epoch in (2, 3):
            with holding as held:
                self.assertRaises(RuntimeError, holding.__enter__)
                write(held, str(epoch))
            self.assertEqual(self.file.read_text(), str(held.epoch))

    @unittest.skipUnless(hasattr(os, "fork"), "no fork")
    def test_a_fork_leaves_the_hold_alone(self) -> None:
        with (holding := hold("job", output=self.file)) as held:
            write(held, "the parent's")
            self.assertEqual(in_fork(lambda: holding.__exit__(None, None, None)), "RuntimeError")
            self.assertEqual(in_fork(lambda: holding.__exit__(OSError, OSError(), None)), "")
            self.assertTrue(held.output.exists())
            self.assertRaises(Taken, enter, hold("job"))
        self.assertEqual(self.file.read_text(), "the parent's")

"""A worker whose database does not answer, or whose folder takes no file.

python3 -m unittest tests.queue.test_queue_outage
"""

from __future__ import annotations

import errno
import itertools
import os
import signal
import sqlite3
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Any
from unittest import mock

from leasekit import Held, add, hold
from leasekit.backends.lock_holder import explain_error
from leasekit.backends.sqlite import SQLiteBackend
from leasekit.backends.urls import locate
from leasekit.files.publish import StagedFile
from leasekit.lease.keeper import LeaseKeeper
from leasekit.queue import transitions
from leasekit.queue.outage import OutagePolicy
from leasekit.queue.store import JobStore
from tests.support.commands import CommandTest
from tests.support.core import mounted
from tests.support.holds import LIMIT, enter, write
from tests.support.queues import QueueTest

LOCKED = sqlite3.OperationalError("database is locked (database: jobs.db)")
FULL = sqlite3.OperationalError("database or disk is full (database: jobs.db)")


def nothing(_: Held) -> None:
    """Work well."""


class AskingTest(QueueTest):
    """A call that is made again and again ends."""

    def test_after_an_hour_with_its_error(self) -> None:
        said, slept = list[str](), list[float]()
        ask = OutagePolicy(30, slept.append, said.append).call
        with (
            mock.patch("time.monotonic", lambda: 60 * len(slept)),
            mock.patch(
                "leasekit.backends.lock_holder.describe_lock_holder", return_value="A has it locked"
            ),
        ):
            with self.assertRaises(sqlite3.OperationalError) as raised:
                ask(mock.Mock(side_effect=LOCKED))
            self.assertIs(raised.exception, LOCKED)
            self.assertEqual(len(slept), 60)
            self.assertEqual(said, [f"{LOCKED}; A has it locked; waiting"])
            self.assertRaises(sqlite3.OperationalError, ask, mock.Mock(side_effect=LOCKED))
            self.assertEqual(len(slept), 60, "that took another hour")
            ask(lambda: None)
            self.assertEqual(ask(mock.Mock(side_effect=[*[LOCKED] * 9, "answer"])), "answer")
            self.assertEqual(len(said), 2)

    def test_a_moment_is_waited_for_in_silence(self) -> None:
        ask = OutagePolicy(30, lambda _: None, self.fail).call
        self.assertEqual(ask(mock.Mock(side_effect=[LOCKED, FULL, "answer"])), "answer")

    def test_at_once_with_what_no_time_mends(self) -> None:
        broken = sqlite3.DatabaseError("malformed")
        ask = OutagePolicy(30, self.fail, self.fail).call
        self.assertRaises(sqlite3.DatabaseError, ask, mock.Mock(side_effect=broken))

    def test_what_others_could_not_renew_has_not_run_out(self) -> None:
        policy, now = OutagePolicy(30, lambda _: None, self.fail), mock.Mock(return_value=1)
        add("a")
        with closing(JobStore(locate().session(LIMIT))) as jobs:
            claim = partial(transitions.claim, max_attempts=2, ttl_ms=30_000)
            jobs.complete_and_claim(None, partial(claim, worker="A"))
            jobs.pending_claim = None  # somebody works on it
            with mock.patch("time.monotonic", now):
                self.assertFalse(jobs.has_claimable_job(grace_ms=policy.lease_grace_ms()))
                self.clock.sleep(40)
                self.assertTrue(jobs.has_claimable_job(grace_ms=policy.lease_grace_ms()))
                away = [LOCKED]

                def look() -> bool:
                    if away:
                        raise away.pop()
                    now.return_value = 41
                    return jobs.has_claimable_job(grace_ms=policy.lease_grace_ms())

                self.assertFalse(policy.call(look), "it was away for 40 s")
                for seconds, is_any in (45, False), (46, True):
                    now.return_value = seconds
                    self.assertEqual(
                        jobs.has_claimable_job(grace_ms=policy.lease_grace_ms()), is_any
                    )
                    found = jobs.complete_and_claim(
                        None, partial(claim, worker="B"), grace_ms=policy.lease_grace_ms()
                    )
                    self.assertEqual(found.claim is not None, is_any)


class AwayTest(QueueTest):
    """A database that does not answer for longer than a lease lasts."""

    def test_it_ends_the_work_and_is_no_attempt(self) -> None:
        add("a")
        waited = list[bool]()

        def works(held: Held) -> None:
            if waited:
                return
            with closing(sqlite3.connect(self.db, isolation_level=None)) as other:
                other.execute("BEGIN IMMEDIATE")
                waited.append(held.lost.wait(LIMIT))

        with self.assertLogs("leasekit") as told:
            self.assertEqual(self.work(works, attempts=1, ttl=0.2), [])
        self.assertEqual((waited, self.jobs()), ([True], [("a", "done", 1)]))
        self.assertIn(
            "'a' was stopped by a database outage and will be retried: database is locked",
            told.output[0],
        )


class MomentTest(QueueTest):
    """A database that is busy for a moment, whatever a worker asks it."""

    @contextmanager
    def busy_at(self, kind: type, call: str) -> Iterator[None]:
        """Let a call fail every other time during a block."""
        answer, fails = getattr(kind, call), itertools.cycle((True, False))

        def late(*given: Any, **more: Any) -> Any:
            if next(fails):
                raise LOCKED
            return answer(*given, **more)

        with mock.patch.object(kind, call, late):
            yield

    def test_costs_no_attempt_and_no_worker(self) -> None:
        def works(held: Held) -> None:
            if "bad" in held.name:
                raise ValueError("bad")
            write(held, "")

        for kind, call in (
            (SQLiteBackend, "session"),
            (JobStore, "has_claimable_job"),
            (JobStore, "complete_and_claim"),
            (LeaseKeeper, "confirm"),
            (StagedFile, "publish"),
            (JobStore, "update"),
            (JobStore, "has_open_job"),
        ):
            add(call, f"bad {call}")
            with self.subTest(call), self.busy_at(kind, call):
                given_up = self.work(works, output=self.folder / "{name}.md", attempts=1)
                self.assertEqual(given_up, [f"bad {call}"])
                self.assertEqual(self.jobs()[-2:], [(call, "done", 1), (*given_up, "given up", 1)])

    def test_is_waited_for_a_second_at_a_time(self) -> None:
        add("a")
        with mock.patch.object(
            SQLiteBackend, "session", autospec=True, side_effect=SQLiteBackend.session
        ) as opens:
            self.work(nothing)
        opens.assert_called_once_with(mock.ANY, 1)  # or it would heed a signal later


class UnbegunTest(QueueTest):
    """What could not even begin is no fault of the job, and no attempt."""

    def test_a_full_disk_ends_the_worker_with_its_error(self) -> None:
        add("a", "b")
        full, make = OSError(errno.ENOSPC, "No space left on device"), os.mkdir
        with mock.patch("os.mkdir", side_effect=full):
            with self.assertRaises(OSError) as raised:
                self.work(nothing, output=self.folder / "{name}.md", attempts=1)
        self.assertIs(raised.exception, full)
        self.assertEqual(self.jobs("attempts, owner, state"), [(0, None, "open")] * 2)
        self.assert_given_back("a", "b")
        self.assertIs(os.mkdir, make)
        self.clock.sleep(1)
        done = self.work(lambda held: write(held, ""), output=self.folder / "{name}.md")
        self.assertEqual((done, self.jobs()), ([], [("a", "done", 1), ("b", "done", 1)]))

    def test_a_full_disk_is_called_so_also_where_sqlite_does_not(self) -> None:
        with mounted(self, self.folder / "disk", "size=256k") as disk:
            add("a", db=disk / "jobs.db")
            with suppress(OSError), (disk / "fill").open("wb", buffering=0) as file:
                while file.write(bytes(4096)):
                    pass
            with self.assertRaisesRegex(sqlite3.OperationalError, "; the disk is full$") as raised:
                enter(hold("a", db=disk / "jobs.db"))
            self.assertEqual(explain_error(raised.exception), str(raised.exception), "and once")

    def test_a_folder_that_is_closed_keeps_nobody_else_waiting(self) -> None:
        names = "closed/a", "closed/b", "bad", "closed/c", "closed/d", "good", "closed/e", "last"
        add(*names)
        make = os.makedirs

        def makes(folder: str, **more: bool) -> None:
            if "closed" in folder:
                raise PermissionError(errno.EACCES, "Permission denied", folder)
            make(folder, **more)

        def works(held: Held) -> None:
            if held.name != "bad":
                write(held, "")

        with mock.patch("os.makedirs", makes), self.assertLogs("leasekit") as told:
            with self.assertRaisesRegex(PermissionError, "closed"):
                self.work(works, output=self.folder / "{name}.md", attempts=1)
        self.assertIn("cannot set up the output of 'closed/a': PermissionError", told.output[0])
        states = {"bad": ("given up", 1), "good": ("done", 1), "last": ("done", 1)}
        self.assertEqual(self.jobs(), [(name, *states.get(name, ("open", 0))) for name in names])


class SignalTest(CommandTest):
    def test_c42_a_worker_that_cannot_record_its_end_heeds_a_signal(self) -> None:
        self.here("add", "a")
        wait = "echo > begun; until [ -e go ]; do sleep 0.02; done"
        worker = self.start("work", "--ttl", "1", "--", "sh", "-c", wait)
        self.read("begun")
        with closing(sqlite3.connect(self.db, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            (self.folder / "go").touch()
            threading.Timer(0.2, worker.send_signal, [signal.SIGTERM]).start()
            self.assertEqual(worker.wait(LIMIT), -signal.SIGTERM)
        self.here("cancel", "a")  # instead of waiting until the lease has ended
        self.here("retry", "a")
        self.assertEqual(self.here("work", "true"), (0, "", ""))
        self.assertEqual(self.stored("SELECT state FROM leases_job"), [("done",)])

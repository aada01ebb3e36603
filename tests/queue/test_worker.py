"""The queue in Python: each job done once, its attempts, and its end by `cancel`.

python3 -m unittest tests.queue.test_worker
"""

from __future__ import annotations

import os
import sqlite3
import subprocess
import sys
import threading
from contextlib import closing
from datetime import datetime
from itertools import count, pairwise
from typing import Any, Final
from unittest import mock

from leasekit import Done, Held, Taken, hold
from leasekit.backends.sqlite import render_sql
from leasekit.lease.keeper import LeaseKeeper, acquire
from leasekit.queue.api import add, cancel, retry
from leasekit.queue.attempt import Attempt
from leasekit.queue.sql import LOCK_NEXT_JOB
from leasekit.queue.store import JobStore
from leases import LeaseLost, LeasesError, OutcomeUnknown, reconcile
from tests.support.holds import LIMIT, ROOT, enter, write
from tests.support.queues import QueueTest

DIES: Final = """
import os
from leasekit.queue.worker import work
work(lambda held: os._exit(9), attempts=3, ttl=0.1)
"""


def nothing(held: Held) -> None:
    """Do a job that needs no work."""


def fail(held: Held) -> None:
    """Fail at a job."""
    raise ZeroDivisionError("no good")


class AddTest(QueueTest):
    """What is in the queue."""

    def test_a_name_is_there_once(self) -> None:
        self.assertEqual((add("a", "b", "a"), add("b", "c")), (2, 1))
        self.assertEqual(self.jobs(), [(name, "open", 0) for name in "abc"])

    def test_a_done_name_is_left_as_it_is(self) -> None:
        add("a")
        self.work(nothing)
        self.assertEqual((add("a"), self.jobs()), (0, [("a", "done", 1)]))

    def test_wrong_names_add_nothing(self) -> None:
        for wrong in ("", "nul\0", "\udcff", "file:///report.md"):
            self.assertRaises(ValueError, add, "a", wrong)
        self.assertRaises(TypeError, add, ["a"])
        self.assertFalse(self.db.exists())


class WorkTest(QueueTest):
    """A worker takes one job after the other."""

    def test_each_job_is_done_once_in_its_order(self) -> None:
        add("b", "a", "c")
        done = list[str]()
        for _ in range(2):
            self.assertEqual(self.work(lambda held: done.append(held.name)), [])
        self.assertEqual(done, ["b", "a", "c"])
        results = self.rows("SELECT resource, epoch, result FROM lease ORDER BY resource")
        self.assertEqual(results, [(name, 1, "done") for name in "abc"])

    def test_the_result_is_what_the_work_has_written(self) -> None:
        add("a", "b")

        def writes(held: Held) -> None:
            if held.name == "a":
                with self.tables() as (_, sink):
                    self.assertEqual(sink.write("a", held.epoch, "42"), "written")

        self.work(writes)
        found = self.rows("SELECT result, value FROM lease JOIN sink USING (resource) ORDER BY 1")
        self.assertEqual(found, [("42", "42"), ("done", "done")])

    def test_new_jobs_need_no_right_clock(self) -> None:
        self.clock.sleep(3600)
        add("a")
        self.clock.sleep(-3600)
        self.work(nothing)
        self.assertEqual((self.jobs(), self.clock.away), ([("a", "done", 1)], 0))

    def test_c30_a_job_costs_the_same_with_ten_times_the_finished_ones(self) -> None:
        add("a")
        self.work(nothing)
        add(*(f"open/{number}" for number in range(30)))
        numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?)"
        found = []
        for finished in (1_000, 10_000):
            with closing(sqlite3.connect(self.db)) as plain, plain:
                for into in (
                    "lease SELECT 'done/' || i, 'A', 1, 9, '' FROM n",
                    "leases_job (name, state, due) SELECT 'done/' || i, 'done', 0 FROM n",
                ):
                    plain.execute(f"{numbers} INSERT OR IGNORE INTO {into}", (finished,))
            scanned = "SELECT 1 FROM leases_job WHERE reason = ''"
            found.append(
                (
                    self.steps(
                        render_sql(LOCK_NEXT_JOB), {"now": 0, "grace_ms": 0, "excluded_name": ""}
                    ),
                    self.steps(scanned),
                )
            )
        (few, scanned_few), (many, scanned_many) = found
        self.assertEqual(few, many)
        self.assertGreater(scanned_many, 5 * scanned_few)  # what would grow is seen to grow

    def steps(self, sql: str, values: dict[str, int | str] | None = None) -> int:
        """Count the steps of SQLite's machine that a statement takes."""
        taken = count()
        with closing(sqlite3.connect(self.db)) as plain:
            plain.set_progress_handler(lambda: next(taken) < 0, 1)
            plain.execute(sql, values or {}).fetchall()
        return next(taken)

    def test_a_worker_before_the_first_name_ends(self) -> None:
        self.assertEqual(self.work(fail), [])

    def test_a_row_that_cannot_be_changed_is_an_error(self) -> None:
        add("a")
        with closing(sqlite3.connect(self.db)) as other, other:
            ignores = "BEFORE UPDATE ON leases_job BEGIN SELECT RAISE(IGNORE); END"
            other.execute(f"CREATE TRIGGER keeps {ignores}")
        self.assertRaisesRegex(LeasesError, "check the tables for triggers", self.work, nothing)
        self.assertEqual(self.rows("SELECT * FROM lease"), [])

    def test_names_of_others_are_never_taken(self) -> None:
        enter(hold("a run", output=None))
        add("a")
        taken = list[str]()
        self.work(lambda held: taken.append(held.name))
        self.assertEqual(taken, ["a"])
        self.assertEqual(self.rows("SELECT result FROM lease WHERE resource = 'a run'"), [(None,)])

    def test_what_was_done_elsewhere_is_not_done_again(self) -> None:
        add("a")
        enter(hold("a", once=True))
        self.work(fail)
        self.assertEqual(self.jobs(), [("a", "done", 0)])

    def test_a_job_that_others_hold_is_waited_for(self) -> None:
        add("a")
        held, free = threading.Event(), threading.Event()

        def other() -> None:
            with hold("a"):
                held.set()
                free.wait(LIMIT)

        thread = threading.Thread(target=other)
        thread.start()
        held.wait(LIMIT)
        waits = list(range(5))

        def sleep(_: float) -> None:
            waits.pop()
            if not waits:
                free.set()
                thread.join(LIMIT)

        with mock.patch.object(self.clock, "sleep", sleep):
            self.work(nothing)
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_wrong_arguments_take_nothing(self) -> None:
        add("a")
        wrong: dict[str, list[object]] = {
            "attempts": [0, "5", True],
            "ttl": [0, "30"],
            "limit": [-1],
            "output": ["", "report.md", b"{name}", "nowhere/{name}"],
        }
        for option, values in wrong.items():
            for value in values:
                with self.subTest(option, value=value):
                    with self.assertRaises((TypeError, ValueError, FileNotFoundError)):
                        self.work(nothing, **{option: value})
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_a_coroutine_function_is_refused(self) -> None:
        async def never_awaited(held: Held) -> None:
            self.fail("it was awaited")

        add("a")
        self.assertRaisesRegex(TypeError, "leasekit.coroutines", self.work, never_awaited)
        self.assertEqual(self.jobs(), [("a", "open", 0)])


class AttemptsTest(QueueTest):
    """What counts as an attempt, and when the next one is made."""

    def test_a_job_that_fails_is_tried_later_and_later(self) -> None:
        add("a")
        times = list[int]()

        def fails(held: Held) -> None:
            times.append(self.clock.time_ns())
            raise ZeroDivisionError("no good")

        self.assertEqual(self.work(fails), ["a"])
        gaps = [(then - before) / 10**9 for before, then in pairwise(times)]
        for gap, least in zip(gaps, (1, 4, 16, 64), strict=True):
            self.assertTrue(least <= gap < least + LIMIT, gaps)
        found = self.jobs("state, attempts, reason, owner")
        self.assertEqual(found, [("given up", 5, "ZeroDivisionError: no good", None)])

    def test_others_are_done_meanwhile(self) -> None:
        add("bad", "good")
        tried = list[str]()

        def tries(held: Held) -> None:
            tried.append(held.name)
            if held.name == "bad":
                raise ZeroDivisionError

        self.work(tries, attempts=2)
        self.assertEqual(tried, ["bad", "good", "bad"])

    def test_a_success_after_a_failure_is_a_success(self) -> None:
        add("a")
        endings = [fail, nothing]
        self.assertEqual(self.work(lambda held: endings.pop(0)(held)), [])
        self.assertEqual(self.jobs("state, attempts, reason"), [("done", 2, None)])

    def test_a_dead_worker_has_made_an_attempt(self) -> None:
        add("a")
        for attempts in (1, 2):
            self.die()
            self.assertEqual(self.jobs(), [("a", "open", attempts)])
            self.clock.sleep(9)
        self.assertEqual(self.work(nothing), [])
        self.assertEqual(self.jobs(), [("a", "done", 3)])

    def test_an_interrupt_is_no_attempt(self) -> None:
        add("a")
        self.assertRaises(KeyboardInterrupt, self.work, mock.Mock(side_effect=KeyboardInterrupt))
        self.assertEqual(self.jobs("attempts, owner"), [(0, None)])
        self.assert_given_back("a")

    def test_what_cannot_begin_for_a_broken_database_is_renewed_no_more(self) -> None:
        add("a")
        before = set(threading.enumerate())

        def breaks(*_: object, **__: object) -> None:
            self.wait_until(lambda: len(set(threading.enumerate()) - before) == 1)  # renewing
            raise sqlite3.DatabaseError("malformed")

        with mock.patch("leasekit.queue.attempt.open_output", breaks):
            with self.assertRaises(sqlite3.DatabaseError):
                self.work(nothing, output=self.folder / "{name}.md", ttl=0.3)
        self.wait_until(lambda: set(threading.enumerate()) <= before)

    def test_an_interrupt_before_the_work_is_none_either(self) -> None:
        add("a")
        with mock.patch.object(Attempt, "start", side_effect=KeyboardInterrupt):
            self.assertRaises(KeyboardInterrupt, self.work, nothing)
        self.assertEqual(self.jobs("attempts, owner"), [(0, None)])
        self.assert_given_back("a")

    def test_a_beginning_of_which_nothing_was_heard_is_no_attempt(self) -> None:
        add("a")
        take, errors = JobStore.complete_and_claim, [OutcomeUnknown("the reply was lost")]

        def unheard(jobs: JobStore, *what: Any, **more: Any) -> Any:
            answer = take(jobs, *what, **more)
            if errors:
                raise errors.pop()
            return answer

        with mock.patch.object(JobStore, "complete_and_claim", unheard):
            self.assertEqual(self.work(nothing, attempts=1), [])
        self.assertEqual((errors, self.jobs()), ([], [("a", "done", 1)]))

    def test_a_file_that_others_write_is_no_attempt(self) -> None:
        add("a", "b")
        other = hold("other", output=self.folder / "a.md")
        write(other.__enter__(), "theirs")
        due = list[tuple[object, ...]]()

        def works(held: Held) -> None:
            if held.name == "b":
                due.extend(self.jobs("due"))
                other.__exit__(None, None, None)
            write(held, held.name)

        self.assertEqual(self.work(works, output=self.folder / "{name}.md", attempts=1), [])
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1)])
        self.assertEqual((self.folder / "a.md").read_text(), "a")
        self.assertGreater(due[0], (0,), "it was offered again at once")

    def test_a_file_that_others_take_at_that_moment_is_none_either(self) -> None:
        add("a")
        make, taken = os.mkdir, list[str]()

        def late(place: str, mode: int = 0o777) -> None:
            make(place, mode)
            if ".leases-" in place and not taken:
                taken.append(place)
                self.clock.sleep(3600)  # our lease has run out
                with hold("other", output=self.folder / "a.md") as rival:
                    write(rival, "theirs")

        with mock.patch("os.mkdir", late):
            found = self.work(
                lambda held: write(held, "ours"), output=self.folder / "{name}.md", attempts=1
            )
        self.assertEqual((found, self.jobs()), ([], [("a", "done", 1)]))
        self.assertEqual((self.folder / "a.md").read_text(), "ours")

    def test_whoever_slept_while_others_did_the_job_makes_no_place_for_its_file(self) -> None:
        add("a")
        taking, output = [acquire], self.folder / "{name}.md"

        def late(*what: Any, **more: Any) -> LeaseKeeper:
            if taking:
                taking.pop()
                self.clock.sleep(3600)  # our lease has run out
                self.work(lambda held: write(held, "theirs"), output=output)
            return acquire(*what, **more)

        with (
            mock.patch("leasekit.queue.attempt.acquire", late),
            mock.patch("os.mkdir", side_effect=os.mkdir) as mkdir,
        ):
            self.assertEqual(self.work(fail, output=output), [])
        places = [call for call in mkdir.call_args_list if ".leases-" in str(call)]
        self.assertEqual(len(places), 1, "nobody takes the other away, were it killed then")
        found = self.rows("SELECT deadline, result FROM lease WHERE resource <> 'a'")
        self.assertEqual((found, self.jobs()), ([(0, None)], [("a", "done", 2)]))

    def test_reconcile_makes_no_attempt(self) -> None:
        add("a")
        epochs = list[int]()

        def restored(held: Held) -> None:
            epochs.append(held.epoch)
            if len(epochs) == 1:
                with self.tables() as (leases, sink):
                    reconcile(leases, sink)

        self.assertEqual(self.work(restored, attempts=1), [])
        self.assertEqual((epochs, self.jobs()), ([1, 1002], [("a", "done", 1)]))

    def test_an_attempt_that_a_restore_has_ended_does_not_count(self) -> None:
        add("a")
        self.die()
        with self.tables() as (leases, sink):
            reconcile(leases, sink)
        self.clock.sleep(9)
        self.assertEqual(self.work(nothing, attempts=1), [])
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_errors_like_our_own_are_failures(self) -> None:
        taken = Taken("a", "b", datetime.now())
        errors = taken, Done("a", "x"), LeaseLost("a", 1, 2), sqlite3.OperationalError("is locked")
        for error in errors:
            with self.subTest(error=error):
                name = type(error).__name__
                add(name)
                self.assertEqual(self.work(mock.Mock(side_effect=error), attempts=1), [name])

    def test_every_error_can_be_kept(self) -> None:
        add("a")
        unprintable = ValueError("\udcff\0\n", mock.Mock(__repr__=mock.Mock(side_effect=OSError)))
        self.assertEqual(self.work(mock.Mock(side_effect=unprintable), attempts=1), ["a"])
        self.assertEqual(self.work(mock.Mock(side_effect=ValueError("\udcff")), attempts=1), [])
        retry("a")
        self.assertEqual(self.work(mock.Mock(side_effect=ValueError("\udcff")), attempts=1), ["a"])
        self.assertEqual(self.jobs("reason"), [("ValueError: \\udcff",)])

    def test_past_the_limit_it_has_failed(self) -> None:
        add("a")
        self.assertEqual(
            self.work(lambda held: held.lost.wait(LIMIT), limit=0.1, attempts=1), ["a"]
        )
        self.assertEqual(self.jobs("reason"), [("'a' has taken longer than 0.1 s",)])

    def die(self) -> None:
        """Let a worker take the next job, and die."""
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        ended = subprocess.run(
            [sys.executable, "-c", DIES], env=environment, timeout=LIMIT, capture_output=True
        )
        self.assertEqual(ended.returncode, 9, ended.stderr)


class BusyTest(QueueTest):
    """A database that others keep busy for longer than a call waits."""

    def test_it_is_waited_for_at_every_moment(self) -> None:
        add("a", "b")

        def locks(held: Held) -> None:
            connection = sqlite3.connect(self.db, isolation_level=None, check_same_thread=False)
            connection.execute("BEGIN IMMEDIATE")
            threading.Timer(0.5, connection.close).start()

        with mock.patch("leasekit.lease.keeper.BUSY_TIMEOUT_SECONDS", 0.1):
            self.assertEqual(self.work(locks, attempts=1, ttl=0.4), [])
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1)])


class OutputTest(QueueTest):
    """Each job's own file."""

    def test_a_slash_in_a_name_makes_a_folder(self) -> None:
        add("a", "b/c/d")
        self.work(lambda held: write(held, held.name), output=self.folder / "{name}.md")
        files = {
            path.relative_to(self.folder).as_posix(): path for path in self.folder.rglob("*.md")
        }
        self.assertEqual(
            {name: path.read_text() for name, path in files.items()},
            {"a.md": "a", "b/c/d.md": "b/c/d"},
        )

    def test_a_name_that_leads_elsewhere_is_refused(self) -> None:
        names = "..", "../a", "a/../b", "/etc/a", "a//b", "a/", ".", "x" * 300
        add(*names)
        (reports := self.folder / "reports").mkdir()
        self.assertEqual(self.work(fail, output=reports / "{name}.md"), [*names])
        self.assertEqual([*reports.iterdir()], [])
        self.assertEqual({row[0] for row in self.jobs("attempts")}, {0})

    def test_a_change_of_the_folder_changes_no_file(self) -> None:
        add("a", "b")
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.folder)

        def moves(held: Held) -> None:
            write(held, "")
            os.chdir("/")

        self.work(moves, output="{name}.md")
        self.assertEqual(sorted(path.name for path in self.folder.glob("*.md")), ["a.md", "b.md"])


class CancelTest(QueueTest):
    """A job is ended until it is opened again."""

    def test_nobody_takes_a_cancelled_job_until_retry(self) -> None:
        add("a")
        cancel("a")
        self.assertEqual(self.work(fail), [])
        for once in (True, False):
            if once:
                with self.assertRaisesRegex(Taken, "was cancelled"):
                    enter(hold("a", once=True))
        retry("a")
        self.work(nothing)
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_who_holds_a_name_that_is_no_job_is_told(self) -> None:
        with self.assertRaisesRegex(LeaseLost, "'a' was cancelled"):
            with hold("a", ttl=0.5) as held:
                cancel("a")
                self.assertTrue(held.lost.wait(LIMIT))
        self.assertRaisesRegex(ValueError, "is not held", cancel, "b")

    def test_nor_does_one_go_on_that_slept_meanwhile(self) -> None:
        with self.assertRaises(LeaseLost):
            with hold("a", ttl=60):
                self.clock.sleep(3600)
                cancel("a")

    def test_its_worker_is_shut_out(self) -> None:
        add("a")

        found = list[object]()

        def cancelled(held: Held) -> None:
            write(held, "late")
            cancel("a")
            found.append(held.output and held.output.parent.exists())
            with self.tables() as (_, sink):
                found.append(sink.write("a", held.epoch, "late"))

        self.assertEqual(self.work(cancelled, output=self.folder / "{name}.md"), [])
        self.assertEqual(found, [False, "stale"])
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])
        self.assertFalse((self.folder / "a.md").exists())
        retry("a")
        self.work(lambda held: write(held, "new"), output=self.folder / "{name}.md")
        self.assertEqual((self.folder / "a.md").read_text(), "new")

    def test_it_is_shut_out_also_before_its_rename(self) -> None:
        add("a")
        rename = os.replace

        def late(old: str, new: str) -> None:
            cancel("a")
            rename(old, new)

        with mock.patch("os.replace", late):
            self.work(lambda held: write(held, "late"), output=self.folder / "{name}.md")
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])
        self.assertFalse((self.folder / "a.md").exists())

    def test_it_is_shut_out_also_before_its_place_is_made(self) -> None:
        add("a")
        make = os.mkdir

        def late(place: str, mode: int = 0o777) -> None:
            if ".leases-" in place:
                cancel("a")
            make(place, mode)

        with mock.patch("os.mkdir", late):
            self.work(lambda held: write(held, "late"), output=self.folder / "{name}.md")
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])
        self.assertEqual([*self.folder.glob("*.md")], [])

    def test_nor_does_it_write_behind_a_link(self) -> None:
        add("a")
        (elsewhere := self.folder / "elsewhere").mkdir()
        (self.folder / "a.md").symlink_to(elsewhere / "real.md")
        found = list[bool]()

        def cancelled(held: Held) -> None:
            found.append(held.output.parent.parent == elsewhere)
            cancel("a")
            found.append(held.output.parent.exists())

        self.work(cancelled, output=self.folder / "{name}.md")
        self.assertEqual((found, [*elsewhere.iterdir()]), ([True, False], []))

    def test_its_worker_is_told(self) -> None:
        add("a")

        told = list[bool]()

        def cancelled(held: Held) -> None:
            cancel("a")
            told.append(held.lost.wait(LIMIT))

        self.work(cancelled, ttl=0.5)
        self.assertEqual(told, [True])
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])

    def test_a_recorded_result_is_for_ever(self) -> None:
        add("a")
        enter(hold("a", once=True))
        self.assertRaises(Done, cancel, "a")
        self.assertRaises(Done, retry, "a")
        self.assertEqual(self.jobs("state"), [("done",)])

    def test_a_done_job_stays_so_without_its_lease(self) -> None:
        add("a")
        self.work(nothing)
        with closing(sqlite3.connect(self.db)) as other, other:
            other.execute("DELETE FROM lease")
        for change in (cancel, retry):
            self.assertRaises(Done, change, "a")
        self.assertEqual(self.jobs("state"), [("done",)])

    def test_what_a_shut_out_worker_says_changes_nothing(self) -> None:
        add("a")

        def reopened(held: Held) -> None:
            cancel("a")
            retry("a")
            raise ZeroDivisionError

        endings = [reopened, nothing]
        self.assertEqual(self.work(lambda held: endings.pop(0)(held), attempts=1), [])
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_a_worker_does_not_wait_for_what_others_have_done(self) -> None:
        add("a")
        with mock.patch("leasekit.queue.worker.time.sleep", side_effect=InterruptedError):
            self.assertRaises(InterruptedError, self.work, fail)
            enter(hold("a", once=True))
            self.assertEqual(self.work(nothing), [])

    def test_an_unknown_name_is_told(self) -> None:
        for call in (cancel, retry):
            self.assertRaisesRegex(FileNotFoundError, "no such database", call, "a")
        self.assertFalse(self.db.exists())
        add("b")
        for change in (cancel, retry):
            self.assertRaisesRegex(ValueError, "'a' is not in the queue", change, "a")
            self.assertRaisesRegex(ValueError, "must not be empty", change, "")

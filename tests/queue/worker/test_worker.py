"""Adding, running, retrying and cancelling jobs through the Python API.

`tests.integration.postgres.test_queue` runs these classes again on PostgreSQL. It skips the tests
that are marked with `sqlite_only`.
"""

import os
import sqlite3
import subprocess
import sys
import threading
from contextlib import closing
from datetime import datetime
from itertools import pairwise
from unittest import mock

from leasekit import Done, Taken, hold
from leasekit.backends.sqlite.backend import render_sql
from leasekit.backends.urls import locate
from leasekit.holds.files.publish import StagedFile
from leasekit.holds.lease_client import acquire
from leasekit.queue.api import add, cancel, retry
from leasekit.queue.worker.attempt import Attempt
from leasekit.records.jobs.selection import PLAIN_JOBS
from leasekit.records.jobs.sql import LOCK_NEXT_JOBS
from leasekit.records.jobs.store import JobStore
from leases import LeaseLost, LeasesError, OutcomeUnknown, reconcile
from tests.support.holds import ROOT, TIMEOUT_SECONDS, run_empty_block, write_output
from tests.support.queues import QueueTestCase, succeed
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

CRASHING_WORKER = """
import os
from leasekit import work
work(lambda held: os._exit(9), attempts=3, ttl=0.1)
"""


def fail(held):
    """Handle a job by raising an exception."""
    raise ZeroDivisionError("failed")


class AddTest(QueueTestCase):
    def test_duplicate_names_are_added_once(self):
        self.assertEqual((add("a", "b", "a"), add("b", "c")), (2, 1))
        self.assertEqual(self.jobs(), [(name, "open", 0) for name in "abc"])

    def test_adding_a_completed_job_does_not_reopen_it(self):
        add("a")
        self.work(succeed)
        self.assertEqual((add("a"), self.jobs()), (0, [("a", "done", 1)]))

    def test_one_invalid_name_prevents_adding_any(self):
        for invalid in ("", "nul\0", "\udcff", "file:///report.md"):
            self.assertRaises(ValueError, add, "a", invalid)
        self.assertRaises(TypeError, add, ["a"])
        self.assertFalse(locate().exists())


class WorkTest(QueueTestCase):
    def test_jobs_run_once_in_the_order_they_were_added(self):
        add("b", "a", "c")
        done = []
        for _ in range(2):
            self.assertEqual(self.work(lambda held: done.append(held.name)), [])
        self.assertEqual(done, ["b", "a", "c"])
        results = self.rows("SELECT resource, epoch, result FROM lease ORDER BY resource")
        self.assertEqual(results, [(name, 1, "done") for name in "abc"])

    def test_value_written_to_the_sink_becomes_the_result(self):
        add("a", "b")

        def handler(held):
            if held.name == "a":
                with self.tables() as (_, sink):
                    self.assertEqual(sink.write("a", held.epoch, "42"), "written")

        self.work(handler)
        rows = self.rows("SELECT result, value FROM lease JOIN sink USING (resource) ORDER BY 1")
        self.assertEqual(rows, [("42", "42"), ("done", "done")])

    def test_new_job_is_not_delayed_by_clock_skew(self):
        self.clock.sleep(3600)
        add("a")
        self.clock.sleep(-3600)
        self.work(succeed)
        self.assertEqual((self.jobs(), self.clock.offset_ns), ([("a", "done", 1)], 0))

    @slow
    @sqlite_only
    def test_claim_cost_does_not_grow_with_completed_delayed_or_other_jobs(self):
        add("a")
        self.work(succeed)
        add(*(f"open/{number}" for number in range(30)))
        numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?)"
        parameters = {"now": 0, "grace_ms": 0, "queue": "default", "count": 1, "due_by": None}
        parameters |= PLAIN_JOBS.parameters
        claim_steps = {}
        scan_steps = {}
        for completed in (1_000, 10_000):
            with closing(sqlite3.connect(self.db)) as connection, connection:
                for into in (
                    "lease SELECT 'done/' || i, 'A', 1, 9, '' FROM n",
                    "leases_queue (name, state, due) SELECT 'done/' || i, 'done', 0 FROM n",
                    "leases_queue (name, state, due, priority) "
                    "SELECT 'delayed/' || i, 'open', i, i FROM n",
                    "leases_queue (name, state, due, queue) "
                    "SELECT 'other/' || i, 'open', 0, 'other' FROM n",
                ):
                    connection.execute(f"{numbers} INSERT OR IGNORE INTO {into}", (completed,))
            claim_steps[completed] = self.count_vm_steps(render_sql(LOCK_NEXT_JOBS), parameters)
            scan_steps[completed] = self.count_vm_steps(
                "SELECT 1 FROM leases_queue WHERE reason = ''"
            )
        self.assertEqual(claim_steps[1_000], claim_steps[10_000])
        # The table scan is a control: it shows that this measurement can detect growth.
        self.assertGreater(scan_steps[10_000], 5 * scan_steps[1_000])

    def count_vm_steps(self, sql, values=None):
        """Return the number of steps that SQLite's virtual machine takes to run `sql`."""
        steps = 0

        def count_step():
            nonlocal steps
            steps += 1

        with closing(sqlite3.connect(self.db)) as connection:
            connection.set_progress_handler(count_step, 1)
            connection.execute(sql, values or {}).fetchall()
        return steps

    def test_worker_returns_if_no_job_was_ever_added(self):
        self.assertEqual(self.work(fail), [])

    @sqlite_only
    def test_update_ignored_by_a_trigger_raises(self):
        add("a")
        with closing(sqlite3.connect(self.db)) as connection, connection:
            definition = "BEFORE UPDATE ON leases_queue BEGIN SELECT RAISE(IGNORE); END"
            connection.execute(f"CREATE TRIGGER ignore_updates {definition}")
        self.assertRaisesRegex(LeasesError, "check the tables for triggers", self.work, succeed)
        self.assertEqual(self.rows("SELECT * FROM lease"), [])

    def test_lease_outside_the_queue_is_never_claimed(self):
        run_empty_block(hold("a run", output=None))
        add("a")
        claimed = []
        self.work(lambda held: claimed.append(held.name))
        self.assertEqual(claimed, ["a"])
        self.assertEqual(self.rows("SELECT result FROM lease WHERE resource = 'a run'"), [(None,)])

    def test_job_completed_by_a_hold_is_not_run_again(self):
        add("a")
        run_empty_block(hold("a", once=True))
        self.work(fail)
        self.assertEqual(self.jobs(), [("a", "done", 0)])

    def test_worker_waits_for_a_job_that_is_held_elsewhere(self):
        add("a")
        acquired = threading.Event()
        release = threading.Event()

        def hold_job():
            with hold("a"):
                acquired.set()
                release.wait(TIMEOUT_SECONDS)

        thread = threading.Thread(target=hold_job)
        thread.start()
        acquired.wait(TIMEOUT_SECONDS)
        sleeps = []

        def sleep(seconds):
            sleeps.append(seconds)
            self.assertLessEqual(len(sleeps), 5, "still waiting after the lease was released")
            if len(sleeps) == 5:
                release.set()
                thread.join(TIMEOUT_SECONDS)

        with mock.patch.object(self.clock, "sleep", sleep):
            self.work(succeed)
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_invalid_arguments_claim_no_job(self):
        add("a")
        invalid = {
            "attempts": [0, "5", True],
            "ttl": [0, "30"],
            "limit": [-1],
            "output": ["", "report.md", b"{name}", "nowhere/{name}"],
        }
        for option, values in invalid.items():
            for value in values:
                with self.subTest(option, value=value):
                    with self.assertRaises((TypeError, ValueError, FileNotFoundError)):
                        self.work(succeed, **{option: value})
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_coroutine_function_is_refused(self):
        async def never_awaited(held):
            self.fail("it was awaited")

        add("a")
        self.assertRaisesRegex(TypeError, "leasekit.coroutines", self.work, never_awaited)
        self.assertEqual(self.jobs(), [("a", "open", 0)])


class AttemptsTest(QueueTestCase):
    """What counts as an attempt, and when a job is retried."""

    @slow
    def test_failing_job_is_retried_with_exponential_backoff(self):
        add("a")
        start_times_ns = []

        def handler(held):
            start_times_ns.append(self.clock.time_ns())
            raise ZeroDivisionError("failed")

        self.assertEqual(self.work(handler), ["a"])
        gaps = [(after - before) / 10**9 for before, after in pairwise(start_times_ns)]
        for gap, backoff in zip(gaps, (1, 4, 16, 64), strict=True):
            self.assertTrue(backoff <= gap < backoff + TIMEOUT_SECONDS, gaps)
        rows = self.jobs("state, attempts, reason, owner")
        self.assertEqual(rows, [("given up", 5, "ZeroDivisionError: failed", None)])

    def test_other_jobs_run_during_a_backoff(self):
        add("bad", "good")
        attempted = []

        def handler(held):
            attempted.append(held.name)
            if held.name == "bad":
                raise ZeroDivisionError

        self.work(handler, attempts=2)
        self.assertEqual(attempted, ["bad", "good", "bad"])

    def test_successful_retry_clears_the_failure_reason(self):
        add("a")
        handler = mock.Mock(side_effect=[ZeroDivisionError("failed"), None])
        self.assertEqual(self.work(handler), [])
        self.assertEqual(self.jobs("state, attempts, reason"), [("done", 2, None)])

    @slow
    def test_worker_crash_counts_as_an_attempt(self):
        add("a")
        for attempts in (1, 2):
            self.run_crashing_worker()
            self.assertEqual(self.jobs(), [("a", "open", attempts)])
            self.clock.sleep(9)
        self.assertEqual(self.work(succeed), [])
        self.assertEqual(self.jobs(), [("a", "done", 3)])

    def test_interrupt_in_the_handler_does_not_count(self):
        add("a")
        self.assertRaises(KeyboardInterrupt, self.work, mock.Mock(side_effect=KeyboardInterrupt))
        self.assertEqual(self.jobs("attempts, owner"), [(0, None)])
        self.assert_released("a")

    def test_database_error_during_setup_stops_the_renewal_thread(self):
        add("a")
        before = set(threading.enumerate())

        def fail_once_renewing(*_, **__):
            self.wait_until(lambda: len(set(threading.enumerate()) - before) == 1)
            raise sqlite3.DatabaseError("malformed")

        with mock.patch("leasekit.queue.worker.attempt.StagedFile", fail_once_renewing):
            with self.assertRaises(sqlite3.DatabaseError):
                self.work(succeed, output=self.folder / "{name}.md", ttl=0.3)
        self.wait_until(lambda: set(threading.enumerate()) <= before)

    def test_interrupt_before_the_handler_does_not_count(self):
        add("a")
        with mock.patch.object(Attempt, "start", side_effect=KeyboardInterrupt):
            self.assertRaises(KeyboardInterrupt, self.work, succeed)
        self.assertEqual(self.jobs("attempts, owner"), [(0, None)])
        self.assert_released("a")

    def test_claim_with_a_lost_reply_does_not_count(self):
        add("a")
        original = JobStore.complete_and_claim
        errors = [OutcomeUnknown("the reply was lost")]

        def lose_reply(store, *arguments, **options):
            step = original(store, *arguments, **options)
            if errors:
                raise errors.pop()
            return step

        with mock.patch.object(JobStore, "complete_and_claim", lose_reply):
            self.assertEqual(self.work(succeed, attempts=1), [])
        self.assertEqual((errors, self.jobs()), ([], [("a", "done", 1)]))

    def test_output_file_held_by_a_rival_does_not_count(self):
        add("a", "b")
        rival = hold("other", output=self.folder / "a.md")
        write_output(rival.__enter__(), "theirs")
        due = []

        def handler(held):
            if held.name == "b":
                due.extend(self.jobs("due"))
                rival.__exit__(None, None, None)
            write_output(held, held.name)

        self.assertEqual(self.work(handler, output=self.folder / "{name}.md", attempts=1), [])
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1)])
        self.assertEqual((self.folder / "a.md").read_text(), "a")
        self.assertGreater(due[0], (0,), "the job was requeued without a delay")

    def test_output_file_taken_over_during_setup_does_not_count(self):
        add("a")
        mkdir = os.mkdir
        taken = []

        def mkdir_then_take_over(path, mode=0o777):
            mkdir(path, mode)
            if ".leases-" in path and not taken:
                taken.append(path)
                self.clock.sleep(3600)  # the lease expires
                with hold("other", output=self.folder / "a.md") as rival:
                    write_output(rival, "theirs")

        with mock.patch("os.mkdir", mkdir_then_take_over):
            given_up = self.work(
                lambda held: write_output(held, "ours"),
                output=self.folder / "{name}.md",
                attempts=1,
            )
        self.assertEqual((given_up, self.jobs()), ([], [("a", "done", 1)]))
        self.assertEqual((self.folder / "a.md").read_text(), "ours")

    def test_output_file_taken_over_while_running_does_not_count(self):
        add("a")

        def handler(held):
            if held.epoch == 1:
                self.clock.sleep(3600)  # the lease expires
                with hold("other", output=self.folder / "a.md") as rival:
                    write_output(rival, "theirs")
            write_output(held, "ours")  # fails if the rival has removed the staging directory

        given_up = self.work(handler, output=self.folder / "{name}.md", attempts=1)
        self.assertEqual((given_up, self.jobs()), ([], [("a", "done", 1)]))
        self.assertEqual((self.folder / "a.md").read_text(), "ours")

    def test_output_file_claimed_by_a_stale_worker_does_not_count(self):
        add("a")

        def handler(held):
            if held.epoch == 1:
                # A stale worker claims the file and releases it, but removes no staging directory.
                self.execute(
                    "UPDATE lease SET owner = 'stale', epoch = epoch + 1, deadline = 0"
                    " WHERE resource <> 'a'"
                )
                held.lost.wait(TIMEOUT_SECONDS)
            write_output(held, "stopped" if held.lost.is_set() else "finished")

        given_up = self.work(handler, output=self.folder / "{name}.md", attempts=1, ttl=0.5)
        self.assertEqual((given_up, self.jobs()), ([], [("a", "done", 1)]))
        self.assertEqual((self.folder / "a.md").read_text(), "finished")

    def test_stale_worker_creates_no_staging_directory(self):
        add("a")
        output = self.folder / "{name}.md"
        stalled = False

        def stall_then_acquire(*arguments, **options):
            nonlocal stalled
            if not stalled:
                stalled = True
                self.clock.sleep(3600)  # the lease expires
                self.work(lambda held: write_output(held, "theirs"), output=output)
            return acquire(*arguments, **options)

        with (
            mock.patch("leasekit.queue.worker.attempt.acquire", stall_then_acquire),
            mock.patch("os.mkdir", side_effect=os.mkdir) as mkdir,
        ):
            self.assertEqual(self.work(fail, output=output), [])
        staging_dirs = [call for call in mkdir.call_args_list if ".leases-" in str(call)]
        # If the stale worker created one too and was then killed, nothing would ever remove it.
        self.assertEqual(len(staging_dirs), 2)  # the successor's staging and fence directories
        rows = self.rows("SELECT deadline, result FROM lease WHERE resource <> 'a'")
        self.assertEqual((rows, self.jobs()), ([(0, None)], [("a", "done", 2)]))

    def test_stale_worker_removes_its_staging_directory_before_writing_to_the_database(self):
        add("a")
        output = self.folder / "{name}.md"
        mkdir, record = os.mkdir, JobStore.complete_and_claim
        stalled, leftovers = [], []

        def stall_then_mkdir(path, mode=0o777):
            if ".leases-" in path and not stalled:
                stalled.append(path)
                self.clock.sleep(3600)  # the leases expire
                self.work(lambda held: write_output(held, "theirs"), output=output)
            mkdir(path, mode)

        def list_then_record(store, endings, request):
            if endings and endings[0].claimed.epoch == 1:
                leftovers.append(list(self.folder.glob(".a.md.*")))
            return record(store, endings, request)

        with (
            mock.patch("os.mkdir", stall_then_mkdir),
            mock.patch.object(JobStore, "complete_and_claim", list_then_record),
        ):
            self.assertEqual(self.work(fail, output=output), [])
        # The write can wait for a lock, or for the end of an outage, and the worker can be killed.
        self.assertEqual(leftovers, [[]])
        self.assertEqual((self.folder / "a.md").read_text(), "theirs")

    def test_running_attempt_ended_by_reconcile_does_not_count(self):
        add("a")
        epochs = []

        def handler(held):
            epochs.append(held.epoch)
            if len(epochs) == 1:
                with self.tables() as (leases, sink):
                    reconcile(leases, sink, margin=1000)

        self.assertEqual(self.work(handler, attempts=1), [])
        self.assertEqual((epochs, self.jobs()), ([1, 1002], [("a", "done", 1)]))

    @slow
    def test_crashed_attempt_ended_by_reconcile_does_not_count(self):
        add("a")
        self.run_crashing_worker()
        with self.tables() as (leases, sink):
            reconcile(leases, sink)
        self.clock.sleep(9)
        self.assertEqual(self.work(succeed, attempts=1), [])
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_lease_and_database_errors_from_the_handler_count_as_failures(self):
        taken = Taken("a", "b", datetime.now())
        errors = taken, Done("a", "x"), LeaseLost("a", 1, 2), sqlite3.OperationalError("is locked")
        for error in errors:
            with self.subTest(error=error):
                name = type(error).__name__
                add(name)
                self.assertEqual(self.work(mock.Mock(side_effect=error), attempts=1), [name])

    def test_unprintable_exception_is_stored_as_the_reason(self):
        add("a")
        unprintable = ValueError("\udcff\0\n", mock.Mock(__repr__=mock.Mock(side_effect=OSError)))
        self.assertEqual(self.work(mock.Mock(side_effect=unprintable), attempts=1), ["a"])
        self.assertEqual(self.work(mock.Mock(side_effect=ValueError("\udcff")), attempts=1), [])
        retry("a")
        self.assertEqual(self.work(mock.Mock(side_effect=ValueError("\udcff")), attempts=1), ["a"])
        self.assertEqual(self.jobs("reason"), [("ValueError: \\udcff",)])

    def run_crashing_worker(self):
        """Run a worker process that claims the next job and exits without cleaning up."""
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        process = subprocess.run(
            [sys.executable, "-c", CRASHING_WORKER],
            env=environment,
            timeout=TIMEOUT_SECONDS,
            capture_output=True,
        )
        self.assertEqual(process.returncode, 9, process.stderr)


class OutputTest(QueueTestCase):
    def test_slash_in_a_name_creates_a_subdirectory(self):
        add("a", "b/c/d")
        self.work(lambda held: write_output(held, held.name), output=self.folder / "{name}.md")
        files = {
            path.relative_to(self.folder).as_posix(): path for path in self.folder.rglob("*.md")
        }
        self.assertEqual(
            {name: path.read_text() for name, path in files.items()},
            {"a.md": "a", "b/c/d.md": "b/c/d"},
        )

    def test_name_that_is_not_a_safe_relative_path_is_rejected(self):
        names = "..", "../a", "a/../b", "/etc/a", "a//b", "a/", ".", "x" * 300
        add(*names)
        reports = self.folder / "reports"
        reports.mkdir()
        self.assertEqual(self.work(fail, output=reports / "{name}.md"), [*names])
        self.assertEqual([*reports.iterdir()], [])
        self.assertEqual({row[0] for row in self.jobs("attempts")}, {0})

    def test_chdir_in_a_handler_does_not_move_the_output(self):
        add("a", "b")
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.folder)

        def handler(held):
            write_output(held, "")
            os.chdir("/")

        self.work(handler, output="{name}.md")
        self.assertEqual(sorted(path.name for path in self.folder.glob("*.md")), ["a.md", "b.md"])


class CancelTest(QueueTestCase):
    def test_cancelled_job_cannot_be_claimed_until_it_is_retried(self):
        add("a")
        cancel("a")
        self.assertEqual(self.work(fail), [])
        with self.assertRaisesRegex(Taken, "was cancelled"):
            run_empty_block(hold("a", once=True))
        retry("a")
        self.work(succeed)
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    @slow
    def test_cancel_notifies_a_hold_outside_the_queue(self):
        with self.assertRaisesRegex(LeaseLost, "'a' was cancelled"):
            with hold("a", ttl=0.5) as held:
                cancel("a")
                self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
        self.assertRaisesRegex(ValueError, "is not held", cancel, "b")

    def test_cancel_prevents_reacquiring_an_expired_lease(self):
        with self.assertRaises(LeaseLost):
            with hold("a", ttl=60):
                self.clock.sleep(3600)
                cancel("a")

    def test_cancel_fences_off_the_output_file_and_the_sink(self):
        add("a")

        observed = []

        def handler(held):
            write_output(held, "late")
            cancel("a")
            observed.append(held.output.parent.exists())
            with self.tables() as (_, sink):
                observed.append(sink.write("a", held.epoch, "late"))

        self.assertEqual(self.work(handler, output=self.folder / "{name}.md"), [])
        self.assertEqual(observed, [False, "stale"])
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])
        self.assertFalse((self.folder / "a.md").exists())
        retry("a")
        self.work(lambda held: write_output(held, "new"), output=self.folder / "{name}.md")
        self.assertEqual((self.folder / "a.md").read_text(), "new")

    def test_cancel_just_before_the_rename_publishes_nothing(self):
        add("a")
        rename = os.replace

        def cancel_then_rename(old, new):
            cancel("a")
            rename(old, new)

        with mock.patch("os.replace", cancel_then_rename):
            self.work(lambda held: write_output(held, "late"), output=self.folder / "{name}.md")
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])
        self.assertFalse((self.folder / "a.md").exists())

    def test_cancel_just_before_staging_publishes_nothing(self):
        add("a")
        mkdir = os.mkdir

        def cancel_then_mkdir(path, mode=0o777):
            if ".leases-" in path:
                cancel("a")
            mkdir(path, mode)

        with mock.patch("os.mkdir", cancel_then_mkdir):
            self.work(lambda held: write_output(held, "late"), output=self.folder / "{name}.md")
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])
        self.assertEqual([*self.folder.glob("*.md")], [])

    def test_cancel_removes_the_staging_directory_behind_a_symlink(self):
        add("a")
        elsewhere = self.folder / "elsewhere"
        elsewhere.mkdir()
        (self.folder / "a.md").symlink_to(elsewhere / "real.md")
        observed = []

        def handler(held):
            observed.append(held.output.parent.parent == elsewhere)
            cancel("a")
            observed.append(held.output.parent.exists())

        self.work(handler, output=self.folder / "{name}.md")
        self.assertEqual((observed, [*elsewhere.iterdir()]), ([True, False], []))

    def test_job_cancelled_while_staging_behind_a_symlink_does_not_start(self):
        add("a")
        elsewhere = self.folder / "elsewhere"
        elsewhere.mkdir()
        (self.folder / "a.md").symlink_to(elsewhere / "real.md")

        def stage_then_cancel(*arguments, stage=StagedFile.stage, **options):
            stage(*arguments, **options)
            cancel("a")  # it cannot find this staging directory yet

        handler = mock.Mock()
        with mock.patch.object(StagedFile, "stage", stage_then_cancel):
            self.work(handler, output=self.folder / "{name}.md")
        handler.assert_not_called()
        self.assertEqual((self.jobs(), [*elsewhere.iterdir()]), ([("a", "cancelled", 0)], []))

    def test_cancel_of_a_completed_hold_raises_done(self):
        run_empty_block(hold("a", once=True))
        self.assertRaises(Done, cancel, "a")

    @slow
    def test_cancel_sets_the_lost_event(self):
        add("a")

        lost = []

        def handler(held):
            cancel("a")
            lost.append(held.lost.wait(TIMEOUT_SECONDS))

        self.work(handler, ttl=0.5)
        self.assertEqual(lost, [True])
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])

    def test_completed_job_cannot_be_cancelled_or_retried(self):
        add("a")
        run_empty_block(hold("a", once=True))
        self.assertRaises(Done, cancel, "a")
        self.assertRaises(Done, retry, "a")
        self.assertEqual(self.jobs("state"), [("done",)])

    def test_job_stays_done_after_its_lease_row_is_deleted(self):
        add("a")
        self.work(succeed)
        self.execute("DELETE FROM lease")
        for function in (cancel, retry):
            self.assertRaises(Done, function, "a")
        self.assertEqual(self.jobs("state"), [("done",)])

    def test_failure_of_a_cancelled_attempt_is_ignored(self):
        add("a")
        epochs = []

        def handler(held):
            epochs.append(held.epoch)
            if len(epochs) == 1:
                cancel("a")
                retry("a")
                raise ZeroDivisionError

        self.assertEqual(self.work(handler, attempts=1), [])
        self.assertEqual(len(epochs), 2)
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_worker_skips_the_backoff_of_a_job_completed_elsewhere(self):
        add("a")
        with mock.patch("leasekit.queue.worker.loop.time.sleep", side_effect=InterruptedError):
            self.assertRaises(InterruptedError, self.work, fail)
            run_empty_block(hold("a", once=True))
            self.assertEqual(self.work(succeed), [])

    def test_missing_database_or_unknown_name_raises(self):
        for function in (cancel, retry):
            self.assertRaisesRegex(
                FileNotFoundError, "no such database|no lease tables", function, "a"
            )
        self.assertFalse(locate().exists())
        add("b")
        for function in (cancel, retry):
            self.assertRaisesRegex(ValueError, "'a' is not in the queue", function, "a")
            self.assertRaisesRegex(ValueError, "must not be empty", function, "")

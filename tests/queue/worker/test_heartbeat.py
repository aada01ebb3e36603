"""The row that a worker keeps, and the progress of its jobs."""

import asyncio
import math
import os
import sqlite3
import threading
import time
import unittest
from contextlib import closing, suppress
from decimal import Decimal
from unittest import mock

from leasekit import (
    LeasesError,
    Progress,
    add,
    cancel,
    check_health,
    coroutines,
    hold,
    list_jobs,
    list_workers,
    retry,
    sql,
    status,
)
from leasekit.backends.base import worker_id
from leasekit.queue.worker import heartbeat
from leasekit.queue.worker.loop import Worker
from leasekit.records import workers
from leases import __version__
from tests.queue.tasks.support import TaskTestCase, fail
from tests.support.commands import CommandTest
from tests.support.heartbeats import hurry_heartbeats, store_worker
from tests.support.queues import succeed
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

DAY = 86_400


def list_states():
    return [worker.state for worker in list_workers()]


class WorkerRowTest(TaskTestCase):
    def test_short_call_writes_no_row(self):
        add("job")
        with mock.patch.object(heartbeat, "_write") as write:
            self.work(succeed)
        write.assert_not_called()

    def test_row_describes_the_worker_until_it_exits(self):
        hurry_heartbeats(self)
        self.define("resize", queue="images")
        self.define("mail", action=lambda held: seen.extend(list_workers())).add()
        add("plain")
        seen = []
        self.tasks.work(concurrency=3)
        self.work(lambda held: seen.extend(asyncio.run(coroutines.list_workers())))
        common = worker_id(), "live", __version__
        self.assertEqual(
            [worker[:6] for worker in seen],
            [
                (*common, ("default", "images"), ("mail", "resize"), 3),
                (*common, ("default",), None, 1),
            ],
        )
        self.assertLessEqual(seen[0].started_at, seen[0].seen_at)
        self.assertEqual(list_workers(), [])

    @slow
    def test_row_is_renewed_while_a_handler_occupies_the_only_thread(self):
        def handler(held):
            (first,) = list_workers()
            cancel("job")
            held.lost.wait(30)  # so no lease is left to renew
            self.clock.sleep(20)
            self.wait_until(lambda: (list_workers()[0].seen_at - first.seen_at).seconds >= 20)
            with mock.patch.object(workers, "RENEWAL_SECONDS", 600):
                time.sleep(0.1)  # so that only the change itself can cause the next renewal
                with mock.patch.object(Worker, "is_leaving", return_value=True):
                    self.wait_until(lambda: list_states() == ["draining"])
                    self.calls.append("ended")

        hurry_heartbeats(self)
        add("job")
        self.work(handler, ttl=0.3)
        self.assertEqual(self.calls, ["ended"])

    def test_idle_worker_renews_its_row_without_another_connection(self):
        def sleep(seconds):
            if list_workers():
                raise KeyboardInterrupt

        hurry_heartbeats(self)
        add("job", delay=DAY)
        with mock.patch.object(self.clock, "sleep", sleep):
            with mock.patch.object(heartbeat.LazySession, "open") as connect:
                self.assertRaises(KeyboardInterrupt, self.work, succeed)
        connect.assert_not_called()
        self.assertEqual(list_workers(), [])

    def test_worker_that_an_error_has_ended_is_lost_for_a_day(self):
        hurry_heartbeats(self)
        add("job")
        # The renewal thread could otherwise find it draining.
        self.enterContext(mock.patch.object(heartbeat.WorkerHeartbeat, "step", return_value=600))
        with mock.patch("leasekit.queue.worker.attempt.Attempt.start", side_effect=OSError):
            self.assertRaises(OSError, self.work, succeed)
        for seconds, states in (25, ["live"]), (10, ["lost"]), (DAY - 60, ["lost"]), (60, []):
            self.clock.sleep(seconds)
            self.assertEqual(list_states(), states)
        store_worker()
        self.work(succeed)
        self.assertEqual(self.rows("SELECT owner FROM leases_worker"), [("other:1",)])

    def test_failure_to_write_the_row_stops_no_job(self):
        hurry_heartbeats(self)
        add("a", "b", "c")
        self.execute("DROP TABLE leases_worker")
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.work(lambda held: time.sleep(0.02), attempts=1)
        self.assertEqual(self.jobs("state, attempts"), [("done", 1)] * 3)
        (warning,) = logs.output
        self.assertIn("may not show this worker", warning)

    def test_dropped_table_leaves_the_check_working_and_migrate_restores_it(self):
        add("job")
        self.execute("DROP TABLE leases_worker")
        self.clock.sleep(100)
        self.assertEqual(
            [(each.kind, each.cause) for each in check_health(max_age=1)], [("overdue", None)]
        )
        self.assertRaisesRegex(LeasesError, "run `leases migrate`", list_workers)
        self.environment = dict(os.environ)
        self.assertEqual(CommandTest.run_in_process(self, "migrate")[0], 0)
        self.assertEqual((list_workers(), self.states()), ([], ["open"]))

    @sqlite_only
    @slow
    def test_short_job_can_read_and_then_write_in_the_queues_file(self):
        def handler(held):
            with closing(sqlite3.connect(self.db, isolation_level=None)) as connection:
                connection.execute("BEGIN")
                connection.execute("SELECT * FROM orders").fetchall()
                time.sleep(0.08)
                connection.execute("INSERT INTO orders VALUES (1)")
                connection.execute("COMMIT")

        hurry_heartbeats(self)
        self.enterContext(mock.patch.object(workers, "RENEWAL_SECONDS", 600))
        self.enterContext(mock.patch.object(heartbeat.WorkerHeartbeat, "renew_if_due"))
        add("job")
        self.execute("CREATE TABLE orders (id INTEGER)")
        self.assertEqual(self.work(handler, attempts=1), [])

    @sqlite_only
    @unittest.skipUnless(os.name == "posix", "it removes an open file")
    @slow
    def test_removed_database_is_not_created_again(self):
        def handler(held):
            for path in self.folder.iterdir():
                path.unlink()
            held.progress(1)
            time.sleep(0.08)
            self.calls.append(self.db.exists())

        hurry_heartbeats(self)
        self.enterContext(mock.patch.object(heartbeat, "FIRST_RENEWAL_SECONDS", 600))
        add("job")
        self.assertRaises(sqlite3.OperationalError, self.work, handler)
        self.assertEqual(self.calls, [False])


class ProgressTest(TaskTestCase):
    def progress(self):
        return status("job").jobs[0].progress

    def test_latest_value_is_stored_during_the_job_and_with_its_end(self):
        def handler(held):
            for done in range(1000):
                held.progress(done, 1000)
            self.wait_until(lambda: self.progress() == (999, 1000, ""))
            held.progress(Decimal("0.5"), note="at postgresql://me:s3cret@db/x \0 ключ")

        hurry_heartbeats(self)
        add("job")
        self.assertEqual(self.work(handler, attempts=1), [])
        note = "at postgresql://me:***@db/x \\x00 ключ"
        self.assertEqual(self.progress(), Progress(0.5, None, note))

    def test_next_attempt_starts_without_progress(self):
        add("job")
        self.work(lambda held: held.progress(7) or fail(held), attempts=1)
        retry("job")
        self.assertEqual(self.progress().done, 7)
        self.work(lambda held: self.calls.append(self.progress()))
        self.assertEqual((self.calls, self.progress()), ([None], None))

    def report_late(self, end_attempt):
        """Let a handler report more after `end_attempt`, both in the background and at its end."""

        def write(session, template, parameters, write=heartbeat._write):
            write(session, template, parameters)
            if "late" in parameters.get("progress", ""):
                was_written.set()

        def handler(held):
            held.progress(1)
            self.wait_until(self.progress)
            end_attempt()
            held.progress(3, note="late")
            self.calls.append(was_written.wait(30))

        hurry_heartbeats(self)
        add("job")
        was_written = threading.Event()
        with mock.patch.object(heartbeat, "_write", write):
            self.work(handler)
        self.assertEqual(self.calls, [True])

    def test_stale_attempt_cannot_overwrite_its_successors(self):
        def take_over():
            self.expire_leases()
            self.work(lambda held: held.progress(2))

        self.report_late(take_over)
        self.assertEqual(self.progress().done, 2)

    def test_stale_attempt_cannot_overwrite_that_of_a_running_successor(self):
        def take_over():
            self.execute(
                "UPDATE leases_queue SET epoch = 2, "
                """progress = '{{"epoch": 2, "done": 2, "total": null, "note": ""}}'"""
            )

        with mock.patch.object(Worker, "_has_open_job", return_value=False):
            self.report_late(take_over)
        self.assertEqual(self.progress().done, 2)

    def test_cancelled_job_keeps_what_it_had(self):
        self.report_late(lambda: cancel("job"))
        self.assertEqual(self.progress().done, 1)

    @sqlite_only
    def test_call_inside_a_transaction_that_has_the_files_lock(self):
        def handler(held):
            with closing(sqlite3.connect(self.db)) as connection:
                with connection:
                    sql.fence(connection, held)
                    held.progress(1)
                    time.sleep(0.05)
                self.wait_until(self.progress)

        hurry_heartbeats(self)
        add("job")
        with closing(sqlite3.connect(self.db)) as connection:
            sql.create_tables(connection)
        with self.assertNoLogs("leasekit", "WARNING"):
            self.assertEqual(self.work(handler, attempts=1), [])

    def test_write_that_a_lock_has_prevented_is_repeated_at_once(self):
        def write(session, template, parameters, write=heartbeat._write):
            with suppress(IndexError):
                if "progress" in parameters:
                    raise errors.pop()
            write(session, template, parameters)

        hurry_heartbeats(self)
        add("job")
        errors = [sqlite3.OperationalError("database is locked")]
        errors[0].sqlite_errorcode = sqlite3.SQLITE_BUSY
        with (
            mock.patch.multiple(heartbeat, _write=write, RETRY_SECONDS=600),
            self.assertNoLogs("leasekit", "WARNING"),
        ):
            self.work(lambda held: held.progress(1) or self.wait_until(self.progress), attempts=1)
        self.assertEqual(errors, [])

    def test_arguments_are_checked_in_a_hold_too(self):
        with hold("name") as held:
            held.progress(5, 0)
            for arguments in ("1",), (1, "2"), (1, 2, None), (None,):
                self.assertRaises(TypeError, held.progress, *arguments)
            for arguments in (-1,), (math.nan,), (1, math.inf), (10**5000,):
                self.assertRaises(ValueError, held.progress, *arguments)
        self.assertEqual(list_jobs(), [])

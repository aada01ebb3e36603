"""Which errors are retried, and how long each caller waits for an unavailable database."""

import os
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from unittest import mock

from leasekit import (
    OutcomeUnknown,
    ServerBusy,
    ServerError,
    Taken,
    add,
    cancel,
    forget,
    hold,
    result,
    retry,
    status,
    work,
)
from leasekit.__main__ import main
from leasekit.backends.base import FILE_SCHEME
from leasekit.backends.outage import OutageView
from leasekit.backends.retry import RetryPolicy, retry_briefly
from leasekit.backends.sqlite.backend import SQLiteBackend, SQLiteSession, SQLiteTransaction
from leasekit.holds.lease_client import LeaseClient
from leasekit.records.leases import grants, statements
from leasekit.records.steps import intents
from leases import FencedSink
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase, run_empty_block
from tests.support.slow import slow
from tests.support.sqlite_errors import coded_error

UNAVAILABLE = ServerBusy("the database system is starting up")
LOCKED = sqlite3.OperationalError("database is locked")


class FakeTime:
    """A monotonic clock that advances only by sleeping."""

    def __init__(self):
        self.now = 0.0

    def monotonic(self):
        return self.now

    def time_ns(self):
        return time.time_ns() + round(self.now * 10**9)

    def sleep(self, seconds):
        self.now += seconds


def fail_twice(owner, name):
    """Patch a method so that the server is unavailable for its first two calls."""
    method = getattr(owner, name)
    errors = [UNAVAILABLE, UNAVAILABLE]

    def call(*arguments):
        if errors:
            raise errors.pop()
        return method(*arguments)

    return mock.patch.object(owner, name, call)


class RetryTest(HoldTestCase):
    def setUp(self):
        super().setUp()
        self.time = FakeTime()
        modules = (
            "backends.retry",
            "holds.hold",
            "backends.outage",
            "queue.results",
            "queue.worker.loop",
        )
        for module in modules:
            patch = mock.patch(f"leasekit.{module}.time", self.time)
            patch.start()
            self.addCleanup(patch.stop)

    def seconds_until(self, error, function, *arguments):
        """Assert that `function` raises `error`, and return the simulated time that it took."""
        start = self.time.now
        with self.assertRaises(type(error)) as raised:
            function(*arguments)
        self.assertIs(raised.exception, error)
        return self.time.now - start

    def test_errors_are_retried_according_to_their_kind(self):
        for error, seconds, brief_seconds in (
            (UNAVAILABLE, 2, 2),
            (sqlite3.OperationalError("database is locked"), 2, 0),
            (coded_error(sqlite3.SQLITE_FULL, "database or disk is full"), 2, 0),
            (coded_error(sqlite3.SQLITE_LOCKED, "database table is locked"), 2, 0),
            (coded_error(sqlite3.SQLITE_IOERR_FSYNC, "in other words"), 2, 0),
            (coded_error(sqlite3.SQLITE_ERROR, "no such table: disk I/O error"), 0, 0),
            (sqlite3.OperationalError("replaced (database: /disk I/O error/a.db)"), 0, 0),
            (sqlite3.OperationalError("disk I/O error"), 2, 0),
            (OutcomeUnknown("the reply was lost"), 2, 0),
            (sqlite3.OperationalError("no such table"), 0, 0),
            (ServerError("permission denied"), 0, 0),
            (ValueError("the door is locked"), 0, 0),
        ):
            with self.subTest(repr(error)):
                failing = mock.Mock(side_effect=error)
                self.assertEqual(self.seconds_until(error, RetryPolicy(2).call, failing), seconds)
                self.assertEqual(
                    self.seconds_until(error, retry_briefly, failing, 2), brief_seconds
                )

    def test_short_outage_is_silent_and_keeps_the_work_of_a_stopping_process(self):
        manager = hold("job", output=self.file)
        manager.tell = self.fail
        manager.sleep = mock.Mock(side_effect=InterruptedError)
        with manager as held:
            held.output.write_text("finished")
            with fail_twice(grants, "read_lease"):
                manager.finish()
        self.assertEqual(self.file.read_text(), "finished")

    def test_short_outage_during_a_claim_does_not_orphan_the_lease(self):
        update_rows = SQLiteTransaction.update_rows
        errors = [UNAVAILABLE, UNAVAILABLE]

        def fail_after_the_grant(transaction, update, rows):
            update_rows(transaction, update, rows)
            if update is statements.SWAP_LEASE and errors:
                raise errors.pop()

        with (
            mock.patch.object(SQLiteTransaction, "update_rows", fail_after_the_grant),
            hold("job") as held,
        ):
            self.assertEqual((held.epoch, self.time.now), (1, 0.5))

    def test_reconcile_continues_after_a_short_outage(self):
        errors = [UNAVAILABLE]

        def iterate_rows(sink, rows=FencedSink.rows):
            yield from rows(sink)
            if errors:
                raise errors.pop()

        run_empty_block(hold("job"))
        with (
            mock.patch.object(SQLiteBackend, "is_server", True),
            fail_twice(FencedSink, "seal"),
            mock.patch.object(FencedSink, "rows", iterate_rows),
        ):
            self.assertEqual(main(["reconcile", "--quiet", "--margin", "1000"]), 0)
        self.assertEqual(self.rows("SELECT fence FROM sink"), [(1001,)])

    def test_calls_share_one_deadline(self):
        policy = RetryPolicy(1.125)
        self.assertEqual(policy.call(mock.Mock(side_effect=[UNAVAILABLE, "result"])), "result")
        self.assertRaises(ServerBusy, policy.call, mock.Mock(side_effect=UNAVAILABLE))
        self.assertEqual(self.time.now, 1.125)

    def test_wait_for_another_holder_ends_at_the_deadline(self):
        with hold("job"):
            self.assertRaises(Taken, run_empty_block, hold("job", wait=0.625))
        self.assertEqual(self.time.now, 0.625)

    @slow
    def test_each_caller_waits_for_its_documented_timeout(self):
        add("job")
        failing = mock.Mock(side_effect=UNAVAILABLE)
        with mock.patch.multiple(SQLiteBackend, session=failing, read=failing, is_server=True):
            for function in add, cancel, forget, retry, status, result:
                self.assertEqual(self.seconds_until(UNAVAILABLE, function, "job"), 5)
            self.assertEqual(self.seconds_until(UNAVAILABLE, run_empty_block, hold("job")), 5)
            self.assertEqual(
                self.seconds_until(UNAVAILABLE, run_empty_block, hold("job", wait=60)), 60
            )
            with self.assertLogs("leasekit", "WARNING"):
                self.assertEqual(self.seconds_until(UNAVAILABLE, work, self.fail), 3600)

    def test_stopping_worker_waits_one_second_to_release_its_output_file(self):
        release = grants.release

        def release_unless_file(session, lease, ending):
            if lease.resource.startswith(FILE_SCHEME):
                raise UNAVAILABLE
            return release(session, lease, ending)

        def interrupt(held):
            raise KeyboardInterrupt

        add("job")
        with mock.patch.object(grants, "release", release_unless_file):
            self.assertRaises(KeyboardInterrupt, work, interrupt, output=self.folder / "{name}")
        self.assertEqual(self.time.now, 1)

    @slow
    def test_worker_requeues_its_job_after_waiting_one_second_for_the_output_file(self):
        for owner, name in (grants, "claim"), (grants, "read_lease"):
            method = getattr(owner, name)
            outage_end = self.time.now + 1.5

            def call(table, resource, *arguments, method=method, end=outage_end, **options):
                if resource.startswith(FILE_SCHEME) and self.time.now < end:
                    raise UNAVAILABLE
                return method(table, resource, *arguments, **options)

            add(name)
            with (
                self.subTest(name),
                mock.patch.object(SQLiteBackend, "is_server", True),
                mock.patch("leasekit.queue.worker.loop.check_row_security"),
                mock.patch.object(owner, name, call),
                mock.patch("leasekit.backends.base.time", self.time),  # for the requeue's delay
            ):
                work(lambda held: held.output.touch(), output=self.folder / "{name}")
                # The job was claimed twice, but only the second attempt counts.
                jobs = self.rows("SELECT state, epoch, attempts FROM leases_queue ORDER BY number")
                self.assertEqual(jobs[-1], ("done", 2, 1))

    def test_hold_fenced_off_during_setup_waits_one_busy_timeout_to_describe_the_loss(self):
        def remove_staging_dir(directory, file):
            os.rmdir(directory)
            raise FileNotFoundError(directory)

        with (
            mock.patch("leasekit.holds.files.publish.copy_permissions", remove_staging_dir),
            mock.patch.object(LeaseClient, "describe_loss", side_effect=UNAVAILABLE),
        ):
            manager = hold("job", output=self.file, ttl=6)
            self.assertEqual(self.seconds_until(UNAVAILABLE, run_empty_block, manager), 3)

    def test_outage_that_another_thread_saw_ends_with_any_success(self):
        view = OutageView(30)
        with ThreadPoolExecutor(1) as thread:
            for _ in range(2):  # the second outage does not continue the first
                thread.submit(view.note_error, LOCKED).result()
                self.time.sleep(40)
                view.note_success()
                self.assertEqual(view.lease_grace_ms(), 40_000 + 30_000)
                self.time.sleep(5)
                self.assertEqual(view.lease_grace_ms(), 0)

    def test_brief_error_during_recovery_keeps_the_grace_of_a_long_outage(self):
        view = OutageView(30)
        for errors in [LOCKED] * 160, [LOCKED]:
            RetryPolicy(60).call(partial(view.observe, mock.Mock(side_effect=[*errors, None])))
        self.assertEqual(view.lease_grace_ms(), 40_000 + 30_000)  # the outage and one TTL
        self.time.sleep(5)
        self.assertEqual(view.lease_grace_ms(), 0)

    @slow
    def test_hold_waits_for_its_ttl_on_leaving(self):
        with mock.patch.object(intents, "complete_hold", side_effect=UNAVAILABLE):
            manager = hold("job", once=True, ttl=90)
            self.assertEqual(self.seconds_until(UNAVAILABLE, run_empty_block, manager), 90)

    @slow
    def test_only_patience_keeps_a_cancelled_hold_waiting(self):
        for patience in 0, 120:
            manager = hold(f"job {patience}", once=True, ttl=1)
            manager.patience = patience
            held = manager.__enter__()

            def fail_once_lost(session, lease, result, event, held=held):
                session.leases.advance(lease.resource, 9)
                self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
                raise LOCKED

            with mock.patch.object(intents, "complete_hold", fail_once_lost):
                waited = self.seconds_until(LOCKED, manager.__exit__, None, None, None)
            self.assertEqual(waited, patience)

    def test_add_is_not_repeated_after_a_lost_reply(self):
        # A second try would report that no job was added.
        with mock.patch.object(SQLiteSession, "insert_job", side_effect=[OutcomeUnknown(), False]):
            self.assertRaises(OutcomeUnknown, add, "job")

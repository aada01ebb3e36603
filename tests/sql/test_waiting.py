"""A job that does not get the lock on the application's SQLite file."""

import os
import signal
import sqlite3
import sys
import unittest
from contextlib import ExitStack, closing, contextmanager, suppress
from subprocess import PIPE, Popen
from unittest import mock

from leasekit import Retry, add, history, status
from leasekit.backends.urls import locate
from leasekit.jobs import blocked
from leasekit.jobs.lock_waits import Blockage, find_other_locker
from leases import LeaseTable
from tests.sql.support import WaitingTestCase, is_healthy
from tests.support.slow import slow

LOCK_UNTIL_END_OF_INPUT = """
import sqlite3, sys
connection, *others = map(sqlite3.connect, sys.argv[2:])
connection.executescript(sys.argv[1])
print(flush=True)
sys.stdin.read()
"""
READ = "BEGIN; SELECT * FROM item"
on_linux = unittest.skipUnless(sys.platform == "linux", "it requires Linux")


@contextmanager
def locked_by_other_process(file, *also_open, script="BEGIN IMMEDIATE"):
    command = [sys.executable, "-c", LOCK_UNTIL_END_OF_INPUT, script, file, *also_open]
    with Popen(command, stdin=PIPE, stdout=PIPE) as writer:
        writer.stdout.readline()
        yield writer


def begin_immediate(file):
    with closing(sqlite3.connect(file, timeout=0)) as connection:
        connection.execute("BEGIN IMMEDIATE")


class RequeueTest(WaitingTestCase):
    """`tests.integration.drivers` repeats these on PostgreSQL."""

    def test_health_check_fails_until_the_job_gets_its_lock(self):
        def handler(held):
            observed.append(is_healthy())
            if self.runs == 2:
                end_pause()
            self.seal(held)
            self.wait_until(is_healthy)
            observed.append("got through")

        observed = []
        with self.paused_writer() as end_pause:
            self.assertEqual(self.work_once(handler), [])
        self.assertEqual(observed, [True, False, "got through"])

    def test_wrapped_error_uses_no_attempt(self):
        def handler(held):
            if self.runs == 2:
                end_pause()
            try:
                self.seal(held)
            except Exception:
                raise LookupError from None

        with self.paused_writer() as end_pause:
            self.assertEqual(self.work_once(handler), [])

    @slow
    def test_retry_after_the_wait_clears_its_reason(self):
        def handler(held):
            reasons.append(status("job").jobs[0].reason)
            if self.runs == 1:
                self.seal(held)
            if self.runs == 2:
                raise Retry

        reasons = []
        with self.paused_writer():
            self.work_once(handler)
        self.assertEqual([reason is None for reason in reasons], [True, False, True])

    def test_late_report_leaves_the_reason_of_a_later_attempt_alone(self):
        def handler(held):
            gates.append(held._gate)
            if self.runs == 1:
                self.seal(held)
            # The first attempt has ended, and a thread that it left behind is still waiting.
            gates[0].report_blockage(Blockage("late", may_be_own=False))
            held._gate.session.submit(id).result()
            reasons.append(status("job").jobs[0].reason)

        gates, reasons = [], []
        with self.paused_writer():
            self.work_once(handler)
        self.assertNotIn("late", *reasons)


class LockedFileTest(WaitingTestCase):
    @slow
    def test_job_that_locks_the_file_itself_ends(self):
        def handler(held):
            self.seal(held)  # getting through once must not reset the count
            self.wait_until(is_healthy)
            with closing(sqlite3.connect(self.app_file)) as own:
                own.execute("BEGIN IMMEDIATE")
                self.seal(held)

        with mock.patch.object(blocked, "MAX_WAITS", 4):
            self.assertEqual(self.work_once(handler, attempts=2, ttl=600), ["job"])
        self.assertEqual(self.runs, 4 + 2)
        self.assertGreaterEqual(self.clock.offset_ns, (1 + 2 + 3 + 4) * 10**9)

    def test_uncounted_requeues_last_for_over_an_hour(self):
        delays_ms = map(blocked.delay_ms, range(1, blocked.MAX_WAITS + 1))
        self.assertGreater(sum(delays_ms), 3_600_000)

    def test_second_fenced_transaction_of_the_job_is_its_own_failure(self):
        def handler(held):
            with first.begin():
                first.call("fence", held)
                self.seal(held)

        first = self.connect()
        self.assertEqual((self.work_once(handler), self.runs), (["job"], 1))

    @slow
    @on_linux
    def test_later_read_on_a_sealed_connection_is_not_taken_for_the_lock(self):
        def handler(held):
            if self.runs == 1:
                reader.call("seal", held)
                reader.execute("BEGIN")
                with locked_by_other_process(self.app_file):
                    self.seal(held)

        reader = self.connect()
        self.assertEqual((self.work_once(handler), self.runs), ([], 2))

    def test_hold_gets_the_drivers_exception(self):
        with self.paused_writer(), self.hold("other") as held:
            with self.assertRaises(sqlite3.OperationalError) as caught:
                self.seal(held)
        self.assertIs(type(caught.exception), sqlite3.OperationalError)

    def test_effect_that_a_second_attempt_cannot_confirm_ends_the_requeues(self):
        def handler(held):
            with suppress(Exception):
                held.effect("step", lambda key: 1 / 0)
            self.seal(held)

        with self.paused_writer():
            self.work_once(handler)
        self.assertEqual((self.jobs("state"), self.runs), ([("unknown",)], 2))


class OwnStatementTest(WaitingTestCase):
    """The lock error comes from the handler's own SQL, as with Django's IMMEDIATE mode."""

    def fail_in_first_run(self, action, *lock):
        """Return the names that are given up, if `action` runs while another process has a lock."""

        def handler(held):
            if self.runs == 1:
                self.writer = stack.enter_context(locked_by_other_process(*lock))
                action()

        with ExitStack() as stack:
            return self.work_once(handler)

    def lock_itself_out(self):
        self.app.insert("uncommitted")
        begin_immediate(self.app_file)

    @slow
    @on_linux
    def test_writer_of_an_open_file_is_named_and_costs_no_attempt(self):
        given_up = self.fail_in_first_run(lambda: self.app.insert("unfenced"), self.app_file)
        self.assertEqual((given_up, self.runs), ([], 2))
        (requeue,) = (event for event in history("job") if event.event == "requeued")
        self.assertIn(f"process {self.writer.pid}", requeue.detail)

    @slow
    @on_linux
    def test_other_worker_is_found_after_the_file_was_closed(self):
        def wrap_error():
            try:
                begin_immediate(file)
            except sqlite3.Error as error:
                raise LookupError from error

        file = self.folder / "closed.db"
        self.assertEqual((self.fail_in_first_run(wrap_error, file, self.db), self.runs), ([], 2))

    def test_fenced_transaction_of_other_work_in_the_process_costs_no_attempt(self):
        def handler(held):
            if self.runs == 2:
                other.connection.commit()
            self.app.insert("unfenced")
            self.app.connection.commit()

        other = self.connect()
        with self.hold("other", once=True) as held:
            other.call("fence", held)
            self.assertEqual((self.work_once(handler), self.runs), ([], 2))

    def test_only_an_open_transaction_of_other_work_requeues_and_not_forever(self):
        def handler(held):
            raise sqlite3.OperationalError("database is locked")

        with self.hold("other", once=True) as held, mock.patch.object(blocked, "MAX_WAITS", 2):
            with self.app.begin():
                self.app.call("fence", held)
                self.assertEqual((self.work_once(handler), self.runs), (["job"], 2 + 1))
            add("later")
            self.assertEqual((self.work_once(handler), self.runs), (["later"], 3 + 1))

    @slow
    def test_job_that_locks_itself_out_fails_despite_an_unrelated_writer(self):
        given_up = self.fail_in_first_run(self.lock_itself_out, self.folder / "unrelated.db")
        self.assertEqual((given_up, self.runs), (["job"], 1))

    @slow
    def test_other_error_fails_despite_a_writer(self):
        self.assertEqual(self.fail_in_first_run(lambda: 1 / 0, self.app_file), ["job"])

    @slow
    @on_linux
    def test_writer_of_the_lease_database_counts_only_if_it_is_named_or_stopped(self):
        unnamed, backend = sqlite3.OperationalError("database is locked"), locate(self.db)
        with LeaseTable(self.db, timeout=0) as table, locked_by_other_process(self.db) as writer:
            with self.assertRaises(sqlite3.OperationalError) as named:
                table.claim("other", "owner", now=0, ttl=1)
            self.assertIsNotNone(find_other_locker(named.exception, backend))
            self.assertIsNone(find_other_locker(unnamed, backend))
            writer.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, writer.pid, os.WSTOPPED)
            blockage = find_other_locker(unnamed, backend)
            writer.kill()
        self.assertIn("kill -CONT", blockage.detail)

    def test_job_that_locks_the_lease_database_itself_fails(self):
        with LeaseTable(self.db, timeout=0) as table, closing(sqlite3.connect(self.db)) as own:
            own.execute("BEGIN IMMEDIATE")
            with self.assertRaises(sqlite3.OperationalError) as named:
                table.claim("other", "owner", now=0, ttl=1)
            self.assertIsNone(find_other_locker(named.exception, locate(self.db)))

    @slow
    @on_linux
    def test_reader_that_blocks_the_commit_costs_no_attempt(self):
        def handler(held):
            if self.runs == 2:
                reader.communicate()
            self.app.write(held, self.runs)

        with locked_by_other_process(self.app_file, script=READ) as reader:
            self.assertEqual((self.work_once(handler), self.items()), ([], ["2"]))

    @slow
    def test_reader_in_wal_mode_does_not_excuse_a_job_that_locks_itself_out(self):
        self.app.execute("PRAGMA journal_mode = WAL")
        with locked_by_other_process(self.app_file, script=READ):
            self.assertEqual(self.work_once(lambda held: self.lock_itself_out()), ["job"])
        self.assertEqual(self.runs, 1)

    @on_linux
    def test_search_beside_a_server_needs_no_working_directory(self):
        server = mock.Mock(is_server=True, address="postgresql:///jobs")
        error = sqlite3.OperationalError("database is locked")
        with mock.patch("os.getcwd", side_effect=FileNotFoundError):
            self.assertIsNone(find_other_locker(error, server))

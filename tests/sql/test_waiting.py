"""A job that does not get the lock on the application's SQLite file."""

import sqlite3
import sys
import unittest
from contextlib import closing, contextmanager, suppress
from subprocess import PIPE, Popen
from unittest import mock

from leasekit import Retry, status
from leasekit.records.jobs import blocked
from leasekit.records.jobs.lock_waits import BlockedFence
from tests.sql.support import WaitingTestCase, is_healthy
from tests.support.slow import slow

LOCK_UNTIL_END_OF_INPUT = """
import sqlite3, sys
connection = sqlite3.connect(sys.argv[1])
connection.execute("BEGIN IMMEDIATE")
print(flush=True)
sys.stdin.read()
"""
on_linux = unittest.skipUnless(sys.platform == "linux", "it requires Linux")


@contextmanager
def locked_by_other_process(file):
    command = [sys.executable, "-c", LOCK_UNTIL_END_OF_INPUT, file]
    with Popen(command, stdin=PIPE, stdout=PIPE) as writer:
        writer.stdout.readline()
        yield writer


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
            gates[0].report_blocked_fence(BlockedFence("late", may_be_own=False))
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

    @slow
    def test_lock_error_of_its_own_statement_uses_an_attempt_whoever_has_a_lock(self):
        with locked_by_other_process(self.app_file):
            given_up = self.work_once(lambda held: self.app.insert("unfenced"))
        self.assertEqual((given_up, self.runs), (["job"], 1))

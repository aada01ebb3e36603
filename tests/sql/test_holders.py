"""Which holders `fence` admits. `tests.integration.drivers` repeats it on a server."""

import asyncio
import os
import sqlite3
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from unittest import mock

from leasekit import (
    Cancelled,
    Held,
    JobUnfinished,
    LeaseLost,
    Superseded,
    add,
    cancel,
    forget,
    result,
    sql,
    status,
)
from leasekit.backends.urls import locate
from leasekit.holds.lease_client import LeaseClient
from leasekit.queue.worker.attempt import Attempt
from leasekit.records.leases import grants
from leasekit.records.steps import intents
from leasekit.sql import coroutines
from tests.sql.support import Application, SqlTestCase
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.slow import slow


def in_thread(function, *arguments):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function, *arguments).result()


class AdmissionTest(SqlTestCase):
    def lease_row(self):
        with self.tables() as (table, _):
            return table.get("job")

    def job_state(self):
        return status("job").jobs[0].state

    def test_holder_is_admitted_after_a_pause_without_a_rival(self):
        def write_between_pauses(held):
            for value in "abc":
                self.app.write(held, value)
                self.expire_leases()
            self.assertEqual(self.lease_row().epoch, held.epoch + 2)

        with self.hold() as held:
            write_between_pauses(held)
        add("job")
        self.run_job(write_between_pauses)
        self.assertEqual((self.items(), self.job_state()), (list("aabbcc"), "done"))

    def test_stale_holder_is_rejected_although_its_successor_never_wrote(self):
        with self.losing_hold() as held:
            self.app.call("seal", held)
            self.expire_leases()
            with self.hold():
                pass
            self.assertRaises(LeaseLost, self.app.write, held, "stale")
            self.assertTrue(held.lost.is_set())
        self.assertEqual(self.items(), [])

    def test_cancelled_job_is_rejected(self):
        def handler(held):
            self.app.write(held, "before")
            cancel("job")
            self.assertRaises(Cancelled, self.app.write, held, "after")

        add("job")
        self.run_job(handler)
        self.assertEqual((self.items(), self.job_state()), (["before"], "cancelled"))

    def test_job_that_was_given_up_and_forgotten_during_a_pause_is_rejected(self):
        def handler(held):
            self.app.call("seal", held)
            self.expire_leases()
            self.assertEqual(self.work(self.fail, attempts=1), ["job"])
            forget("job")
            add("job", queue="other")
            self.assertRaises(LeaseLost, self.app.write, held, "stale")

        add("job")
        self.run_job(handler)
        self.assertEqual(self.items(), [])
        self.assertRaises(JobUnfinished, result, "job")

    def test_holder_is_rejected_after_its_limit(self):
        with self.assertRaises(TimeoutError), self.hold(limit=0.01) as held:
            self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
            self.app.write(held, "late")
        self.assertEqual(self.items(), [])

    def test_ended_hold_is_rejected_and_stays_released(self):
        with self.hold() as held:
            self.app.write(held, "inside")
        self.assertRaises(LeaseLost, self.app.write, held, "outside")
        self.assertEqual((self.items(), self.lease_row().deadline), (["inside"], 0))

    def test_hold_is_rejected_while_it_records_its_completion(self):
        def write_late(*arguments, store=intents.complete_hold, **options):
            self.assertRaises(LeaseLost, self.app.write, held, "outside")
            return store(*arguments, **options)

        with mock.patch.object(intents, "complete_hold", write_late):
            with self.hold(once=True) as held:
                pass
        self.assertEqual((self.items(), self.lease_row().result), ([], "done"))

    def test_hold_that_ends_while_fence_waits_for_the_lock_stays_released(self):
        is_waiting = threading.Event()
        other = self.connect()
        other.connection.set_trace_callback(lambda statement: is_waiting.set())
        with ThreadPoolExecutor(1) as pool:
            with self.app.begin(), self.hold() as held:
                self.app.call("fence", held)
                late_write = pool.submit(other.write, held, "outside")
                self.assertTrue(is_waiting.wait(TIMEOUT_SECONDS))
            self.assertRaises(LeaseLost, late_write.result)
        self.assertEqual((self.items(), self.lease_row().deadline), ([], 0))

    def test_hold_that_ends_just_before_the_confirmation_stays_released(self):
        def end_and_confirm(client, session, confirm=LeaseClient.confirm_while_running):
            client.release()
            confirm(client, session)

        with mock.patch.object(LeaseClient, "confirm_while_running", end_and_confirm):
            with self.assertRaises(LeaseLost), self.hold() as held:
                self.app.write(held, "outside")
        self.assertEqual((self.items(), self.lease_row().epoch), ([], held.epoch))

    def test_handler_that_has_returned_is_rejected_before_its_job_is_recorded(self):
        def write_and_finish(attempt, finish=Attempt.conclude):
            self.assertRaises(LeaseLost, self.app.write, attempt.held, "outside")
            return finish(attempt)

        add("job")
        with mock.patch.object(Attempt, "conclude", write_and_finish):
            self.run_job(lambda held: None)
        self.assertEqual((self.items(), self.job_state()), ([], "done"))

    def test_fence_fails_and_rolls_back_while_the_lease_database_is_unavailable(self):
        session = self.session()  # a new one would create the missing table

        def rename(old, new):
            with session.transaction() as transaction:
                transaction.execute(f"ALTER TABLE {old} RENAME TO {new}", {})

        with self.hold() as held:
            rename("lease", "unavailable")
            self.app.insert("discarded")
            self.assertRaisesRegex(Exception, "lease", self.app.call, "fence", held)
            self.assertFalse(self.app.connection.in_transaction)
            rename("unavailable", "lease")
            self.app.write(held, "after the outage")
        self.assertEqual(self.items(), ["after the outage"])

    def test_outage_of_the_lease_database_does_not_count_as_an_attempt(self):
        attempts = []

        def handler(held):
            attempts.append(held.attempt)
            if len(attempts) == 1:
                with mock.patch.object(LeaseClient, "confirm_while_running", side_effect=locked):
                    self.app.write(held, "discarded")
            raise locked_application

        locked, locked_application = (sqlite3.OperationalError("database is locked") for _ in "ab")
        add("job")
        self.assertEqual(self.work(handler, attempts=1), ["job"])
        self.assertEqual((attempts, self.items()), ([1, 1], []))

    def test_failure_after_a_handled_outage_counts_as_an_attempt(self):
        attempts = []

        def handler(held):
            attempts.append(held.attempt)
            if len(attempts) == 1:
                locked = sqlite3.OperationalError("database is locked")
                with mock.patch.object(LeaseClient, "confirm_while_running", side_effect=locked):
                    with suppress(sqlite3.OperationalError):
                        self.app.write(held, "discarded")
            raise RuntimeError("broken")

        add("job")
        self.assertEqual((self.work(handler, attempts=1), attempts), (["job"], [1]))


class EndOfWorkTest(SqlTestCase):
    """The work ends or is stopped at each point of a call."""

    def test_ended_hold_does_not_wait_for_the_lock(self):
        with self.app.begin():
            with self.hold() as held:
                self.app.call("fence", held)
            self.assertRaises(LeaseLost, self.connect(timeout=0).write, held, "outside")

    def test_hold_that_ends_during_the_wait_is_rejected_while_it_still_has_the_lease(self):
        is_waiting = threading.Event()
        other = self.connect()
        other.connection.set_trace_callback(lambda statement: is_waiting.set())

        def unlock_and_store(*arguments, store=intents.complete_hold, **options):
            self.app.connection.rollback()
            self.assertRaises(LeaseLost, late_write.result)
            return store(*arguments, **options)

        with mock.patch.object(intents, "complete_hold", unlock_and_store):
            with ThreadPoolExecutor(1) as pool, self.hold(once=True) as held:
                self.app.insert("locks the file")
                late_write = pool.submit(other.write, held, "outside")
                self.assertTrue(is_waiting.wait(TIMEOUT_SECONDS))
        self.assertEqual(self.items(), [])

    def test_rejection_after_the_end_does_not_mark_finished_work_as_lost(self):
        is_confirming = threading.Event()

        def confirm_after_the_end(client, session, confirm=LeaseClient.confirm_while_running):
            is_confirming.set()
            self.wait_until(lambda: not client.needs_renewal())
            confirm(client, session)

        with mock.patch.object(LeaseClient, "confirm_while_running", confirm_after_the_end):
            with ThreadPoolExecutor(1) as pool, self.hold() as held:
                late_write = pool.submit(self.app.write, held, "outside")
                self.assertTrue(is_confirming.wait(TIMEOUT_SECONDS))
        self.assertRaises(LeaseLost, late_write.result)
        self.assertFalse(held.lost.is_set())

    def test_limit_that_passes_just_before_the_confirmation_is_noticed(self):
        def time_out_and_confirm(client, session, confirm=LeaseClient.confirm_while_running):
            client.stop.cancel(TimeoutError())
            confirm(client, session)

        with mock.patch.object(LeaseClient, "confirm_while_running", time_out_and_confirm):
            with self.assertRaises(TimeoutError), self.hold() as held:
                self.app.write(held, "late")
        self.assertEqual(self.items(), [])

    def test_ended_hold_cannot_record_another_step(self):
        with self.failing_hold() as held:
            self.app.call("fence", held)
            self.app.call("record_once", held, "first")
        self.assertRaises(LeaseLost, self.app.call, "record_once", held, "second")

    def test_call_after_a_hold_has_ended_leaves_no_connection_open(self):
        def close_slowly(session):
            time.sleep(0.05)
            close(session)
            closed.append(session)

        with self.failing_hold() as held:
            self.app.call("fence", held)
            session_type = type(held._gate.session.owner_session)
        close, closed = session_type.close, []
        with mock.patch.object(session_type, "close", close_slowly):
            self.assertRaises(LeaseLost, self.app.call, "record_once", held, "late")
        self.assertTrue(closed)

    def test_hold_that_is_known_to_be_lost_cannot_record_another_step(self):
        other = Application(self.connect_sqlite(":memory:"))
        other.call("create_tables")
        with self.losing_hold(once=True) as held:
            self.app.call("fence", held)
            self.app.call("record_once", held, "first")
            cancel("job")
            self.assertRaises(Cancelled, other.call, "seal", held)
            self.assertRaises(Cancelled, self.app.call, "record_once", held, "second")


class LostEpochsTest(SqlTestCase):
    """The lease database loses rows, and nobody runs `reconcile`."""

    def test_new_holder_is_admitted_although_its_epoch_is_lower(self):
        for value in "ab":
            with self.hold() as held:
                self.app.write(held, value)
        self.execute("DELETE FROM lease")
        self.execute("DELETE FROM sink")
        with self.hold() as held:
            self.assertEqual(held.epoch, 1)
            self.app.write(held, "c")
        self.assertEqual(self.items(), ["a", "b", "c"])

    def test_sealed_holder_is_rejected_and_cannot_complete_after_a_restore(self):
        with self.losing_hold(once=True) as stale:
            self.app.call("seal", stale)
            self.expire_leases()
            with self.hold() as successor:
                self.app.write(successor, "successor")
            self.execute("UPDATE lease SET epoch = 1")
            self.execute("UPDATE sink SET fence = 1")
            for app in self.app, self.connect():
                self.assertRaises(Superseded, app.write, stale, "stale")
        self.assertEqual(self.items(), ["successor"])
        with self.hold(once=True) as held:
            self.app.write(held, "third")


class ThreadTest(SqlTestCase):
    def count_sessions(self):
        backend = type(locate())
        return mock.patch.object(backend, "session", autospec=True, side_effect=backend.session)

    def assert_session_thread_ended(self):
        self.assertNotIn("leasekit-session", [thread.name for thread in threading.enumerate()])

    def test_each_fence_reads_the_lease_once_and_threads_share_one_session(self):
        with self.hold() as held, self.count_sessions() as session:
            with mock.patch.object(grants, "read_lease", wraps=grants.read_lease) as get:
                self.app.write(held, "a")
                self.assertEqual((get.call_count, session.call_count), (1, 0))
                for value in "bcd":
                    in_thread(self.app.write, held, value)
                self.assertEqual((get.call_count, session.call_count), (4, 1))
        self.assert_session_thread_ended()

    @slow
    def test_handlers_on_threads_share_one_session(self):
        names = [f"job{number:02}" for number in range(12)]
        add(*names)
        with self.count_sessions() as session:
            self.run_job(lambda held: self.connect().write_once(held, held.name), concurrency=4)
        self.assertEqual((self.items(), session.call_count), (names, 2))  # one is the worker's
        self.assert_session_thread_ended()

    def test_rejection_reaches_another_thread(self):
        with self.losing_hold() as held:
            cancel("job")
            self.assertRaises(Cancelled, in_thread, self.app.write, held, "stale")
        self.assertEqual(self.items(), [])


class ArgumentTest(SqlTestCase):
    def test_unsupported_connection_is_refused(self):
        for connection in None, str(self.app_file), self.app.connection.cursor():
            self.assertRaisesRegex(TypeError, "SQLite or Post", sql.create_tables, connection)
        with self.assertRaisesRegex(TypeError, "is synchronous"):
            asyncio.run(coroutines.create_tables(self.app.connection))

    def test_held_must_come_from_a_hold(self):
        with self.hold() as held:
            self.assertRaises(TypeError, self.app.write, held.epoch, "value")
            self.assertRaises(ValueError, self.app.write, Held(*held), "value")
        self.assertEqual(self.items(), [])

    def test_forked_child_is_refused(self):
        with self.hold() as held, mock.patch.object(os, "getpid", return_value=-1):
            self.assertRaisesRegex(RuntimeError, "forked", self.app.write, held, "value")

    def test_invalid_step_is_refused(self):
        with self.hold(once=True) as held:
            for step, error in (7, TypeError), ("", ValueError), ("a\0b", ValueError):
                self.assertRaises(error, self.app.write_once, held, step)

    def test_recurring_name_cannot_record_a_step(self):
        with self.hold() as held, self.assertRaisesRegex(ValueError, "once=True"):
            self.app.write_once(held, "step")
        self.assertEqual(self.committed("SELECT * FROM leases_operation"), [])


@unittest.skipUnless(os.name == "posix", "Windows cannot replace an open file")
class ReplacedFileTest(SqlTestCase):
    def delete_lease_database(self):
        for path in self.folder.glob("jobs.db*"):
            path.unlink()

    def test_holder_is_rejected_after_the_lease_database_is_deleted(self):
        with self.losing_hold() as held:
            in_thread(self.app.call, "seal", held)  # opens the background thread's session
            self.delete_lease_database()
            self.assertRaises(LeaseLost, in_thread, self.app.write, held, "stale")
        self.assertEqual(self.items(), [])

    def test_holder_is_rejected_after_the_lease_database_is_recreated(self):
        """Both holders have the same owner name and epoch, so only the token differs."""
        with self.losing_hold() as stale:
            in_thread(self.app.call, "seal", stale)
            self.delete_lease_database()
            with self.hold() as successor:
                self.assertEqual(successor.epoch, stale.epoch)
                self.app.write(successor, "a")
                self.assertRaises(Superseded, in_thread, self.app.write, stale, "stale")
                self.app.write(successor, "b")
        self.assertEqual(self.items(), ["a", "b"])

"""Tests of `leasekit.django.tasks` and `run_jobs`, for Django's runner and for pytest-django."""

import asyncio
import threading
from contextlib import suppress
from functools import partial
from unittest import mock

from asgiref.sync import async_to_sync, sync_to_async
from django.contrib.contenttypes.models import ContentType
from django.db import DatabaseError, connection, transaction
from django.db.models.signals import post_save
from django.test import SimpleTestCase, TestCase, TransactionTestCase

from leasekit import EffectUnknown, JobConflict, LeaseLost
from leasekit.django import queue_url, tasks
from leasekit.django.testing import run_jobs
from leasekit.testing import check_replay

from .models import Note, list_notes, write
from .tasks import (
    add_after_cancel,
    break_transaction,
    family,
    hide_failure,
    note,
    note_async,
    replace_job,
)


class AddingCases:
    def setUp(self):
        with connection.cursor() as cursor:  # an earlier test has left no job
            cursor.execute("SELECT count(*) FROM leases_queue")
            self.assertEqual(cursor.fetchone(), (0,))

    def assert_runs(self, *notes):
        before = list_notes()
        run_jobs()
        self.assertEqual(list_notes(), [*before, *notes])

    def test_job_exists_only_if_its_block_commits(self):
        note.add("alone")
        with transaction.atomic():
            note.using(connection=connection).add("committed")
            with suppress(ZeroDivisionError), transaction.atomic():
                note.add("rolled back")
                raise ZeroDivisionError
        self.assert_runs("alone", "committed")

    def test_conflict_leaves_the_transaction_usable(self):
        name = note.using(name="once").add("first")
        with transaction.atomic():
            note.using(name="once").add("first")
            self.assertRaises(JobConflict, note.using(name="once").add, "second")
            write("after the conflict")
        self.assertEqual(run_jobs(), {name: "first"})
        note.using(name="once").add("first")
        self.assert_runs()

    def test_receiver_and_commit_callback_can_add(self):
        def receive(instance, **_):
            post_save.disconnect(receive, Note)
            note.add("receiver")
            transaction.on_commit(partial(note.add, "callback"))

        post_save.connect(receive, Note)
        with TestCase.captureOnCommitCallbacks(execute=True), transaction.atomic():
            write("saved")
        self.assert_runs("receiver", "callback")

    def test_atomic_request_that_fails_adds_nothing(self):
        with mock.patch.dict(connection.settings_dict, ATOMIC_REQUESTS=True), self.assertLogs():
            self.assertRaises(ValueError, self.client.get, "/add?fail")
            self.client.get("/add")
        self.assert_runs("from a view")

    async def test_asynchronous_view_can_use_both_forms(self):
        await self.async_client.get("/async")
        await sync_to_async(self.assert_runs)("blocking", "awaited")

    def test_coroutine_joins_the_block_of_its_caller(self):
        with transaction.atomic():
            self.client.get("/async")
            transaction.set_rollback(True)
        self.assert_runs()

    def test_children_effects_and_callbacks_happen_once_across_attempts(self):
        family.add(failures=1)
        with TestCase.captureOnCommitCallbacks(execute=True):
            self.assertRaisesRegex(ValueError, "parent has failed", run_jobs)
        self.assertEqual(list_notes(), ["effect", "callback"])
        self.assertEqual(len(run_jobs()), 3)
        self.assertCountEqual(list_notes()[2:], ["child", "child in a transaction"])

    def test_coroutine_sees_the_rows_of_the_test(self):
        note_async.add("parent")
        self.assert_runs("parent", "child of parent")

    def test_delays_follow_the_clock_of_the_test(self):
        with mock.patch("time.time_ns", return_value=10**18) as clock:  # in 2001
            note.using(delay=60).add("delayed")
            self.assert_runs()
            clock.return_value += 61 * 10**9
            self.assert_runs("delayed")

    def test_task_can_cancel_and_forget_other_jobs(self):
        replace_job.add(note.using(name="old").add("forgotten"))
        self.assert_runs("replacement")

    def test_stale_parent_adds_no_child_in_its_transaction(self):
        add_after_cancel.add()
        self.assertRaises(LeaseLost, run_jobs)
        self.assert_runs()

    def test_only_due_jobs_run_and_the_last_job_is_left_behind(self):
        note.using(delay=3600).add("later")
        note.add("low")
        note.using(priority=1).add("high")
        self.assert_runs("high", "low")


class InTransactionTest(AddingCases, TestCase):
    def test_clone_has_the_rows_that_migrate_wrote_last(self):
        self.assertTrue(ContentType.objects.filter(model="note").exists())

    def test_worker_that_would_see_no_job_is_refused(self):
        self.assertRaisesRegex(RuntimeError, "run_jobs", tasks.work)

    def test_add_registers_no_callback_that_a_test_would_count(self):
        with self.captureOnCommitCallbacks() as callbacks:
            note.add("text")
        self.assertEqual(callbacks, [])

    def test_error_that_breaks_the_transaction_is_raised(self):
        break_transaction.add()
        with self.assertRaisesRegex(DatabaseError, "missing"), transaction.atomic():
            run_jobs()

    def test_failure_without_an_exception_is_raised_and_stops_the_run(self):
        hide_failure.add()
        note.add("next")
        self.assertRaises((EffectUnknown, RuntimeError), run_jobs)
        self.assertEqual(list_notes(), [])

    def test_check_replay_keeps_a_child_in_its_own_queue(self):
        check_replay(lambda held: note.add("child"))
        self.assert_runs()

    def test_blocking_add_gives_up_if_the_thread_of_django_is_busy(self):
        async def add_while_busy():
            started, finished = asyncio.Event(), threading.Event()
            start = partial(asyncio.get_running_loop().call_soon_threadsafe, started.set)
            busy = asyncio.create_task(sync_to_async(lambda: (start(), finished.wait()))())
            await started.wait()
            try:
                self.assertRaisesRegex(RuntimeError, "await add_async", note.add, "refused")
            finally:
                finished.set()
            await busy
            await note.add_async("added")

        with mock.patch("leasekit.django.adding.BUSY_TIMEOUT_SECONDS", 0.05):
            async_to_sync(add_while_busy)()
        self.assert_runs("added")


class CommittingTest(AddingCases, TransactionTestCase):
    def test_manual_transaction_is_joined(self):
        transaction.set_autocommit(False)
        try:
            note.add("rolled back")
            transaction.rollback()
            note.add("committed")
            transaction.commit()
        finally:
            transaction.set_autocommit(True)
        self.assert_runs("committed")


class WithoutDatabaseTest(SimpleTestCase):
    def test_queue_is_blocked_as_the_models_are(self):
        forbidden = AssertionError, RuntimeError  # by Django, and by pytest-django
        self.assertRaises(forbidden, note.add, "text")
        self.assertRaises(forbidden, async_to_sync(note.add_async), "text")
        self.assertRaises(forbidden, queue_url)

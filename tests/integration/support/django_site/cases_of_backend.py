"""Tests of the backend for `django.tasks`."""

from datetime import timedelta
from unittest import mock

from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import transaction
from django.tasks import TaskResultStatus, default_task_backend, signals, task
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist, TaskResultMismatch
from django.test import TestCase, override_settings
from django.utils import timezone

from leasekit import Retry, ServerBusy, current
from leasekit.backends.base import worker_id
from leasekit.django import backend
from leasekit.django.testing import run_jobs
from leasekit.holds.held import gate_of

from .models import Note, list_notes
from .tasks import describe, echo, echo_async, note, return_infinity

FIRST, SECOND = (lambda: 1), (lambda: 2)


def with_options(options):
    return override_settings(TASKS={"default": settings.TASKS["default"] | {"OPTIONS": options}})


class BackendTest(TestCase):
    def test_result_follows_its_job(self):
        result = echo.enqueue(1, (2,), three=3)
        waiting = echo.get_result(result.id)
        self.assertEqual(waiting, result)
        self.assertRegex(result.id, r"^[\w.-]{1,63}$")
        self.assertEqual((waiting.task, waiting.status, waiting.attempts), (echo, "READY", 0))
        self.assertEqual((waiting.args, waiting.kwargs), ([1, [2]], {"three": 3}))
        run_jobs()
        result.refresh()
        self.assertEqual(result.return_value, [[1, [2]], {"three": 3}])
        self.assertEqual((result.worker_ids, result.errors), ([worker_id()], []))
        times = [result.enqueued_at, result.started_at, result.finished_at]
        self.assertEqual(times, sorted(times))

    def test_unknown_result_does_not_exist(self):
        with transaction.atomic():
            rolled_back = echo.enqueue().id
            transaction.set_rollback(True)
        for each in rolled_back, rolled_back.replace("-", "-\0", 1), note.add("text"), "", 7:
            self.assertRaises(TaskResultDoesNotExist, default_task_backend.get_result, each)
        self.assertRaises(TaskResultMismatch, describe.get_result, echo.enqueue().id)

    def test_priority_queue_and_time_belong_to_the_call(self):
        later = echo.using(run_after=timezone.now() + timedelta(hours=1)).enqueue("later")
        echo.using(queue_name="mail").enqueue("low")
        high = echo.using(queue_name="mail", priority=1).enqueue("high")
        run_jobs()
        self.assertEqual(list_notes(), ["echo ('high',)", "echo ('low',)"])
        self.assertEqual(echo.get_result(high.id).task, high.task)
        self.assertEqual(echo.get_result(later.id).status, TaskResultStatus.READY)

    @override_settings(USE_TZ=False)
    def test_times_are_naive_without_time_zones(self):
        result = echo.using(run_after=timezone.now() - timedelta(minutes=1)).enqueue()
        run_jobs()
        result.refresh()
        self.assertLess(abs(result.finished_at - timezone.now()), timedelta(minutes=1))

    async def test_coroutine(self):
        result = await echo_async.aenqueue("text")
        await sync_to_async(run_jobs)()
        await result.arefresh()
        self.assertEqual(result.return_value, "text")

    def test_task_has_one_attempt(self):
        result = describe.enqueue(failures=1)
        with self.assertLogs("django.tasks", "ERROR") as logs:
            self.assertRaises(KeyError, run_jobs)
        self.assertEqual(run_jobs(), {})
        result.refresh()
        (error,) = result.errors
        self.assertEqual((result.status, error.exception_class), ("FAILED", KeyError))
        self.assertRegex(error.traceback, "(?s)in describe.*KeyError: 'on purpose'\n$")
        self.assertIn("on purpose", logs.output[0])

    @with_options({"attempts": 2, describe.module_path: {"attempts": 3}})
    def test_options_give_more_attempts_and_signals_follow_them(self):
        received = []

        def receive(signal, task_result, **_):
            received.append((signal, task_result.status))

        for signal in signals.task_enqueued, signals.task_started, signals.task_finished:
            signal.connect(receive)
        result = describe.enqueue(failures=2)
        self.assertRaises(KeyError, run_jobs)
        self.assertRaises(Note.DoesNotExist, run_jobs)
        run_jobs()
        result.refresh()
        self.assertEqual(result.return_value, [result.id, "RUNNING", 3, 3])
        self.assertEqual(result.errors[0].exception_class, KeyError)
        self.assertEqual(len(result.errors), 2)
        started = [(signals.task_started, "RUNNING")] * 3
        ended = signals.task_finished, "SUCCESSFUL"
        self.assertEqual(received, [(signals.task_enqueued, "READY"), *started, ended])

    def test_outage_before_the_start_uses_no_attempt(self):
        echo.enqueue()
        read, outages = backend._read_as_worker, [ServerBusy("the server is starting")]

        def read_after_outage(name):
            if outages:
                raise outages.pop()
            return read(name)

        with mock.patch.object(backend, "_read_as_worker", read_after_outage):
            self.assertRaises(Retry, run_jobs)
            run_jobs()
        self.assertEqual(list_notes(), ["echo ()"])

    def test_stopping_worker_does_not_start_the_task(self):
        echo.enqueue()
        read = backend._read_as_worker

        def read_during_shutdown(name):
            gate_of(current()).stop.is_interrupted = True
            return read(name)

        with mock.patch.object(backend, "_read_as_worker", read_during_shutdown):
            self.assertRaises(Retry, run_jobs)
        run_jobs()
        self.assertEqual(list_notes(), ["echo ()"])

    def test_value_that_cannot_be_stored_is_a_failure(self):
        result = return_infinity.enqueue()
        with self.assertLogs("django.tasks"):
            self.assertRaisesRegex(ValueError, "not JSON", run_jobs)
        result.refresh()
        self.assertEqual(result.status, TaskResultStatus.FAILED)

    def test_two_functions_cannot_share_a_path(self):
        with mock.patch.dict("leasekit.django.backend._registered"):
            task(FIRST)
            self.assertRaisesRegex(InvalidTask, "have the path", task, SECOND)

    def test_invalid_options_are_reported(self):
        with with_options({"retries": 3}):
            self.assertRaisesRegex(InvalidTask, "OPTIONS.*retries", echo.enqueue)
        with with_options({f"{echo.module_path}_typo": {"attempts": 3}}):
            self.assertEqual([each.id for each in default_task_backend.check()], ["leasekit.E005"])

"""`run_job` makes one attempt at one job."""

import asyncio
import os
import threading
from pathlib import Path
from unittest import mock

from leasekit import (
    GiveUp,
    JobConflict,
    JobFailed,
    JobUnfinished,
    ResultUnavailable,
    Retry,
    add,
    result,
    status,
)
from leasekit.testing import explore, run_job
from tests.support.holds import HoldTestCase
from tests.support.slow import slow


def raising(error):
    def handler(held):
        raise error

    return handler


class ResultTest(HoldTestCase):
    def test_handler_gets_the_job_on_the_calling_thread(self):
        def handler(held):
            return held.name, held.payload, held.attempt, threading.get_ident()

        self.assertEqual(
            run_job(handler, name="invoice/7", payload={"id": 7}),
            ["invoice/7", {"id": 7}, 1, threading.get_ident()],
        )

    def test_output_is_published(self):
        run_job(lambda held: held.output.write_text("text"), output=self.folder / "{name}.txt")
        self.assertEqual((self.folder / "job.txt").read_text(), "text")

    def test_handlers_own_exception_is_raised(self):
        for error in KeyError("id"), Retry(after=3600), GiveUp("no such order"), SystemExit(3):
            with self.subTest(error), self.assertRaises(type(error)) as caught:
                run_job(raising(error))
            self.assertIs(caught.exception, error)

    def test_missing_output_is_not_a_success(self):
        with self.assertRaises(FileNotFoundError):
            run_job(lambda held: None, output=self.folder / "{name}.txt")

    def test_result_that_cannot_be_stored_is_not_a_success(self):
        with self.assertRaises(ResultUnavailable):
            run_job(lambda held: object())

    def test_swallowed_failure_of_an_effect_is_not_a_success(self):
        def handler(held):
            with self.assertRaises(TimeoutError):
                held.effect("mail", raising(TimeoutError()))

        with self.assertRaisesRegex(RuntimeError, "an effect was unknown$"):
            run_job(handler)

    @slow
    def test_coroutine_function_runs_with_or_without_a_running_loop(self):
        async def handler(held):
            await asyncio.sleep(0)
            return held.payload["id"]

        async def async_test(payload):
            return run_job(handler, payload=payload)

        self.assertEqual(run_job(handler, payload={"id": 7}), 7)
        self.assertEqual(asyncio.run(async_test({"id": 8})), 8)
        with self.assertRaises(KeyError):
            asyncio.run(async_test({}))


class DatabaseTest(HoldTestCase):
    def test_default_database_is_temporary_even_for_jobs_that_the_handler_adds(self):
        def handler(held):
            add("next")
            return os.environ["LEASES_DB"]

        self.assertFalse(Path(run_job(handler)).exists())
        self.assertEqual(os.environ["LEASES_DB"], str(self.db))
        self.assertFalse(self.db.exists())


class NextAttemptTest(HoldTestCase):
    """The tests use LEASES_DB, so that they also run on PostgreSQL."""

    def run_job(self, handler, **options):
        return run_job(handler, db=os.environ["LEASES_DB"], **options)

    def test_next_attempt_replays_effects(self):
        def handler(held):
            receipt = held.effect("mail", send)
            if held.attempt == 1:
                raise OSError("after the email")
            return receipt, held.payload

        send = mock.Mock(return_value="sent")
        with self.assertRaises(OSError):
            self.run_job(handler, payload=7)
        self.assertEqual(self.run_job(handler), ["sent", 7])
        send.assert_called_once()

    @slow
    def test_attempts_neither_run_out_nor_wait_for_a_backoff(self):
        for error in *[OSError()] * 6, Retry(after=3600):
            with self.assertRaises(type(error)):
                self.run_job(raising(error))
        self.assertEqual(self.run_job(lambda held: held.attempt), 7)

    def test_only_the_named_job_runs_in_whichever_queue_it_is(self):
        add("first")
        add("job", payload=7, queue="mail", delay=3600)
        self.assertEqual(self.run_job(lambda held: add("last") + held.payload, payload=7), 8)
        self.assertEqual([job.attempts for job in status("first", "last").jobs], [0, 0])
        self.assertEqual(result("job"), 8)

    def test_different_payload_is_refused(self):
        add("job", payload=7)
        with self.assertRaises(JobConflict):
            self.run_job(self.fail, payload=8)

    def test_finished_job_is_not_run_again(self):
        self.run_job(lambda held: "first")
        self.assertEqual(self.run_job(self.fail), "first")
        with self.assertRaises(GiveUp):
            self.run_job(raising(GiveUp("no such order")), name="other")
        with self.assertRaisesRegex(JobFailed, "no such order"):
            self.run_job(self.fail, name="other")

    def test_running_job_is_not_taken_over(self):
        def handler(held):
            with self.assertRaises(JobUnfinished):
                self.run_job(self.fail)
            return "undisturbed"

        self.assertEqual(self.run_job(handler), "undisturbed")


class ArgumentsTest(HoldTestCase):
    def test_invalid_arguments_are_rejected_before_the_handler_runs(self):
        async def coroutine_function():
            pass

        common = [
            (TypeError, {"handler": "send_invoice"}),
            (ValueError, {"name": ""}),
            ((TypeError, ValueError), {"payload": object()}),
            (ValueError, {"output": "report.txt"}),
        ]
        cases = [(run_job, *case) for case in common]
        if os.name == "posix":
            cases += [(explore, *case) for case in common]
            cases += [
                (explore, TypeError, {"observe": {}}),
                (explore, TypeError, {"check": coroutine_function}),
                (explore, ValueError, {"timeout": 0}),
            ]
        for function, error, arguments in cases:
            with self.subTest(function.__name__, **arguments), self.assertRaises(error):
                function(**{"handler": self.fail, **arguments})

    def test_explore_is_refused_without_posix(self):
        with mock.patch("os.name", "nt"), self.assertRaisesRegex(NotImplementedError, "run_job"):
            explore(self.fail)

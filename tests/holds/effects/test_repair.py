"""What an operator can learn about a step that went wrong, and how to repair it."""

import sqlite3
from contextlib import suppress
from datetime import date
from functools import partial
from unittest import mock

from leasekit import (
    Done,
    EffectResultUnavailable,
    EffectUnknown,
    add,
    forget,
    resolve,
    result,
    retry,
    status,
)
from tests.holds.effects.support import EffectTestCase
from tests.support.slow import slow


class StepTestCase(EffectTestCase):
    def setUp(self):
        super().setUp()
        add("job")

    def step(self):
        (step,) = self.job().details.steps
        return step

    def resolve(self, **decision):
        resolve("job", "mail", attempt=self.step().attempt, **decision)


class CorrectionTest(StepTestCase):
    def read_receipt(self, held):
        return held.effect("mail", self.send_and_time_out)["id"]

    def supply_null(self):
        self.work(self.read_receipt, attempts=1)
        self.resolve(done=None)
        self.work(self.read_receipt, attempts=1)
        self.assert_job("given up", 1)

    @slow
    def test_correction_requeues_the_job_and_permits_no_call(self):
        self.supply_null()
        self.resolve(done={"id": "wrong"})
        self.resolve(done={"id": "m-1"})
        self.assertRaisesRegex(ValueError, "took effect", self.resolve, again=True)
        self.work(self.read_receipt)
        self.assertEqual((result("job"), len(self.calls)), ("m-1", 1))

    def test_forget_erases_the_binding_of_a_resolved_step(self):
        """That row stays, and a binding can have the message of a refusal."""
        self.supply_null()
        self.assertEqual(self.rows("SELECT count(binding) FROM leases_effect"), [(1,)])
        forget("job")
        rows = self.rows("SELECT state, binding FROM leases_effect")
        self.assertEqual(rows, [("forgotten", None)])

    @slow
    def test_repeating_the_first_command_does_not_undo_a_correction(self):
        self.supply_null()
        self.resolve(done={"id": "m-1"})
        self.assertRaises(ValueError, self.resolve, done=None)
        self.assertEqual(self.step().result, {"id": "m-1"})

    @slow
    def test_result_is_final_once_the_job_is_done(self):
        self.supply_null()
        self.resolve(done={"id": "m-1"})
        self.work(self.read_receipt)
        self.resolve(done={"id": "m-1"})
        self.assertRaises(ValueError, self.resolve, done={"id": "m-2"})
        self.assertEqual(self.step().result, {"id": "m-1"})

    @slow
    def test_result_of_a_call_cannot_be_corrected_even_after_a_resolve(self):
        self.work(self.read_receipt, attempts=1)
        self.resolve(again=True)
        self.work(lambda held: held.effect("mail", lambda key: None)["id"], attempts=1)
        self.assertRaises(ValueError, self.resolve, done={"id": "m-1"})
        self.assertEqual((self.step().result, self.step().supplied), (None, False))


class MissingResultTest(StepTestCase):
    def send_object(self, key):
        self.send(key)
        return {"id": "ch_47", "day": date.min, "client_secret": "s3cret", "log": "x" * 9000}

    def test_job_is_given_up_at_once_and_keeps_the_start_of_the_value(self):
        self.work(lambda held: held.effect("mail", self.send_object))
        self.assert_job("given up", 1)
        for text in self.job().reason, self.step().error:
            self.assertIn("ch_47", text)
            self.assertNotIn("s3cret", text)
            self.assertLess(len(text), 2500)

    def test_value_without_a_working_repr_still_settles_the_step(self):
        value = mock.Mock(__repr__=mock.Mock(side_effect=RuntimeError))
        self.work(lambda held: held.effect("mail", lambda key: value))
        self.assertEqual(self.step().state, "done")

    def test_handler_that_can_do_without_the_result_keeps_its_attempts(self):
        def handler(held):
            with suppress(EffectResultUnavailable):
                held.effect("mail", self.send_object, repeat=True)
            return 1 / (held.attempt - 1)

        self.work(handler)
        self.assert_job("done", 2)
        self.assertRaises(Done, retry, "job")
        self.assertRaises(ValueError, self.resolve, again=True)
        self.assertEqual((self.step().state, len(self.calls)), ("done", 1))

    @slow
    def test_retry_calls_again_only_a_repeatable_step_without_a_result(self):
        def handler(send, held):
            held.effect("stored", self.send, repeat=True)
            with suppress(EffectResultUnavailable):
                held.effect("once", self.send_object)
            return held.effect("repeatable", send, repeat=True)

        self.work(partial(handler, self.send_object))
        retry("job")
        self.work(partial(handler, self.send))
        self.assertEqual((result("job"), self.calls[3:]), ("receipt 4", [self.calls[2]]))

    @slow
    def test_again_frees_only_a_repeatable_step_of_a_hold(self):
        with self.failing_hold("hold") as held:
            for step, repeat in ("once", False), ("repeatable", True):
                with self.assertRaises(EffectResultUnavailable):
                    held.effect(step, self.send_object, repeat=repeat)
        self.assertRaises(ValueError, resolve, "hold", "once", attempt=1, again=True)
        resolve("hold", "repeatable", attempt=1, again=True)
        with self.hold("hold") as held:
            self.assertRaises(EffectResultUnavailable, held.effect, "once", self.send)
            self.assertEqual(held.effect("repeatable", self.send, repeat=True), "receipt 3")


class CallErrorTest(StepTestCase):
    def test_later_attempt_reports_how_the_call_failed(self):
        self.work(lambda held: held.effect("mail", self.send_and_time_out))
        self.assert_job("unknown", 2)
        self.assertIn("TimeoutError: no reply", self.job().reason)

    def test_error_that_the_work_swallows_is_kept(self):
        with self.assertRaises(EffectUnknown) as raised, self.hold("hold") as held:
            with suppress(TimeoutError):
                held.effect("mail", self.send_and_time_out)
        self.assertEqual(raised.exception.error, "TimeoutError: no reply")
        self.assertEqual(status().jobs[-1].effects[0].error, "TimeoutError: no reply")

    def test_late_failure_does_not_spoil_a_result(self):
        def send(key):
            self.resolve(done="receipt")
            raise TimeoutError("no reply")

        self.work(lambda held: held.effect("mail", send))
        self.assertEqual(result("job"), "receipt")

    def test_database_error_does_not_replace_the_error_of_the_call(self):
        outage = sqlite3.OperationalError("database is locked")
        with mock.patch("leasekit.records.steps.store.set_call_error", side_effect=outage):
            self.leave_intent(name="hold")
        self.assertEqual(self.job("hold").state, "unknown")

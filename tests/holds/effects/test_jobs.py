"""A job with an open intent becomes unknown, and stays so until the step is settled."""

from contextlib import suppress
from functools import partial
from unittest import mock

from leasekit import (
    Closed,
    GiveUp,
    JobUnfinished,
    NotPerformed,
    add,
    cancel,
    forget,
    resolve,
    result,
    retry,
    status,
)
from leasekit.records.jobs import transitions
from leasekit.records.jobs.store import JobStore
from tests.holds.effects.support import EffectTestCase
from tests.support.slow import slow


class JobTestCase(EffectTestCase):
    def setUp(self):
        super().setUp()
        add("job")

    def mail(self, held):
        return held.effect("mail", self.send)

    def mail_and_time_out(self, held):
        return held.effect("mail", self.send_and_time_out)

    def ignore_time_out(self, held):
        with suppress(Exception):
            self.mail_and_time_out(held)
        return "all is well"

    def make_unknown(self):
        self.assertEqual(self.work(self.mail_and_time_out, attempts=1), ["job"])
        self.assert_job("unknown", 1)


class UnknownStateTest(JobTestCase):
    def test_job_runs_once_more_and_then_uses_no_attempts(self):
        self.assertEqual(self.work(self.mail_and_time_out), ["job"])
        self.assertEqual(self.work(self.fail), [])
        self.assert_job("unknown", 2)
        self.assertEqual(self.job().effects, (("mail", *self.calls, 1),))
        self.assertEqual(status("job", "job").jobs[0].effects, self.job().effects)

    def test_check_confirms_in_the_next_attempt(self):
        def handler(held):
            if held.attempt == 1:
                self.ignore_time_out(held)
                return self.mail(held)  # a refusal in the same attempt does not end the job
            return held.effect("mail", self.send, check=lambda key: "found")

        self.assertEqual(self.work(handler), [])
        self.assertEqual((result("job"), len(self.calls)), ("found", 1))

    @slow
    def test_check_that_fails_gets_the_remaining_attempts(self):
        def check(key):
            raise ConnectionError

        self.work(lambda held: held.effect("mail", self.send_and_time_out, check=check), attempts=4)
        self.assert_job("unknown", 4)

    def test_successful_effect_grants_no_attempt(self):
        self.work(lambda held: self.mail(held) / 0, attempts=1)
        self.assertEqual((self.job().state, self.job().attempts), ("given up", 1))
        self.assertEqual(self.session().read(("SELECT epoch FROM lease", {})).results, [[(1,)]])

    def test_timeout_without_a_message_still_gives_a_reason(self):
        def time_out(key):
            raise TimeoutError  # as asyncio.wait_for does

        self.work(lambda held: held.effect("mail", time_out), attempts=1)
        self.assertEqual((self.job().state, self.job().reason), ("unknown", "TimeoutError"))

    def test_worker_that_died_on_the_last_attempt(self):
        self.leave_intent()
        self.claim_and_die()
        self.assertEqual(self.work(self.fail, attempts=1), ["job"])
        self.assert_job("unknown", 1)

    def test_claim_returns_the_job_as_it_is_stored(self):
        self.leave_intent()
        store = JobStore(self.session())
        claim = partial(transitions.claim, worker="A", max_attempts=1, ttl_ms=10**6)
        self.assertEqual(store.update("job", claim).job, store.find("job"))

    def test_job_that_cannot_start(self):
        self.leave_intent()
        self.execute("UPDATE leases_queue SET payload = 'not JSON'")
        self.assertEqual(self.work(self.fail), ["job"])
        self.assert_job("unknown", 0)

    def test_handler_that_ignores_the_error_does_not_complete_the_job(self):
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.assertEqual(self.work(self.ignore_time_out), ["job"])
        self.assert_job("unknown", 2)
        failure, _refusal, final = logs.output
        self.assertIn("failed (attempt 1 of 5)", failure)
        self.assertIn("is now unknown", final)
        with self.assertRaisesRegex(JobUnfinished, "unknown"):
            result("job")
        self.assertEqual(
            self.session().read(("SELECT result FROM leases_queue", {}))[1], [[(None,)]]
        )

    def test_handler_that_ignores_the_error_publishes_nothing(self):
        def handler(held):
            held.output.write_text(self.ignore_time_out(held))

        self.work(handler, output=self.folder / "{name}.txt", attempts=1)
        self.assert_job("unknown", 1)
        self.assertFalse((self.folder / "job.txt").exists())

    def test_other_jobs_of_the_batch_complete(self):
        names = [str(number) for number in range(9)]
        add(*names)

        def handler(held):
            return self.ignore_time_out(held) if held.name < "5" else self.mail(held)

        self.assertCountEqual(self.work(handler, concurrency=10, attempts=1), names[:5])
        self.assertEqual((status().counts["done"], len(self.calls)), (5, 10))

    @slow
    def test_open_repeat_intents_are_exempt(self):
        add("ignored")

        def handler(held):
            with suppress(*[TimeoutError] if held.name == "ignored" else []):
                held.effect("llm", self.send_and_time_out, repeat=True)

        self.work(handler, attempts=2)
        self.assert_job("given up", 2)
        self.assert_job("done", 1, "ignored")
        self.assertEqual(forget("job", "ignored"), 2)

    def test_retry_forget_add_and_hold_do_not_clear_it(self):
        self.make_unknown()
        for function in retry, forget:
            with self.assertRaisesRegex(ValueError, "outcome of an effect is unknown"):
                function("job")
        self.assertEqual((retry(all=True), add("job"), forget(before=0)), ([], 0, 0))
        with self.assertRaisesRegex(Closed, "resolve"), self.hold():
            pass
        self.assert_job("unknown", 1)

    @slow
    def test_cancel_does_not_clear_the_intent(self):
        self.make_unknown()
        cancel("job")
        self.assertRaises(ValueError, forget, "job")
        self.assertEqual(len(self.job().effects), 1)
        retry("job")
        self.work(self.mail)
        self.assertEqual((self.job().state, len(self.calls)), ("unknown", 1))

    def test_retry_requeues_an_unknown_job_whose_intent_was_lost(self):
        self.make_unknown()
        self.execute("DELETE FROM leases_effect")
        retry("job")
        self.assert_job("waiting", 0)


class EarlierIntentTest(JobTestCase):
    """Later attempts take another path, and do not reach the step whose intent is open."""

    def work_after_time_out(self, second, **options):
        """Time out, run `second`, and confirm every step in any further attempt."""

        def handler(held):
            held.allow_skipping()
            if held.epoch <= 2:
                return second(held) if held.epoch == 2 else self.mail_and_time_out(held)
            return [self.confirm(held, step) for step in ("mail", "other")]

        self.work(handler, **options)

    def confirm(self, held, step):
        return held.effect(step, self.send, check=lambda key: "found")

    def test_returning_makes_the_job_unknown(self):
        self.work_after_time_out(lambda held: None)
        self.assert_job("unknown", 2)

    def test_returning_with_an_output_makes_the_job_unknown(self):
        self.work_after_time_out(lambda held: held.output.touch(), output=self.folder / "{name}")
        self.assert_job("unknown", 2)

    def test_another_unrepeatable_call_makes_the_job_unknown(self):
        self.work_after_time_out(lambda held: held.effect("other", self.send) / 0)
        self.assert_job("unknown", 2)

    def test_crash_after_another_unrepeatable_call_makes_the_job_unknown(self):
        self.work_after_time_out(
            lambda held: [held.effect("other", self.send), self.work_as_rival(self.fail)]
        )
        self.assert_job("unknown", 2)

    def test_early_failure_leaves_the_chance_to_check(self):
        def fail_early(held):
            held.effect("model", self.send, repeat=True)
            held.effect("other", self.refuse)

        self.work_after_time_out(fail_early)
        self.assert_job("done", 3)

    def test_returning_with_only_a_new_intent_leaves_the_chance_to_check(self):
        def replace_intent(held):
            with suppress(TimeoutError):
                held.effect("other", self.send_and_time_out)
            self.confirm(held, "mail")

        self.work_after_time_out(replace_intent)
        self.assert_job("done", 3)


class ResolveTest(JobTestCase):
    def test_done_supplies_the_result(self):
        self.make_unknown()
        for value in {"a": 1, "b": 2}, {"b": 2, "a": 1}:
            resolve("job", "mail", attempt=1, done=value)
        self.assertEqual(self.work(self.mail, attempts=1), [])
        self.assertEqual((result("job"), len(self.calls)), ({"a": 1, "b": 2}, 1))

    @slow
    def test_again_permits_one_call_however_often_it_is_typed(self):
        self.make_unknown()
        for _ in range(2):
            resolve("job", "mail", attempt=1, again=True)
        self.make_unknown()
        with self.assertRaisesRegex(ValueError, "at attempt 2, not 1"):
            resolve("job", "mail", attempt=1, again=True)
        self.work(self.fail)
        self.assertEqual(self.calls, self.calls[:1] * 2)

    @slow
    def test_command_does_not_apply_to_the_next_job_of_the_same_name(self):
        self.make_unknown()
        resolve("job", "mail", attempt=1, again=True)
        self.work(self.mail)
        forget("job")
        stored = self.session().read(("SELECT result FROM leases_effect", {})).results
        self.assertEqual(stored, [[(None,)]])
        self.assertRaises(ValueError, resolve, "job", "mail", attempt=2, done=1)
        add("job")
        self.make_unknown()
        for decision in {"again": True}, {"done": 1}:
            self.assertRaises(ValueError, resolve, "job", "mail", attempt=1, **decision)
        self.assertEqual(self.job().effects, (("mail", self.calls[2], 3),))
        self.assertNotEqual(self.calls[2], self.calls[0])

    def test_running_job_can_still_be_requeued(self):
        def handler(held):
            resolve("job", "mail", attempt=1, done=1)
            raise KeyboardInterrupt

        self.leave_intent()
        self.assertRaises(KeyboardInterrupt, self.work, handler)
        self.assert_job("waiting", 0)

    def test_repeating_it_does_not_requeue_a_job_that_failed_later(self):
        self.make_unknown()
        resolve("job", "mail", attempt=1, done=None)
        self.work(lambda held: 1 / 0, attempts=1)
        resolve("job", "mail", attempt=1, done=None)
        self.assert_job("given up", 1)

    def test_recorded_result_stands(self):
        self.work(self.mail)
        for decision in {"again": True}, {"done": "other"}:
            self.assertRaises(ValueError, resolve, "job", "mail", attempt=1, **decision)

    def test_job_waits_for_all_its_steps(self):
        self.leave_intent("other")
        self.work(lambda held: held.allow_skipping() or self.mail_and_time_out(held), attempts=1)
        resolve("job", "mail", attempt=1, done=1)
        self.assert_job("unknown", 1)
        resolve("job", "other", attempt=1, again=True)
        self.assert_job("waiting", 0)

    def test_cancelled_job_stays_cancelled(self):
        self.make_unknown()
        cancel("job")
        resolve("job", "mail", attempt=1, done=1)
        self.assert_job("cancelled", 1)
        self.assertEqual(forget("job"), 1)

    def test_job_whose_worker_died_gets_an_attempt_even_if_no_worker_has_noticed(self):
        self.leave_intent()
        self.claim_and_die()
        resolve("job", "mail", attempt=1, done="found")
        self.work(self.mail, attempts=1)
        self.assertEqual(result("job"), "found")

    def test_invalid_arguments_change_nothing(self):
        self.make_unknown()
        cases = (
            (TypeError, "mail", {"attempt": 1}),
            (TypeError, "mail", {"attempt": 1, "done": None, "again": True}),
            (TypeError, "mail", {"attempt": 1, "again": "no"}),
            (TypeError, "mail", {"attempt": 1, "done": object()}),
            (TypeError, "mail", {"attempt": True, "again": True}),
            (ValueError, "mail", {"attempt": 2, "again": True}),
            (ValueError, "typo", {"attempt": 1, "again": True}),
        )
        for error, step, options in cases:
            self.assertRaises(error, resolve, "job", step, **options)
        self.assert_job("unknown", 1)


class LateReplyTest(JobTestCase):
    def stall_during_call(self, meanwhile, ending, attempts=1):
        """Run a worker whose first call stalls, and which then fails. Return what it received."""
        received = []

        def stalled_call(key):
            meanwhile()
            return ending(key)

        def handler(held):
            if received:
                return self.mail(held)
            try:
                received.append(held.effect("mail", stalled_call))
            except NotPerformed as error:
                received.append(error)
            raise InterruptedError

        self.work(handler, attempts=attempts)
        return received[0]

    def become_unknown(self, attempts=1):
        self.assertEqual(self.work_as_rival(self.mail, attempts=attempts), ["job"])
        self.assertEqual(self.job().state, "unknown")

    def test_receipt_requeues_the_job_with_an_attempt(self):
        self.stall_during_call(self.become_unknown, self.send)
        self.assertEqual((result("job"), len(self.calls)), ("receipt 1", 1))

    def test_receipt_of_a_superseded_worker_is_recorded(self):
        self.stall_during_call(lambda: self.become_unknown(2), self.send, attempts=2)
        self.assertEqual((result("job"), len(self.calls)), ("receipt 1", 1))

    def test_receipt_does_not_requeue_a_cancelled_job(self):
        self.stall_during_call(lambda: cancel("job"), self.send)
        self.assertEqual((self.job().state, self.job().effects), ("cancelled", ()))

    def test_receipt_for_a_cleared_intent_does_not_undo_giving_up(self):
        def stall(key):
            self.work_as_rival(lambda held: held.effect("mail", self.send))
            resolve("job", "mail", attempt=1, again=True)
            self.work_as_rival(mock.Mock(side_effect=GiveUp("stolen card")))

        add("job")
        self.work(lambda held: held.effect("mail", stall))
        self.assert_job("given up", 1)

    def test_first_result_stands(self):
        def confirm():
            resolve("job", "mail", attempt=1, done="first")

        self.assertEqual(self.stall_during_call(confirm, self.send), "first")
        self.assertEqual(result("job"), "first")

    def test_receipt_does_not_reach_a_later_job_of_the_same_name(self):
        def start_next_generation():
            cancel("job")
            resolve("job", "mail", attempt=1, done="first")
            forget("job")
            add("job")
            self.work_as_rival(self.mail_and_time_out, attempts=1)

        self.assertEqual(self.stall_during_call(start_next_generation, self.send), "receipt 2")
        self.assert_job("unknown", 1)

    def test_receipt_for_a_forgotten_job_is_only_returned(self):
        def resolve_and_forget():
            cancel("job")
            resolve("job", "mail", attempt=1, done="first")
            forget("job")

        self.assertEqual(self.stall_during_call(resolve_and_forget, self.send), "receipt 1")
        add("job")
        self.work(self.mail)
        self.assertEqual(result("job"), "receipt 2")

    def test_receipt_for_a_deleted_repeat_intent_is_only_returned(self):
        def forget_and_send(key):
            cancel("job")
            forget("job")
            return self.send(key)

        with self.failing_hold() as held:
            self.assertEqual(held.effect("llm", forget_and_send, repeat=True), "receipt 1")

    def test_not_performed_does_not_requeue_a_cancelled_job(self):
        self.stall_during_call(lambda: cancel("job"), self.refuse)
        self.assertEqual((self.job().state, self.job().effects), ("cancelled", ()))

    def test_not_performed_grants_no_attempt(self):
        self.stall_during_call(self.become_unknown, self.refuse)
        self.assertEqual((self.job().state, self.job().effects, self.calls), ("given up", (), []))

    def test_not_performed_does_not_clear_a_later_intent(self):
        def call_again():
            resolve("job", "mail", attempt=1, again=True)
            self.work_as_rival(self.mail_and_time_out, attempts=1)

        self.stall_during_call(call_again, self.refuse)
        self.assertEqual(self.job().effects, (("mail", *self.calls, 2),))

    def test_receipt_just_before_the_last_attempt_fails_does_not_give_the_job_up(self):
        self.leave_intent()

        def handler(held):
            try:
                return self.mail(held)
            except Exception:
                held.effect("mail", self.send, check=lambda key: "late")
                raise

        with self.assertLogs("leasekit", "WARNING") as logs:
            self.assertEqual(self.work(handler, attempts=1), [])
        self.assertEqual(result("job"), "late")
        _refusal, failure = logs.output
        self.assertRegex(failure, r"attempt 1 of 1\).*retrying in 1 s")

    def test_stalled_worker_that_ignores_the_error_leaves_the_job_unknown(self):
        def handler(held):
            self.ignore_time_out(held)
            self.become_unknown()

        self.work(handler, attempts=5)
        self.assert_job("unknown", 1)
        self.assertEqual(self.job().reason, "its worker died")

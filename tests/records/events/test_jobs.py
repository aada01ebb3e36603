"""The events of jobs and operators. `tests.integration.postgres.test_history` repeats them."""

from contextlib import suppress
from unittest import mock

from leasekit import (
    Done,
    LeasesError,
    add,
    cancel,
    forget,
    history,
    hold,
    resolve,
    retry,
    status,
)
from leasekit.backends.base import worker_id
from leasekit.queue.worker.loop import Worker
from leasekit.records.jobs.store import JobStore
from tests.records.events.support import HistoryTestCase, fail
from tests.support.holds import TIMEOUT_SECONDS, run_empty_block, write_output
from tests.support.queues import succeed
from tests.support.slow import slow


class JobHistoryTest(HistoryTestCase):
    def test_failure_is_kept_after_a_successful_retry(self):
        add("job")
        self.work(lambda held: held.attempt == 2 or fail(held))
        self.assertEqual(
            self.attempts(), [(1, "started"), (1, "failed"), (2, "started"), (2, "succeeded")]
        )
        events = history()
        self.assertEqual(
            [event.detail for event in events[1:3]], ["ValueError: bad row", "attempt 2"]
        )
        self.assertEqual({event.worker for event in events}, {worker_id()})

    def test_last_failure_gives_the_job_up(self):
        add("job")
        self.work(fail, attempts=1)
        self.assertEqual(self.kinds(), ["started", "failed", "given_up"])
        self.assertEqual(self.last_detail(), "ValueError: bad row")

    @mock.patch("leasekit.queue.worker.loop.STOP_SECONDS", TIMEOUT_SECONDS)  # the rival can be slow
    def test_timeout_is_recorded_even_after_the_takeover_that_it_allows(self):
        def overrun(held):
            self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
            if held.name == "taken":
                self.work_as_rival(succeed)

        for name in "job", "taken":
            add(name)
            self.work(overrun, limit=0.01, attempts=1)
        self.assertEqual(self.kinds("job"), ["started", "timed_out", "given_up"])
        self.assertEqual(self.kinds("taken"), ["started", "taken_over", "succeeded", "timed_out"])

    @slow
    def test_stale_attempt_is_rejected_however_it_ends(self):
        def interrupt(held):
            raise KeyboardInterrupt

        for end in succeed, fail, interrupt:

            def stall(held, end=end):
                self.work_as_rival(succeed)
                end(held)

            add(end.__name__)
            with suppress(KeyboardInterrupt):
                self.work(stall)
            self.assertEqual(
                self.attempts(end.__name__),
                [(1, "started"), (2, "taken_over"), (2, "succeeded"), (1, "rejected")],
            )

    def test_output_is_named_if_it_was_published(self):
        complete_and_claim = JobStore.complete_and_claim

        def cancel_first(store, successes, request):
            if successes and successes[0].claimed.name == "late":
                cancel("late")
            return complete_and_claim(store, successes, request)

        def write(held):
            write_output(held, "new")
            if held.name == "early":
                cancel("early")

        add("job", "early", "late")
        with mock.patch.object(JobStore, "complete_and_claim", cancel_first):
            self.work(write, output=self.folder / "{name}.md")
        self.assertIn("published job.md", self.last_detail("job"))
        self.assertEqual(self.last_detail("early"), "cancelled; output discarded")
        self.assertIn("late.md was published", self.last_detail("late"))
        self.assertEqual(self.kinds("late"), ["started", "cancelled", "rejected"])

    def test_dead_worker_leaves_no_ending(self):
        for attempts, expected in (5, ["taken_over", "succeeded"]), (1, ["given_up"]):
            add(f"job {attempts}")
            self.claim_and_die()
            self.work(succeed, attempts=attempts)
            self.assertEqual(self.kinds(f"job {attempts}"), ["started", *expected])
        self.assertIn("from dead", history("job 5")[1].detail)

    def test_takeover_of_an_attempt_whose_lease_was_ended(self):
        add("job")
        self.claim_and_die()
        self.execute("UPDATE lease SET deadline = 0")
        self.work(succeed)
        self.assertEqual(self.kinds(), ["started", "taken_over", "succeeded"])

    def test_stalled_attempt_of_a_job_that_was_given_up(self):
        for end, kind in (succeed, "succeeded"), (fail, "failed"):

            def stall(held, end=end):
                self.work_as_rival(self.fail, attempts=1)
                end(held)

            add(kind)
            self.work(stall, attempts=1)
            self.assertEqual(self.kinds(kind), ["started", "given_up", kind])

    def test_attempts_that_do_not_count(self):
        def interrupt(held):
            raise KeyboardInterrupt

        add("job")
        self.assertRaises(KeyboardInterrupt, self.work, interrupt)
        self.assertEqual(self.kinds(), ["started", "requeued"])

    def test_claims_that_the_worker_never_started_are_requeued(self):
        add("job")
        with self.after_recording("started", after_commit=KeyboardInterrupt()):
            self.assertRaises(KeyboardInterrupt, self.work, self.fail)
        self.assertEqual(self.attempts(), [(1, "started"), (1, "requeued")])

    def test_job_that_cannot_start(self):
        add("../job")
        self.work(self.fail, output=self.folder / "{name}")
        self.assertEqual(self.kinds(), ["started", "failed", "given_up"])

    @slow
    def test_lost_reply_does_not_repeat_an_event(self):
        for kind, handler, expected in (
            ("started", succeed, ["started", "succeeded"]),
            ("succeeded", succeed, ["started", "succeeded"]),
            ("failed", fail, ["started", "failed", "given_up"]),
            ("rejected", lambda held: cancel(held.name), ["started", "cancelled", "rejected"]),
        ):
            add(kind)
            with self.losing_reply(kind):
                self.work(handler, attempts=1)
            self.assertEqual(self.kinds(kind), expected)

    def test_state_and_event_are_atomic(self):
        for kind, handler in ("started", succeed), ("failed", fail), ("cancelled", None):
            add(kind, queue=kind)
            with self.after_recording(kind, before_commit=LeasesError("no commit")):
                # The stopping worker would try once more.
                with self.assertRaises(LeasesError), mock.patch.object(Worker, "_flush"):
                    self.work(handler, queue=kind, attempts=1) if handler else cancel(kind)
            self.assertNotIn(kind, self.kinds(kind))
        states = {job.name: job.state for job in status().jobs}
        self.assertEqual(
            states, {"started": "waiting", "failed": "running", "cancelled": "waiting"}
        )

    def test_job_needs_no_transaction_of_its_own_for_its_events(self):
        add(*map(str, range(20)))
        session_type = type(self.session())
        with mock.patch.object(
            session_type, "transaction", autospec=True, side_effect=session_type.transaction
        ) as transaction:
            self.work(succeed)
        self.assertEqual((transaction.call_count, len(history())), (21, 40))

    def test_history_has_no_payloads_results_or_passwords(self):
        def handler(held):
            held.effect("mail", lambda key: "SECRET receipt")
            if held.attempt == 1:
                raise OSError(
                    "postgresql://app:SECRET@db/jobs, host=db password='a SECRET' port=1, "
                    "PGPASSWORD=SECRET psql, https://x/?password=SECRET&y=1"
                )
            return "SECRET result"

        add("job", payload="SECRET payload")
        self.work(handler)
        self.assertNotIn("SECRET", repr(history()))
        for rest in "@db/jobs", "port=1", "psql", "&y=1":
            self.assertIn(rest, history()[3].detail)

    @slow
    def test_any_error_message_can_be_recorded(self):
        for message in "x" * 10**6, "nul \0", "surrogate \udc80", "%s {name} '; --", "a://u:p@h":
            with suppress(OSError), hold("a"):
                raise OSError(message)
            self.assertEqual(self.kinds()[-1], "failed")
            self.assertLess(len(self.last_detail()), 1100)
        self.assertIn("u:***@h", self.last_detail())
        with suppress(OSError), hold("a"):
            raise OSError("password=SECRET")
        self.assertEqual(self.last_detail(), "OSError: password=***")


class OperatorHistoryTest(HistoryTestCase):
    @slow
    def test_actions_that_change_nothing_are_not_recorded(self):
        add("job")
        retry("job")
        cancel("job")
        cancel("job")
        retry("job")
        self.assertRaises(ValueError, forget, "job")
        self.work(succeed)
        self.assertRaises(Done, cancel, "job")
        self.assertRaises(Done, retry, "job")
        forget("job")
        self.assertEqual(
            self.kinds(), ["cancelled", "retried", "started", "succeeded", "forgotten"]
        )

    def test_actions_on_a_job_that_a_hold_has_completed_are_not_recorded(self):
        for action in cancel, retry:
            add(action.__name__)
            run_empty_block(hold(action.__name__, once=True))
            self.assertRaises(Done, action, action.__name__)
        self.assertEqual(self.kinds(), ["started", "succeeded"] * 2)

    def test_cancelling_the_hold_of_a_cancelled_job_is_recorded(self):
        add("job")
        cancel("job")
        with suppress(LeasesError), hold("job"):
            cancel("job")
        self.assertEqual(self.kinds(), ["cancelled", "started", "cancelled", "rejected"])

    def test_forgetting_by_age_records_each_name(self):
        add("a", "b")
        self.work(succeed)
        add("unfinished")
        forget(before=0)
        forgotten = [event.name for event in history() if event.event == "forgotten"]
        self.assertCountEqual(forgotten, "ab")

    def test_unknown_job_and_its_resolution(self):
        def handler(held):
            with suppress(TimeoutError):
                held.effect("mail", self.send_and_time_out)

        add("job")
        self.work(handler)
        for _ in range(2):
            resolve("job", "mail", attempt=1, done="SECRET")
        first, second = ["started", "effect_started", "failed"], ["started", "effect_unknown"]
        self.assertEqual(self.kinds(), [*first, *second, "failed", "unknown", "resolved"])
        self.assertEqual(self.last_detail(), "step 'mail', attempt 1: it took effect")

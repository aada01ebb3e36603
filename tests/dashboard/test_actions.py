"""An action applies once, and only to the state that its page showed."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from unittest import mock

from leasekit import Cancelled, add, cancel, forget, history, hold, resolve, result, retry, status
from leasekit.queue import api
from tests.dashboard.support import DashboardTestCase
from tests.support.queues import succeed
from tests.support.slow import slow


def pay(held):
    return held.effect("payment", lambda key: "called again")


class ActionTest(DashboardTestCase):
    def assert_outdated(self, page, button, **fields):
        def read_all():
            return self.jobs("*"), self.rows("SELECT * FROM leases_effect"), history()

        before = read_all()
        response = self.client.press(page, button, **fields)
        self.assertEqual(response.status, 409)
        self.assertIn("Nothing was changed", response.text)
        self.assertEqual(read_all(), before)

    def test_retry_applies_once(self):
        self.give_up("a")
        page = self.client.job("a")
        self.assertIn("The job was requeued", self.client.press(page, "Retry job").text)
        self.assertEqual(self.jobs(), [("a", "open", 0)])
        self.assert_outdated(page, "Retry job")

    def test_wake_applies_once(self):
        add("a", delay=3600)
        page = self.client.job("a")
        self.assertNotIn("Wake job", self.client.press(page, "Wake job").forms)
        self.assertIsNone(status("a").jobs[0].seconds)
        self.assert_outdated(page, "Wake job")

    def test_cancel_applies_once(self):
        add("a")
        page = self.client.job("a")
        self.assertEqual(list(self.client.press(page, "Cancel job").forms), ["Retry job"])
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])
        self.assert_outdated(page, "Cancel job")

    def test_job_that_has_returned_to_the_same_state_is_left_alone(self):
        self.give_up("a")
        page = self.client.job("a")
        retry("a")
        self.give_up("a")
        self.assert_outdated(page, "Retry job")

    def test_job_that_was_cancelled_again_is_left_alone(self):
        add("a")
        cancel("a")
        page = self.client.job("a")
        retry("a")
        self.clock.sleep(1)
        cancel("a")
        self.assert_outdated(page, "Retry job")

    def test_hold_that_has_ended_since_is_left_alone(self):
        with hold("a"):
            page = self.client.job("a")
        self.assertEqual(self.client.press(page, "Cancel hold").status, 409)

    def test_job_that_was_added_again_is_left_alone(self):
        add("a")
        page = self.client.job("a")
        cancel("a")
        forget("a")
        add("b", "a")
        self.assert_outdated(page, "Cancel job")

    def test_job_that_has_started_since_is_not_cancelled(self):
        add("a")
        page, statuses = self.client.job("a"), []
        self.work(lambda held: statuses.append(self.client.press(page, "Cancel job").status))
        self.assertEqual((statuses, self.jobs()), ([409], [("a", "done", 1)]))

    def test_running_job_is_cancelled_despite_its_renewals_steps_and_progress(self):
        add("a")

        def handler(held):
            page = self.client.job("a")
            self.execute("UPDATE lease SET deadline = deadline + 1")
            held.progress(1, 2)
            pay(held)
            self.client.press(page, "Cancel job")

        self.work(handler)
        self.assertEqual(self.jobs("state"), [("cancelled",)])

    def test_hold_is_cancelled_only_in_the_epoch_that_was_shown(self):
        with hold("a"):
            page = self.client.job("a")
        with self.assertRaises(Cancelled), hold("a"):
            self.assertEqual(self.client.press(page, "Cancel hold").status, 409)
            self.assertEqual(self.client.press(self.client.job("a"), "Cancel hold").status, 200)

    def test_hold_that_starts_between_the_transactions_of_cancel_is_left_alone(self):
        revoke, first, second = api._revoke_lease, hold("a"), hold("a")

        def hand_over_and_revoke(store, name):
            first.__exit__(None, None, None)
            self.enterContext(second)
            revoke(store, name)

        first.__enter__()
        page = self.client.job("a")
        with mock.patch.object(api, "_revoke_lease", hand_over_and_revoke):
            self.assertEqual(self.client.press(page, "Cancel hold").status, 409)

    def test_answer_done_supplies_the_result(self):
        (key,) = self.make_unknown("a")
        page = self.client.job("a")
        self.assertRegex(page.text, f"{key}.*not called again.*can happen twice.*then requeued")
        self.client.press(page, "Resolve", answer="done", result='{"id": "ch_é"}')
        self.assert_outdated(page, "Resolve", answer="done", result='"another"')
        self.work(pay)
        self.assertEqual(result("a"), {"id": "ch_é"})

    def test_answer_again_allows_another_call(self):
        self.make_unknown("a")
        self.client.press(self.client.job("a"), "Resolve", answer="again")
        self.work(pay)
        self.assertEqual(result("a"), "called again")

    def test_answer_accept_lets_a_job_leave_its_path(self):
        add("a")

        def fail_after_payment(held):
            pay(held)
            raise OSError

        def refund(held):
            return held.effect("refund", lambda key: "refunded")

        self.work(fail_after_payment, attempts=1)
        retry("a")
        with mock.patch("leasekit.holds.effects.replay_rule.DEFAULT_WAIT_SECONDS", 0):
            self.work(refund)
        page = self.client.job("a")
        self.assertIn("skipped step 'payment'", page.text)
        self.assertEqual(
            {key: len(forms) for key, forms in page.forms.items()},
            dict.fromkeys(("Retry job", "Cancel job", "Resolve"), 1),
        )
        self.client.press(page, "Resolve", answer="accept")
        self.work(refund)
        self.assertEqual(result("a"), "refunded")

    def test_other_operators_answer_stands_although_the_job_has_not_changed(self):
        self.make_unknown("a")
        cancel("a")
        page = self.client.job("a")
        self.assertIn("stays cancelled", page.text)
        resolve("a", "payment", attempt=1, again=True)
        self.assert_outdated(page, "Resolve", answer="done")

    def test_supplied_result_can_be_corrected_without_being_shown(self):
        self.make_unknown("a")
        resolve("a", "payment", attempt=1, done="mistyped")
        page = self.client.job("a")
        self.assertNotIn("mistyped", page.source)
        self.client.press(page, "Resolve", answer="done", result='"right"')
        self.work(pay)
        self.assertEqual(result("a"), "right")

    def test_unknown_hold_is_resolved(self):
        with suppress(ZeroDivisionError), hold("a", once=True) as held:
            held.effect("payment", lambda key: 1 / 0)
        page = self.client.job("a")
        self.assertIn("run the work again yourself", page.text)
        self.client.press(page, "Resolve", answer="done", result="7")
        with hold("a", once=True) as held:
            self.assertEqual(pay(held), 7)

    def test_invalid_or_ambiguous_answer_changes_nothing(self):
        self.make_unknown("a")
        page = self.client.job("a")
        for message, fields in (
            ("choose one", {}),
            ("choose one", {"answer": "accept"}),
            ("not JSON", {"answer": "done", "result": "ch_1"}),
            ("records none", {"answer": "again", "result": "1"}),
        ):
            response = self.client.press(page, "Resolve", **fields)
            self.assertEqual((response.status, self.jobs("state")), (400, [("unknown",)]))
            self.assertRegex(response.text, f"Nothing was changed: .*{message}")
            self.assertIn(f">{fields.get('result', '')}</textarea>", response.source)
        self.assertIn('value="again" required checked', response.source)

    def test_group_retries_only_the_listed_jobs_that_are_unchanged(self):
        self.give_up("a", "b", "c")
        page = self.client.get("/attention")
        cancel("b")
        self.give_up("later")
        response = self.client.press(page, "Retry these 3 jobs")
        self.assertIn("2 of 3 jobs were requeued. The others had changed", response.text)
        self.assertEqual(list(response.forms), ["Retry this job"])  # not the cached summary
        states = ["open", "cancelled", "open", "given up"]
        self.assertEqual([state for (state,) in self.jobs("state")], states)

    def test_another_process_shows_no_summary_from_before_the_action(self):
        self.give_up("a")
        other = self.open()
        other.cookies = self.client.cookies
        self.client.press(other.get("/attention"), "Retry this job")
        self.assertIn("Nothing needs attention", other.get("/attention").text)

    def test_done_job_offers_nothing(self):
        add("a")
        self.work(succeed)
        self.assertEqual(self.client.job("a").forms, {})

    @slow
    def test_one_of_many_concurrent_answers_applies(self):
        for name in "abcde":
            self.make_unknown(name)
            cancel(name)
        for name in "abcde":
            page = self.client.job(name)

            def answer(number, page=page):
                return self.client.press(page, "Resolve", answer="done", result=number).status

            with ThreadPoolExecutor(4) as pool:
                statuses = list(pool.map(answer, range(4)))
            self.assertCountEqual(statuses, [200, 409, 409, 409])
            self.assertEqual(status(name).jobs[0].details.steps[0].result, statuses.index(200))

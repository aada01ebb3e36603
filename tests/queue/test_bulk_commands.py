"""A command that lists jobs and then changes them checks each one again in its transaction."""

from contextlib import contextmanager
from functools import partial
from unittest import mock

from leasekit import GiveUp, add, cancel, forget, retry
from leasekit.cli.commands import retry as retry_command
from leasekit.records.jobs import transitions
from leasekit.records.jobs.store import JobStore
from tests.support.queues import QueueTestCase


@contextmanager
def after_first_call(owner, function, action):
    original, actions = getattr(owner, function), [action]

    def call(*arguments, **options):
        result = original(*arguments, **options)
        if actions:
            actions.pop()()
        return result

    with mock.patch.object(owner, function, call):
        yield


class BulkCommandTest(QueueTestCase):
    def give_up(self, reason):
        self.work(mock.Mock(side_effect=GiveUp(reason)))

    def test_retry_skips_the_jobs_that_are_no_longer_given_up(self):
        def change():
            cancel("cancelled")
            forget("forgotten")
            retry("done")
            self.work(lambda held: None)

        add("cancelled", "forgotten", "done", "failed")
        self.give_up("broken")
        with after_first_call(JobStore, "list_remaining", change):
            self.assertEqual(retry(all=True), ["failed"])
        self.assertEqual(self.jobs("state"), [("cancelled",), ("done",), ("open",)])

    def test_retry_for_one_reason_skips_the_jobs_that_no_longer_have_it(self):
        def change():
            cancel("y")
            retry("z")
            self.give_up("stolen card")

        add("x", "y", "z")
        self.give_up("broken")
        with after_first_call(retry_command, "read_report", change):
            self.assertEqual(retry_command.retry(["-q", "--same-reason", "x"]), 0)
        self.assertEqual(self.jobs("state"), [("open",), ("cancelled",), ("given up",)])

    def test_forget_by_age_keeps_a_new_job_of_the_same_name(self):
        def change():
            forget("reused")
            add("reused")
            self.work(lambda held: "new result")

        add("old", "reused")
        self.work(lambda held: None)
        self.clock.sleep(7200)
        with after_first_call(JobStore, "list_remaining", change):
            self.assertEqual(forget(before=3600), 1)
        self.assertEqual(self.jobs("name, result"), [("reused", '"new result"')])

    def test_cancel_does_not_take_a_new_job_for_a_hold(self):
        def start_job():
            add("a")
            claim = partial(transitions.claim, worker="A", max_attempts=1, ttl_ms=600_000)
            JobStore(self.session()).update("a", claim)

        add()
        with after_first_call(JobStore, "update", start_job):
            self.assertRaisesRegex(ValueError, "not in the queue", cancel, "a")
        self.assertEqual(self.rows("SELECT owner FROM lease"), [("A",)])

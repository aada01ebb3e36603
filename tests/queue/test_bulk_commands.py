"""A command for many jobs changes them in order, and checks each one again in its transaction."""

import sqlite3
from contextlib import contextmanager
from functools import partial
from unittest import mock

from leasekit import Done, GiveUp, add, cancel, forget, history, retry, status
from leasekit.cli.commands import retry as retry_command
from leasekit.records.jobs import pages, transitions
from leasekit.records.jobs.store import JobStore
from leasekit.tasks import Tasks
from tests.support.queues import QueueTestCase
from tests.support.sqlite_only import sqlite_only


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

    def test_many_names_are_processed_in_order_up_to_the_first_error(self):
        self.enterContext(mock.patch.object(pages, "PAGE_SIZE", 4))
        names = list("zyxwvutsr")
        early, late = names[:6], names[6:]
        add(*names)
        self.give_up("broken")
        for wrong, error in ("missing", ValueError), (None, TypeError):
            self.assertRaises(error, retry, *early, wrong, *late)
            self.assertEqual([job.name for job in status().jobs if job.state == "given up"], late)
        self.work(lambda held: None)
        self.assertRaises(Done, retry, early[0], *late)
        add("waiting")
        self.assertRaisesRegex(ValueError, "'waiting'", forget, *early, "waiting", *late)
        self.assertEqual({job.name for job in status(*names).jobs}, set(late))
        self.assertRaisesRegex(ValueError, late[0], forget, late[0], *late)
        self.assertEqual(forget(*late[1:]), len(late) - 1)

    def test_many_names_share_a_transaction_and_each_gets_one_event(self):
        task = Tasks().task(name="task")(lambda: None)
        self.addCleanup(task._database.find().close)
        names = ["a", "b", task.add(), task.add()]
        add("a", "b")
        for function, event in (retry, "retried"), (forget, "forgotten"):
            for name in names:
                cancel(name)
            with mock.patch.multiple(JobStore, update=None, forget=None):
                function(*names)
            self.assertEqual([history(name)[-1].event for name in names], [event] * 4)
        self.assertEqual(self.jobs(), [])

    def test_name_that_is_given_twice_is_retried_once(self):
        add("a", "b")
        self.give_up("broken")
        self.assertEqual(retry("a", "b", "a"), ["a", "b", "a"])
        self.assertEqual([each.event for each in history("a")].count("retried"), 1)

    def test_jobs_of_tasks_are_forgotten_in_order_up_to_the_first_error(self):
        task = Tasks().task(name="task")(lambda: None)
        self.addCleanup(task._database.find().close)
        first, waiting, last = task.add(), task.add(), task.add()
        cancel(first)
        cancel(last)
        self.assertRaisesRegex(ValueError, "unfinished", forget, first, waiting, last)
        self.assertEqual(self.jobs("name"), [(waiting,), (last,)])

    @sqlite_only
    def test_names_before_one_that_the_database_refuses_are_forgotten(self):
        add("a", "b", "c")
        self.give_up("broken")
        self.execute(
            "CREATE TRIGGER refuse BEFORE DELETE ON leases_queue WHEN old.name = 'b' "
            "BEGIN SELECT raise(ABORT, 'refused'); END"
        )
        self.assertRaisesRegex(sqlite3.IntegrityError, "refused", forget, "a", "b", "c")
        self.assertEqual(self.jobs("name"), [("b",), ("c",)])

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

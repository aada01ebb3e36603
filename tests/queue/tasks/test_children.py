"""A job adds each child once, and no derived name gets an epoch twice."""

import asyncio
import contextvars
import sqlite3
from contextlib import closing, suppress
from datetime import datetime
from unittest import mock

from leasekit import (
    GiveUp,
    LeaseLost,
    OutcomeUnknown,
    Retry,
    add,
    cancel,
    forget,
    history,
    hold,
    retry,
    status,
)
from leasekit.queue.tasks import children
from leasekit.tasks import Tasks
from leasekit.testing import check_replay
from tests.queue.tasks.support import TaskTestCase
from tests.support.sqlite_only import sqlite_only


class ChildTest(TaskTestCase):
    def define_parent(self, *attempts, **options):
        """Define a task that makes the next of these calls in each attempt, and add its job."""

        def run(held):
            remaining.pop(0)(held)
            if remaining:
                raise Retry(after=0)

        remaining = list(attempts)
        return self.define("parent", action=run, **options).add()

    def test_retry_adds_only_the_children_that_are_new(self):
        def add_all(*keys):
            return lambda held: names.append([child.add(key) for key in keys])

        names, child = [], self.define("child")
        parent = self.define_parent(
            add_all(1, 2, 2, {"a": 1, "b": 2}), add_all({"b": 2, "a": 1}, 3, 2)
        )
        self.assertEqual(self.tasks.work(), [])
        self.assertCountEqual(self.keys("child"), [1, 2, 2, {"a": 1, "b": 2}, 3])
        self.assertEqual(names[1][::2], [names[0][3], names[0][1]])
        self.assertEqual(self.jobs("parent")[1:], [(parent,)] * 5)
        skipped = [event.detail for event in history(parent) if event.event == "add_skipped"]
        self.assertEqual(skipped, [f"{name!r} was already added" for name in names[1][::2]])
        self.assertEqual(status(parent).jobs[0].details.steps, ())

    def test_name_has_the_time_of_its_parent_and_differs_between_parents(self):
        child = self.define("child")
        add("first", "second")
        self.clock.sleep(3600)
        self.work(lambda held: child.add())
        forget("first")
        add("first")
        self.work(lambda held: child.add())
        rows = self.jobs("name, added_at")
        self.assertEqual(len(rows), 5)
        time = datetime.fromisoformat(rows[2][0].removeprefix("child/@").partition("-")[0])
        self.assertEqual(round(time.timestamp() * 1000), rows[0][1])

    def test_hold_with_once_and_a_coroutine_are_parents_too(self):
        child = self.define("child")
        for _ in range(2):
            with suppress(InterruptedError), hold("once", once=True):
                asyncio.run(child.add_async())
                raise InterruptedError
        self.assertEqual(self.jobs("parent"), [("once",)])

    def test_call_that_is_repeated_after_an_error_means_the_same_job(self):
        def add_and_lose_the_reply(*arguments, original=children.add_child):
            original(*arguments)
            raise OutcomeUnknown

        child = self.define("child")
        with hold("once", once=True):
            with mock.patch.object(children, "add_child", add_and_lose_the_reply):
                self.assertRaises(OutcomeUnknown, child.add)
            child.add()
        self.assertEqual(len(self.jobs()), 1)

    def test_other_calls_keep_their_names(self):
        def add_others(held):
            child.using(name="named").add("named")
            held.effect("add", lambda key: child.add("in a step"))
            unique.add("unique")

        def skip(held):
            held.allow_skipping()
            child.add("any")

        child, unique = self.define("child"), self.define("unique", unique=True)
        self.define_parent(add_others, add_others)
        self.define("skipper", action=skip).add()
        with hold("recurring"):
            child.add("in a hold")
        with hold("once", once=True):
            context = contextvars.copy_context()
        context.run(child.add, "after its work")
        self.assertEqual(self.tasks.work(), [])
        self.assertCountEqual(
            self.keys("child"), ["named", "in a step", "any", "in a hold", "after its work"]
        )
        self.assertEqual(self.jobs("task").count(("unique",)), 2)
        self.assertEqual(set(self.jobs("parent")), {(None,)})

    @sqlite_only
    def test_job_in_the_callers_transaction_has_a_fresh_name(self):
        child = self.define("child")
        add()
        with hold("once", once=True), closing(sqlite3.connect(self.db)) as connection, connection:
            child.using(connection=connection).add()
        self.assertEqual(self.jobs("task, parent"), [("child", None)])

    @sqlite_only
    def test_check_replay_accepts_a_parent(self):
        child = self.define("child")
        check_replay(self.define("parent", action=lambda held: child.add()))
        self.assertEqual(self.calls, ["parent"] * 2)

    def test_child_in_another_database_is_refused(self):
        child = self.define("child", Tasks(db=self.folder / "other.db"))
        name = self.define_parent(lambda held: child.add())
        with self.assertLogs("leasekit"):
            self.assertEqual(self.tasks.work(), [name])
        self.assertIn("using(name=...)", status(name).jobs[0].reason)
        self.assertFalse((self.folder / "other.db").exists())

    def test_stale_attempt_does_not_add_a_removed_child_again(self):
        def stall(held):
            if held.epoch == 1:
                self.expire_leases()
                self.tasks.work()
                forget(before=0)
                self.assertRaises(LeaseLost, child.add)
                self.calls.append(held.lost.is_set())
            else:
                child.add()

        child = self.define("child")
        self.define("parent", action=stall).add()
        self.tasks.work()
        self.assertEqual((self.calls, self.jobs()), (["parent", "parent", "child", True], []))

    def test_cancelled_attempt_adds_nothing(self):
        def add_after_cancel(held):
            child.add("before")
            cancel(held.name)
            self.assertRaises(LeaseLost, child.add, "after")

        child = self.define("child")
        self.define_parent(add_after_cancel)
        self.tasks.work()
        self.assertEqual(self.keys("child"), ["before"])

    def give_up_after_adding(self, name=None):
        def add_and_give_up(held):
            child.add()
            if held.epoch == 1:
                raise GiveUp

        child = self.define("child", action=lambda held: epochs.append(held.epoch), keep=0)
        epochs, parent = [], self.define("parent", action=add_and_give_up).using(name=name).add()
        for _ in range(2):
            self.tasks.work()
            self.clock.sleep(60)
        return parent, epochs

    def test_keep_removes_a_child_once_its_parent_is_done(self):
        parent, epochs = self.give_up_after_adding()
        self.assertEqual(self.states(), ["given up", "done"])
        retry(parent)
        for _ in range(2):
            self.tasks.work()
        self.assertEqual((epochs, self.jobs("name")), ([1], [(parent,)]))
        self.assertEqual(self.rows("SELECT resource FROM lease"), [(parent,)])

    def test_keep_removes_a_child_once_its_parent_is_forgotten(self):
        forget(self.give_up_after_adding("named")[0])  # which keeps its lease
        self.tasks.work()
        self.assertEqual(self.jobs(), [])

    def test_keep_waits_for_a_hold_to_be_done(self):
        child = self.define("child", keep=0)
        with suppress(InterruptedError), hold("once", once=True):
            child.add()
            raise InterruptedError
        for _ in range(2):
            self.tasks.work()
        with hold("once", once=True):
            child.add()
        self.tasks.work()
        self.assertEqual((self.calls, self.jobs()), (["child"], []))

    def test_forget_keeps_the_epoch_of_a_child_that_its_parent_can_add_again(self):
        parent, epochs = self.give_up_after_adding()
        forget(self.jobs("name")[1][0])
        retry(parent)
        self.tasks.work()
        self.assertEqual(epochs, [1, 2])

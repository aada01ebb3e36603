"""`list_jobs`, and what a `Job` shows."""

import asyncio
import itertools
import pickle
import smtplib
import sqlite3
from contextlib import suppress
from unittest import mock

from leasekit import (
    GiveUp,
    add,
    cancel,
    coroutines,
    forget,
    hold,
    list_jobs,
    list_schedules,
    list_workers,
    retry,
    status,
)
from leasekit.records.jobs import report_sql
from tests.queue.tasks.support import TaskTestCase, fail
from tests.support.queues import succeed
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

HOUR = 3600
ADD_PILE = """
WITH RECURSIVE pile (n) AS (SELECT {first} UNION ALL SELECT n + 1 FROM pile WHERE n < {last})
INSERT INTO leases_queue (name, state, due, lane, task)
SELECT 'pile/' || n, CASE WHEN n / 2 * 2 = n THEN 'done' ELSE 'open' END, 0, 'tasks', 'pile'
FROM pile
"""


class PageTest(TaskTestCase):
    def list_pages(self, **filters):
        names, before = [], None
        while page := list_jobs(limit=2, before=before, **filters):
            names += (job.name for job in page)
            before = page[-1].number
        return names

    @slow
    def test_pages_have_the_jobs_of_status_that_match_newest_first(self):
        self.define("good").add()
        self.define("bad", action=fail, attempts=1).add()
        self.tasks.work()
        self.define("good ", queue="mail").add()
        add("a_1", "a%2", "ab", "a~", "é1", "b")
        add("a/mail", "held", "completed", queue="mail")
        cancel("b")
        cancel("a%2")
        with hold("completed", once=True):
            pass
        self.enterContext(hold("held", ttl=HOUR))
        jobs = sorted(status(done=True).jobs, key=lambda job: -job.number)
        choices = (
            (None, "good"),
            (None, "mail"),
            (None, "done", "waiting", "running", "cancelled", "given up"),
            (None, "a", "a_", "a~", "é"),
        )
        window = report_sql.IS_AMONG_RECENT.replace(str(report_sql.RECENT_NUMBERS), "3")
        self.enterContext(mock.patch.object(report_sql, "IS_AMONG_RECENT", window))
        for task, queue, state, prefix in itertools.product(*choices):
            expected = [
                job.name
                for job in jobs
                if task in (None, job.task) and queue in (None, job.queue)
                if state in (None, job.state) and job.name.startswith(prefix or "")
            ]
            filters = {"task": task, "queue": queue, "state": state, "prefix": prefix}
            self.assertEqual(self.list_pages(**filters), expected, filters)

    def test_next_page_follows_a_job_that_was_removed(self):
        add("a", "b", "c")
        self.work(succeed)
        last = list_jobs(limit=2)[-1]
        forget(last.name)
        page = asyncio.run(coroutines.list_jobs(before=last.number, state="done"))
        self.assertEqual([job.name for job in page], ["a"])

    @slow
    @sqlite_only
    def test_page_takes_the_same_steps_among_more_jobs(self):
        def connect(*arguments, connect=sqlite3.connect, **options):
            connection = connect(*arguments, **options)
            connection.set_progress_handler(lambda: next(self.steps) < 0, 10)
            return connection

        def count_steps(**filters):
            self.steps = itertools.count()
            with mock.patch("sqlite3.connect", connect):
                self.assertTrue(list_jobs(**filters))
            return next(self.steps)

        add("rare", queue="rare")
        cancel("rare")
        common = {}, {"task": "pile"}, {"queue": "default"}, {"prefix": "pile/"}, {"before": 900}
        states = ({"state": state} for state in ("done", "waiting", "cancelled"))
        all_filters = *common, *states, {"queue": "rare"}, {"prefix": "ra"}
        counts = []
        for first, last in (1, 6000), (6001, 30_000):
            self.execute(ADD_PILE.format(first=first, last=last))
            counts.append([count_steps(**filters) for filters in all_filters])
        for filters, few, many in zip(all_filters, *counts, strict=True):
            self.assertLess(many, 1.1 * few, filters)

    def test_invalid_arguments(self):
        add("job")
        for options in {"state": "failed"}, {"limit": 0}, {"limit": 1001}, {"prefix": ""}:
            self.assertRaises(ValueError, list_jobs, **options)
        for options in {"before": "job"}, {"task": self.define("task")}, {"limit": None}:
            self.assertRaises(TypeError, list_jobs, **options)

    def test_lists_create_nothing(self):
        functions = list_jobs, list_workers, list_schedules
        for function in functions:
            self.assertRaises(FileNotFoundError, function, db=self.folder / "missing.db")
        with hold("name"):
            self.assertEqual([function() for function in functions], [[], [], []])


class JobTest(TaskTestCase):
    def job(self, name):
        """Return the job from `list_jobs`, after comparing it with that from `status`."""
        (named,), (listed,) = status(name).jobs, list_jobs(prefix=name)
        for attribute in {*vars(named), *vars(listed)} - {"details", "due_seconds", "lock_holder"}:
            self.assertEqual(getattr(named, attribute), getattr(listed, attribute), attribute)
        self.assertEqual(bool(named.lock_holder), bool(listed.lock_holder))
        self.assertEqual(vars(pickle.loads(pickle.dumps(listed))), vars(listed))
        return listed

    def hours(self, name):
        """Return when a job started and finished, in hours since it was added."""
        job = self.job(name)
        times = job.started_at, job.finished_at
        return [time and round((time - job.added_at).total_seconds() / HOUR) for time in times]

    def test_task_arguments_lock_and_parent(self):
        child = self.define("child", lock="user/{key}")
        parent = self.define("parent", action=lambda held: names.append(child.add(7))).add()
        add("plain", payload=[1])
        names = [parent, "plain"]
        self.tasks.work()
        self.assertEqual(
            [(job.task, job.arguments, job.lock, job.parent) for job in map(self.job, names)],
            [
                ("parent", {}, None, None),
                (None, [1], None, None),
                ("child", {"key": 7}, "user/7", parent),
            ],
        )
        self.assertEqual({job.arguments for job in status(done=True).jobs}, {None})

    def test_waiting_job_shows_who_has_its_lock(self):
        task = self.define("task", lock="shared")
        first, second = task.add(), task.add()
        self.claim("task")
        holder = self.job(second).lock_holder
        self.assertEqual((holder.name, holder.owner), (first, "other:1"))
        self.assertIsNone(self.job(first).lock_holder)
        self.expire_leases()
        self.assertIsNone(self.job(second).lock_holder)
        self.assertEqual(self.claim("task"), [first])
        cancel(first)
        self.assertEqual(self.job(second).lock_holder.state, "cancelled")

    def test_times(self):
        def take_an_hour(held):
            self.calls.append(self.hours("job"))
            self.clock.sleep(HOUR)
            if len(self.calls) == 1:
                raise GiveUp

        add("job")
        self.assertEqual(self.hours("job"), [None, None])
        self.clock.sleep(HOUR)
        self.work(take_an_hour, ttl=10 * HOUR)
        self.assertEqual(self.hours("job"), [1, 2])
        retry("job")
        self.assertEqual(self.hours("job"), [1, None])
        self.work(take_an_hour, ttl=10 * HOUR)
        self.assertEqual((self.calls, self.hours("job")), ([[1, None], [2, None]], [2, 3]))

    def test_times_of_jobs_that_no_worker_has_run(self):
        add("cancelled", "completed")
        cancel("cancelled")
        with hold("completed", once=True):
            pass
        self.work(succeed)
        self.assertEqual(self.hours("cancelled"), [None, 0])
        self.assertEqual(self.hours("completed"), [None, None])

    def test_absorbed_job_shares_the_times_and_the_error(self):
        task = self.define("task", action=fail, unique=True, attempts=1)
        _, absorbed = task.add(), task.add()
        self.tasks.work()
        self.assertEqual(self.hours(absorbed), [0, 0])
        self.assertEqual(self.job(absorbed).error_type, "RuntimeError")

    def test_error_type_belongs_to_the_reason(self):
        def handler(held):
            if held.name == "slow":
                held.lost.wait(30)
            raise errors[held.name]

        errors = {"a": KeyError(), "b": smtplib.SMTPException(), "c": GiveUp(), "slow": OSError()}
        add(*"abc")
        self.work(handler, attempts=1)
        add("slow")
        self.work(handler, attempts=1, limit=0.01)
        self.assertEqual(
            [self.job(name).error_type for name in errors],
            ["KeyError", "smtplib.SMTPException", "leasekit.errors.GiveUp", "TimeoutError"],
        )
        retry("a")
        self.assertIsNone(self.job("a").error_type)

    def test_error_type_lasts_through_the_next_attempt(self):
        def handler(held):
            self.calls.append(self.job("job").error_type)
            if held.attempt == 1:
                raise KeyError

        add("job")
        self.work(handler)
        self.assertEqual((self.calls, self.job("job").error_type), ([None, "KeyError"], None))

    def test_unknown_job_has_its_effects(self):
        def handler(held):
            with suppress(TimeoutError):
                held.effect("mail", mock.Mock(side_effect=TimeoutError))

        add("job")
        self.work(handler, attempts=1)
        self.assertEqual([effect.step for effect in self.job("job").effects], ["mail"])

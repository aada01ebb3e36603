"""When workers add the runs of a schedule."""

import re
from contextlib import suppress
from datetime import datetime
from unittest import mock

from leasekit import GiveUp, cancel, hold, retry
from leasekit.backends.base import clock
from leasekit.queue.tasks import scheduler
from leasekit.records.generated_names import name_at
from leasekit.records.tasks import schedules
from leasekit.tasks import Tasks
from leasekit.testing import reset
from tests.queue.tasks.support import TaskTestCase, fail

HOUR = 3600


class ScheduleTest(TaskTestCase):
    def setUp(self):
        super().setUp()
        self.clock.sleep(24 * HOUR - clock() / 1000 % (24 * HOUR) + 60)
        self.midnight = clock() // 1000 // HOUR * HOUR

    def runs(self):
        return [name for (name,) in self.jobs("name") if "-scheduled" in name]

    def hours(self):
        """Return the time of each run, in hours since the test's first midnight."""
        texts = [re.fullmatch("task/@(.*)-scheduled.*", name)[1] for name in self.runs()]
        times = map(datetime.fromisoformat, texts)
        return [(time.timestamp() - self.midnight) / HOUR for time in times]

    def work_after(self, hours, tasks=None, **options):
        self.clock.sleep(hours * HOUR)
        (tasks or self.tasks).work(**options)

    def test_schedule_starts_from_now_and_missed_times_yield_one_run(self):
        self.define("task", cron="0 * * * *")
        for hours in 0, 0.5, 0.5, 0, 5:
            self.work_after(hours)
        self.assertEqual((self.hours(), self.calls), ([1, 6], ["task"] * 2))

    def test_interval_counts_from_the_unix_epoch(self):
        self.define("task", every=7 * HOUR)
        self.work_after(0)
        self.work_after(7)
        (hours,) = self.hours()
        self.assertEqual((self.midnight + hours * HOUR) % (7 * HOUR), 0)

    def test_last_time_never_decreases(self):
        self.define("task", every=HOUR)
        for hours in 0, 3, -2:
            self.work_after(hours)
        ((last_time,),) = self.rows("SELECT last_time FROM leases_schedule")
        self.assertEqual(last_time / 1000, self.midnight + 3 * HOUR)
        for _ in range(3):
            self.work_after(1)
        self.assertEqual(self.hours(), [3, 4])

    def test_worker_with_forever_adds_each_run_when_it_is_due(self):
        def stop_at_third(held):
            lateness.append(clock() / 1000 % 2)
            if len(self.calls) == 3:
                raise KeyboardInterrupt

        lateness = []
        self.define("task", action=stop_at_third, every=2)
        self.assertRaises(KeyboardInterrupt, self.tasks.work, forever=True)
        first, *later = self.hours()
        self.assertEqual([round((hours - first) * HOUR) for hours in later], [2, 4])
        self.assertLess(max(lateness), 1)

    def work_in_steps(self, tasks, hours, **options):
        """Run a worker whose every wait lasts a quarter of an hour, for that long at most."""

        def sleep(_, sleep=self.clock.sleep):
            sleep(HOUR / 4)
            if clock() / 1000 > end:
                raise KeyboardInterrupt

        end = clock() / 1000 + hours * HOUR
        with mock.patch.object(self.clock, "sleep", sleep), suppress(KeyboardInterrupt):
            tasks.work(**options)

    def test_worker_without_forever_adds_runs_while_it_waits_for_an_earlier_job(self):
        remind = self.define("remind")
        self.define("task", action=lambda held: remind.using(delay=2 * HOUR).add(), every=HOUR)
        remind.using(delay=2.6 * HOUR).add()
        self.work_in_steps(self.tasks, 9)
        self.assertEqual((self.hours(), set(self.states())), ([1, 2], {"done"}))

    def test_times_at_which_the_task_was_served_without_its_schedule_are_not_made_up(self):
        paused = Tasks()
        self.define("task", every=HOUR)
        self.define("task", paused)
        self.work_after(0)
        self.work_after(1.5, paused)
        self.work_after(0.25)
        self.work_in_steps(paused, 2.3, forever=True)
        self.work_after(0)
        self.assertEqual(self.hours(), [])
        self.work_after(1)
        self.assertEqual(self.hours(), [5])

    def test_worker_of_another_queue_does_not_pause_a_schedule(self):
        others = Tasks()
        self.define("task", every=HOUR)
        self.define("task", others)
        self.define("mail", others, queue="mail")
        self.work_after(0)
        self.work_after(1.5, others, queues=["mail"])
        self.work_after(0)
        self.assertEqual(self.hours(), [1])

    def test_running_worker_loses_no_time_to_one_without_the_schedule(self):
        def add_after_the_other(session, schedules, original=scheduler.add_due_runs):
            with mock.patch.object(scheduler, "add_due_runs", original):
                paused.work()
            return original(session, schedules)

        paused = Tasks()
        self.define("task", every=HOUR)
        self.define("task", paused)
        with mock.patch.object(scheduler, "add_due_runs", add_after_the_other):
            self.work_in_steps(self.tasks, 2.6, forever=True)
        self.assertEqual(self.hours(), [1, 2])

    def test_schedule_restarts_after_a_long_step_back_and_uses_no_name_twice(self):
        self.define("task", action=lambda held: names.append(held.name), every=HOUR, keep=0)
        names = []
        for hours in 0, 5, 0, -4, 1, 3, 1:
            self.work_after(hours)
        self.assertEqual([int(name[15:17]) for name in names], [5, 2, 5, 6])
        self.assertEqual(len(set(names)), 4)
        self.assertEqual(names[-1], name_at("task", (self.midnight + 6 * HOUR) * 1000))

    def test_dead_workers_run_skips_no_time(self):
        for attempts, has_expired in (1, True), (2, True), (1, False):
            with self.subTest(attempts=attempts, has_expired=has_expired):
                self.tasks = Tasks()
                reset(self.tasks._database.find())
                self.define("task", every=HOUR, attempts=attempts)
                self.define("other", queue="other")
                for hours in 0, 1:
                    self.work_after(hours, queues=["other"])
                self.clock.sleep(0.95 * HOUR)
                self.claim("task")
                self.clock.sleep((2 if has_expired else 0.05) * HOUR)
                self.work_in_steps(self.tasks, 0.7)
                self.assertEqual(self.states(), ["done" if attempts == 2 else "given up", "done"])

    def test_retried_runs_do_not_overlap_and_do_not_hold_up_other_jobs(self):
        task = self.define("task", action=fail, every=HOUR, attempts=1)
        for hours in 0, 1, 1:
            self.work_after(hours)
        first, _ = retry(all=True)
        manual = task.add()
        self.assertEqual(self.claim("task", slots=9), [first, manual])

    def test_time_is_skipped_while_the_previous_run_waits(self):
        self.define("task", every=HOUR, queue="unserved")
        self.define("other")
        for hours in 0, 1, 1:
            self.work_after(hours, queues=["default"])
        self.assertEqual(self.hours(), [1])
        cancel(self.jobs("name")[0][0])
        for hours in 0, 1:  # a skipped time is not made up for
            self.work_after(hours, queues=["default"])
        self.assertEqual(self.hours(), [1, 3])

    def test_each_queue_has_its_own_schedule(self):
        others = Tasks()
        self.define("task", every=HOUR, queue="billing")
        self.define("task", others, every=HOUR, queue="shop")
        for hours in 0, 1, 1:
            self.work_after(hours)
            self.work_after(0, others)
        self.assertEqual(self.hours(), [1, 1, 2, 2])
        self.assertEqual(self.jobs("queue, state"), [("billing", "done"), ("shop", "done")] * 2)

    def test_each_queue_starts_from_a_migrated_row_but_not_a_week_later(self):
        def work_in(queue, hours):
            self.define("task", tasks := Tasks(), every=HOUR, queue=queue)
            self.work_after(hours, tasks)

        work_in("default", 0)
        self.execute("UPDATE leases_schedule SET queue = ''")
        for queue, hours in ("billing", 200), ("shop", 0), ("moved", 200):
            work_in(queue, hours)
        self.assertEqual(self.jobs("queue"), [("billing",), ("shop",)])

    def test_time_is_skipped_if_it_passed_during_the_previous_run(self):
        def overrun(held):
            self.clock.sleep(1.2 * HOUR)
            if len(self.calls) == 2:
                raise GiveUp

        self.define("task", action=overrun, every=HOUR)
        for hours in 0, 1, 0, 0.8, 0, 0.8:
            self.work_after(hours, ttl=2 * HOUR)
        self.assertEqual(self.hours(), [1, 3, 5])

    def test_changed_schedule_starts_from_now_and_shares_the_last_time(self):
        changed = Tasks()
        self.define("task", cron="0 3,6 * * *")
        self.define("task", changed, cron="0 4,6,8 * * *")
        old = self.tasks
        for hours, tasks in (0, old), (3, old), (2, changed), (1, old), (0, changed), (2, changed):
            self.work_after(hours, tasks)
        self.assertEqual(self.hours(), [3, 6, 8])

    def test_worker_that_has_read_an_earlier_row_adds_nothing(self):
        def add_after_a_rival(session, *arguments, original=schedules._add):
            with mock.patch.object(schedules, "_add", original):
                self.tasks.work()
                reset_jobs()
            return original(session, *arguments)

        def reset_jobs():
            self.execute("DELETE FROM leases_queue")  # so that the name does not prevent it

        self.define("task", every=HOUR)
        self.work_after(0)
        with mock.patch.object(schedules, "_add", add_after_a_rival):
            self.work_after(1)
        self.assertEqual((self.calls, self.jobs()), (["task"], []))

    def test_run_whose_name_a_program_has_used_keeps_its_records(self):
        self.define("task", every=HOUR, keep=0)
        self.work_after(0)
        with hold(name_at("task", (self.midnight + HOUR) * 1000)):
            pass
        for hours in 1, 0.5:
            self.work_after(hours)
        self.assertEqual(self.jobs("state, origin"), [("done", None)])

    def test_reset_makes_the_schedule_new(self):
        self.define("task", every=HOUR)
        self.work_after(0)
        reset(self.tasks._database.find())
        self.work_after(1)
        self.assertEqual(self.calls, [])

"""When workers add the runs of a schedule."""

import re
from datetime import datetime
from unittest import mock

from leasekit import GiveUp, cancel, hold
from leasekit.backends.base import clock
from leasekit.records.generated_names import name_at
from leasekit.records.tasks import schedules
from leasekit.tasks import Tasks
from leasekit.testing import reset
from tests.queue.tasks.support import TaskTestCase

HOUR = 3600


class ScheduleTest(TaskTestCase):
    def setUp(self):
        super().setUp()
        self.clock.sleep(24 * HOUR - clock() / 1000 % (24 * HOUR) + 60)
        self.midnight = clock() // 1000 // HOUR * HOUR

    def hours(self):
        """Return the time of each run, in hours since the test's first midnight."""
        texts = [re.fullmatch("task/@(.*)-scheduled", name)[1] for (name,) in self.jobs("name")]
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

    def test_worker_without_forever_adds_only_at_its_start(self):
        self.define("task", every=HOUR)
        self.define("slow", action=lambda held: self.clock.sleep(2 * HOUR)).add()
        self.work_after(0, ttl=3 * HOUR)
        self.assertEqual(self.calls, ["slow"])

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

    def test_run_that_waits_in_the_tasks_earlier_queue_does_not_stop_the_schedule(self):
        moved = Tasks()
        self.define("task", every=HOUR, queue="old")
        self.define("other")
        self.define("task", moved, every=HOUR, queue="new")
        for hours in 0, 1:
            self.work_after(hours, queues=["default"])
        for hours in 1, 1:
            self.work_after(hours, moved)
        self.assertEqual((self.hours(), self.calls), ([1, 3], ["task"] * 2))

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
        for hours in 0, 3, 2, 1, 2:
            self.work_after(hours)
            if clock() / 1000 > self.midnight + 5 * HOUR:
                self.work_after(0, changed)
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

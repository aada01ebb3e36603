"""What reports show of schedules, and the causes that the health check finds for a delay."""

import asyncio
import math
import os
import shlex
from datetime import timedelta

from leasekit import (
    add,
    cancel,
    check_health,
    coroutines,
    history,
    list_schedules,
    retry,
)
from leasekit.backends.base import clock
from leasekit.records.tasks.schedules import OtherVersions, Schedule, add_due_runs
from leasekit.tasks import Tasks
from tests.queue.tasks.support import TaskTestCase
from tests.support.commands import CommandTest
from tests.support.heartbeats import store_worker
from tests.support.slow import slow

HOUR = 3600


class DelayTestCase(TaskTestCase):
    run_in_process = CommandTest.run_in_process

    def setUp(self):
        super().setUp()
        self.clock.sleep(24 * HOUR - clock() / 1000 % (24 * HOUR) + 60)

    def leases(self, *argv):
        self.environment = dict(os.environ)
        return self.run_in_process(*argv)

    def assert_cause(self, kind, cause, pattern):
        """Assert that the check has one failure, in Python and in the command."""
        (problem,) = check_health(max_age=100)
        self.assertEqual((problem.kind, problem.cause), (kind, cause))
        self.assertRegex(problem.message, pattern)
        exit_status, _, stderr = self.leases("status", "--check", "--max-age", "100")
        self.assertEqual((exit_status, len(stderr.splitlines())), (1, 1))
        self.assertRegex(stderr, pattern)
        self.assertEqual(check_health(), [])
        return problem


class JobDelayTest(DelayTestCase):
    @slow
    def test_workers_that_cannot_take_the_job(self):
        store_worker("dead:1", tasks=["task"])
        name = self.define("task").add()
        self.assertEqual(check_health(max_age=100), [])
        self.clock.sleep(200)
        store_worker("elsewhere:1", ["mail"], ["task"])
        problem = self.assert_cause("overdue", "no worker", r"'default' \(dead:1 is lost")
        self.assertEqual((problem.names, problem.total), ((name,), 1))
        self.clock.sleep(1)
        store_worker("leaving:1", tasks=["task"], is_draining=True)
        self.assert_cause("overdue", "no worker", "leaving:1 is draining")
        store_worker("plain:1")
        store_worker("old:1", tasks=["other"])
        self.assert_cause("overdue", "unknown task", "knows task 'task'")
        store_worker("paused:1", tasks=["task"])
        self.assert_cause("overdue", "no worker", "takes jobs; paused:1 was last seen")
        self.execute("UPDATE leases_queue SET left_by = 'profile'")
        self.assert_cause("overdue", "unknown task", "takes these arguments")
        self.assertEqual(check_health(max_age=math.inf), [])

    def test_plain_job_among_workers_of_tasks(self):
        add("job")
        self.clock.sleep(200)
        store_worker(tasks=["task"])
        self.assert_cause("overdue", "unknown task", "takes plain jobs")

    def test_unlisted_worker_that_has_a_lease_is_mentioned(self):
        task = self.define("task")
        running, _ = task.add(), task.add()
        self.claim("task")
        self.clock.sleep(200)
        self.assert_cause("overdue", "no worker", f"'{running}', running on .* still has its lease")
        store_worker(tasks=["task"], is_draining=True)
        self.assert_cause("overdue", "no worker", r"is draining, last seen \w+ ago\)$")

    def test_lock_and_its_holder(self):
        task = self.define("task", lock="user/1")
        holder = task.add()
        task.add(), task.add()
        self.claim("task")
        self.clock.sleep(200)
        store_worker(tasks=["task"], slots=4)
        pattern = f"2 due .* lock 'user/1' is held by '{holder}', running on other:1 for 3m"
        self.assert_cause("overdue", "lock", pattern)
        self.assertEqual(self.claim("task", slots=2), [])  # which sets them aside
        self.execute(f"DELETE FROM leases_queue WHERE name = '{holder}'")
        self.assert_cause("overdue", "lock", "2 due .* take turns on a lock")

    def test_backlog_and_runs_that_have_not_ended(self):
        task = self.define("task", lock="free/{key}")
        first, *_ = (task.add(key) for key in range(6))
        self.claim("task")
        self.clock.sleep(200)
        self.claim("task")
        store_worker(tasks=["task"], slots=2)
        problem = self.assert_cause("overdue", "backlog", "4 due .* 2 of 2 slots busy")
        self.assertEqual(len(problem.names), 3)
        self.clock.sleep(200)
        store_worker(tasks=["task"], slots=2)
        self.assert_cause("overdue", "unfinished run", f"every slot .* such as '{first}'")

    def test_each_cause_has_its_own_problem_and_filters_apply(self):
        add("a/1", "a/2", queue="a")
        add("b/1", queue="b")
        self.clock.sleep(200)
        add("a/new", queue="a")
        self.assertEqual([problem.total for problem in check_health(max_age=100)], [2, 1])
        (problem,) = check_health(queue="b", max_age=timedelta(seconds=100))
        self.assertEqual(problem.names, ("b/1",))
        for selection in ["a/2", "a/new"], ["--prefix", "a/2"]:
            stderr = self.leases("status", "--check", "--max-age", "100", *selection)[2]
            self.assertRegex(stderr, r"\A[^\n]* 1 due [^\n]*: 'a/2'; [^\n]*\n\Z")

    def test_queue_needs_a_job_a_worker_or_a_schedule(self):
        self.define("task", queue="scheduled", every=HOUR)
        self.tasks.work()
        add("job", queue="has job")
        store_worker(queues=["served"])
        for queue in "scheduled", "has job", "served":
            self.assertEqual(check_health(queue=queue), [])
            self.assertEqual(self.leases("status", "--check", "--queue", queue, "--prefix=x")[0], 0)
        self.assertEqual([problem.kind for problem in check_health(queue="typo")], ["queue"])
        self.assertEqual(self.leases("status", "--check", "--queue", "typo")[0], 1)


class ScheduleStatusTest(DelayTestCase):
    def look(self, task):
        """Look at a schedule as a worker does whose slots are taken."""
        definition = task._definition
        timetable, new_run = definition.timetable, definition.new_run
        schedule = Schedule("default", "task", timetable, new_run, OtherVersions.DELETE, None)
        add_due_runs(self.session(), [schedule])
        return list_schedules()[0]

    def test_expression_zone_and_next_time(self):
        self.define("daily", cron="@daily", timezone="UTC", queue="nightly")
        self.define("often", every=5400)
        self.define("odd", every=7200.5)
        self.tasks.work()
        daily, odd, often = asyncio.run(coroutines.list_schedules())
        self.assertEqual(daily[:4], ("daily", "nightly", "0 0 * * *", "UTC"))
        self.assertEqual(often[:4], ("often", "default", "every 1h30m", None))
        self.assertEqual(odd.expression, "every 7200500ms")
        self.assertEqual((f"{often.next_at:%H:%M}", often.last_run), ("01:30", None))
        self.clock.sleep(2 * HOUR)
        self.assertAlmostEqual(list_schedules()[2].late_seconds, 1860, delta=30)
        self.tasks.work()
        often = list_schedules()[2]
        self.assertEqual((f"{often.next_at:%H:%M}", often.late_seconds), ("03:00", 0))
        self.assertRegex(often.last_run, "often/@.*T013000Z-scheduled")

    @slow
    def test_schedule_without_a_worker_is_overdue_until_the_printed_command(self):
        self.define("-my task", every=HOUR, queue="nightly")
        self.tasks.work()
        self.clock.sleep(HOUR)
        self.assertEqual(check_health(max_age=100), [])
        self.clock.sleep(HOUR)
        add("job", delay=HOUR)
        self.assertEqual(check_health(queue="default", max_age=100), [])
        for selection in ["job"], ["--prefix", "other/"]:
            self.assertEqual(self.leases("status", "--check", "--max-age", "1", *selection)[0], 0)
        self.assert_cause("schedule", "no worker", "serves queue 'nightly'")
        store_worker(queues=["nightly"], tasks=["renamed"])
        problem = self.assert_cause("schedule", "unknown task", "knows task '-my task'")
        _, *command = shlex.split(problem.message.split("`")[1])
        self.assertEqual(self.leases(*command[:-1])[0], 2)  # in the default queue
        self.assertEqual(self.leases(*command), (0, "", ""))
        self.assertEqual((check_health(max_age=100), list_schedules()), ([], []))
        self.assertEqual(self.leases(*command)[0], 2)
        self.assertEqual([event.event for event in history()], ["forgotten"])
        self.tasks.work(wait=False)
        self.assertEqual((len(list_schedules()), self.calls), (1, ["-my task"]))

    def test_only_a_worker_of_its_queue_that_knows_the_task_retires_it(self):
        self.define("task", every=HOUR)
        self.tasks.work()
        for name, queue, count in ("other", "default", 1), ("task", "x", 1), ("task", "default", 0):
            self.define(name, tasks := Tasks(), queue=queue)
            tasks.work()
            self.assertEqual(len(list_schedules()), count)

    @slow
    def test_skipped_times_show_their_run_and_record_one_event(self):
        task = self.define("task", every=60)
        self.tasks.work()
        self.clock.sleep(60)
        run = self.look(task).last_run
        for _ in range(4):
            self.clock.sleep(60)
            schedule = self.look(task)
        self.assertEqual((schedule.skipped_by, f"{schedule.skipped_at:%M}"), (run, "06"))
        self.assertAlmostEqual(schedule.late_seconds, 180, delta=30)
        self.assertEqual([(each.name, each.event) for each in history()], [(run, "time_skipped")])
        self.assertIn(f"for the unfinished run {run}", self.leases("status")[1])

        self.assertNotIn("forget", check_health(max_age=100)[-1].message)  # a worker has it

        self.claim("task")
        store_worker(tasks=["task"], slots=4)
        problem = self.assert_cause("schedule", "unfinished run", f"'{run}', running on other:1")
        self.assertNotIn("forget", problem.message)
        self.execute("UPDATE lease SET deadline = 0")
        self.execute("UPDATE leases_queue SET attempt_state = 'ended', due = {now} + 600000")
        self.assert_cause("schedule", "unfinished run", f"'{run}', which is due again")
        self.execute("UPDATE leases_queue SET due = {now} - 1000")
        self.assert_cause("schedule", "no worker", "its last run is waiting, because")

        cancel(run)
        self.assertEqual(check_health(max_age=100), [])
        self.clock.sleep(60)
        self.assertEqual(self.look(task).skipped_by, run)
        retry(run)  # which skips no time, because it is no longer the latest
        self.assertEqual(list_schedules()[0].late_seconds, 0)
        self.clock.sleep(60)
        self.assertLess(self.look(task).late_seconds, 30)
        self.assertEqual([event.event for event in history()].count("time_skipped"), 2)

    def test_invalid_combinations_of_forget(self):
        add("job")
        cancel("job")
        for argv in ["job", "--queue", "q"], ["job", "--schedule", "task"], ["--schedule", ""]:
            self.assertEqual(self.leases("forget", *argv)[0], 2)
        self.assertEqual(self.states(), ["cancelled"])

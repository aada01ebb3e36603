"""The lanes to which a worker moves the jobs of the tasks that it does not serve."""

import re
from unittest import mock

from leasekit import cancel
from leasekit.queue.tasks import worker
from leasekit.records.jobs.store import JobStore
from leasekit.records.tasks import unserved
from leasekit.tasks import Tasks
from tests.queue.tasks.support import TaskTestCase
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

ADD_UNSERVED = """
WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {count})
INSERT INTO leases_queue (name, state, due, priority, lane, task)
SELECT '{count}/' || n, 'open', n % 2, n % 3, 'tasks', 'other ' || (n % 50) FROM numbers
"""


class UnservedTest(TaskTestCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(unserved, "MIN_MOVED", 2))

    def pass_by(self, *task_names):
        """Run a worker that serves only these tasks."""
        tasks = Tasks()
        for name in task_names:
            self.define(name, tasks)
        self.work_now(tasks)

    def move_for(self, *task_names):
        """Move what a worker of these tasks would, without running a job."""
        session, selection = self.session(), self.request(*task_names).selection
        for lane in unserved.list_lanes(session, "default"):
            unserved.move_unserved(session, "default", lane, selection, 99)

    def count_digests(self):
        """Return for each job how many kinds of workers its lane excludes."""
        return [len(re.findall("[0-9a-f]{16}", lane)) for (lane,) in self.jobs("lane")]

    def claim_next(self, store, *task_names, **options):
        """Like `claim`, but repeat the search as a worker does."""
        for _ in range(5):
            if names := self.claim(*task_names, store=store, **options):
                break
        return names

    def test_jobs_keep_their_turn_in_any_lane(self):
        def add(key, **options):
            task.using(**options).add(key)
            self.clock.sleep(1)

        task = self.define("task")
        add(3), add(8, priority=-1), add(5, delay=2.5), add(4)
        self.pass_by("one")
        add(1, priority=1), add(6)
        self.pass_by("other")
        add(7), add(2, priority=1)
        self.pass_by("one")
        add(0, priority=2)
        self.assertEqual(self.count_digests(), [2] * 6 + [1, 1, 0])
        self.tasks.work()
        self.assertEqual(self.keys("task"), list(range(9)))

    def test_busy_worker_notices_each_new_lane_at_its_next_claim(self):
        task, store = self.define("task"), JobStore(self.session())
        self.define("low", priority=-1).add()
        for priority, other in enumerate(["one", "other"]):
            names = [task.using(priority=priority).add() for _ in range(2)]
            self.move_for(other, "low")
            self.assertEqual(self.claim_next(store, "task", "low"), names[:1])

    def test_worker_that_another_queue_keeps_busy_notices_a_lane(self):
        def add_and_move(held):
            if len(self.calls) == 1:
                task.add(), task.add()
                self.move_for("other")

        task, busy = self.define("task"), self.define("busy", queue="busy", action=add_and_move)
        for _ in range(6):
            busy.add()
        self.tasks.work()
        self.assertEqual(self.calls[-2:], ["busy"] * 2)

    def test_idle_worker_notices_a_lane_each_time_that_it_appears(self):
        task, store = self.define("task"), JobStore(self.session())
        for _ in range(2):
            names = [task.add(), task.add()]
            self.move_for("other")
            self.assertTrue(store.poll(self.request("task")).has_claimable_job)
            self.assertEqual(self.claim("task", store=store, slots=2), names)
            for name in names:
                cancel(name)
            self.assertEqual(self.claim("task", store=store), [])

    def test_job_of_one_lane_does_not_pass_those_behind_a_waiting_job_of_another(self):
        locked, free = self.define("locked", lock="lock"), self.define("free")
        locked.add()
        self.claim("locked")
        locked.add()
        first = free.add()
        self.move_for("other")
        free.add()
        self.assertEqual(self.claim_next(JobStore(self.session()), "locked", "free"), [first])

    def test_worker_waits_for_a_moved_job_that_is_running(self):
        self.define("task").add()
        self.claim("task")
        self.move_for("other")
        self.clock.sleep(599)
        self.tasks.work()
        self.assertEqual(self.calls, ["task"])

    def test_schedule_continues_while_a_moved_job_is_unfinished(self):
        self.define("task").add()
        self.claim("task")
        self.move_for("other")
        self.clock.sleep(596)
        self.define("scheduled", every=1)
        self.tasks.work()
        self.assertGreaterEqual(self.calls.count("scheduled"), 2)

    def test_running_jobs_make_room_for_a_moved_job(self):
        task, store = self.define("task"), JobStore(self.session())
        task.add()
        self.move_for("other")
        task.add()
        request = self.request("task")
        request = request._replace(admission=request.admission._replace(spare_attempts=5))
        step = store.complete_and_claim([], request)
        self.assertEqual(step.search.refused, {self.jobs("name")[0][0]})

    def test_each_kind_of_worker_moves_a_job_once(self):
        task = self.define("task")
        task.add()
        self.pass_by("one")
        self.assertEqual(self.count_digests(), [0])
        second = task.add()
        self.pass_by("one")
        cancel(second)
        with mock.patch.object(unserved, "MAX_DIGESTS", 3):
            for other, count in ("two", 2), ("one", 2), ("two", 2), ("three", 3), ("four", 1):
                self.pass_by(other)
                self.assertEqual(self.count_digests()[0], count)

    def test_running_and_left_jobs_stay_and_hide_no_others(self):
        task, other = self.define("task"), self.define("other", Tasks())
        self.tasks.task(name="old")(lambda: None)
        for key in range(2):
            task.add()
            self.claim("task")
            self.define("old", Tasks()).add(key)
        self.work_now()
        other.add(), other.add()
        with mock.patch.object(worker, "LOOK_JOB_COUNT", 2):
            self.work_now()
        self.assertEqual(self.count_digests(), [0, 0, 0, 0, 1, 1])

    def test_worker_names_the_tasks_that_its_like_have_moved(self):
        self.define("one", Tasks()).add()
        self.define("other", Tasks()).add()
        self.define("task")
        for _ in range(2):
            with self.assertLogs("leasekit", "WARNING") as logs:
                self.tasks.work()
            self.assertEqual((len(logs.output), self.count_digests()), (2, [1, 1]))

    def test_worker_serves_the_jobs_that_it_has_moved_once_their_task_is_registered(self):
        def register(held):
            self.calls.append(self.count_digests())
            self.define("late")

        late = self.define("late", Tasks())
        late.add(1), late.add(2)
        self.define("import", action=register).add()
        self.tasks.work()
        self.assertEqual(self.calls, ["import", [1, 1, 0], ("late", 1), ("late", 2)])

    def test_jobs_stay_in_a_queue_of_a_later_version(self):
        self.define("task").add()
        session, selection = self.session(), self.request("other").selection
        self.execute("UPDATE leases_schema SET version = 99")
        self.assertFalse(unserved.move_unserved(session, "default", "tasks", selection, 2))

    @slow
    @sqlite_only
    def test_no_search_reads_the_moved_jobs(self):
        def search():
            store.poll(self.request("task"), checks_drained=True)
            store.poll(self.request("task"), checks_drained=True, waits=False)
            self.assertEqual(self.claim_next(store, "task"), [name])
            self.assertFalse(store.poll(self.request("task")).has_claimable_job)
            cancel(name)
            self.assertTrue(store.poll(self.request("task"), checks_drained=True).is_drained)

        task, steps = self.define("task"), []
        self.stop_clock()
        for count in 50, 5000:
            store = JobStore(self.session())
            self.execute(ADD_UNSERVED.format(count=count))
            with mock.patch.object(worker, "MOVE_SECONDS", 0):  # it stays until all have moved
                self.tasks.work()
            name = task.using(delay=1).add()
            self.clock.sleep(2)
            steps.append(self.count_steps(store, search))
        self.assertLess(steps[1], 1.1 * steps[0])

"""Equal jobs of a unique task share a run."""

from contextlib import suppress
from unittest import mock

from leasekit import (
    GiveUp,
    JobFailed,
    ResultUnavailable,
    cancel,
    forget,
    resolve,
    result,
    retry,
    status,
)
from leasekit.records.tasks import consequences
from leasekit.tasks import Tasks
from tests.queue.tasks.support import TaskTestCase, fail


class UniqueTest(TaskTestCase):
    def test_burst_shares_one_run_and_its_result(self):
        task = self.define("task", action=lambda held: held.name, unique=True)
        equal = [task.add(key) for key in [{"a": 1, "b": [2]}, {"b": (2,), "a": 1}] * 3]
        default, other = [task.add(), task.add(None)], task.add(1)
        self.tasks.work(concurrency=4)
        self.assertEqual(len(self.calls), 3)
        expected = [equal[0]] * 6 + [default[0]] * 2 + [other]
        self.assertEqual(list(map(result, [*equal, *default, other])), expected)
        self.assertEqual(forget(before=0), 9)
        self.assertEqual(self.rows("SELECT resource FROM lease"), [])

    def test_job_that_is_added_during_a_run_gets_the_next(self):
        task = self.define("task", unique=True)
        first, _ = task.add(), task.add()
        self.assertEqual(self.claim("task"), [first])
        later = task.add(), task.add()
        self.assertEqual(self.claim("task", slots=9), [])  # runs never overlap
        self.expire_leases()
        self.tasks.work()
        self.assertEqual(self.jobs("state, attempts"), [("done", n) for n in (2, 0, 1, 0)])
        self.assertEqual((len(self.calls), *map(result, later)), (2, None, None))

    def test_named_delayed_and_claimed_jobs_are_not_absorbed(self):
        def fail_at_first(held):
            return len(self.calls) == 1 and fail(held)

        task = self.define("task", action=fail_at_first, unique=True, backoff=0)
        task.add()
        task.using(name="named").add()
        task.using(delay=60).add()
        self.define("task", Tasks(), queue="other", unique=True).add()
        self.tasks.work()
        self.assertEqual(
            self.jobs("state, attempts"), [("done", 2), ("done", 1), ("done", 1), ("open", 0)]
        )

    def test_job_in_its_backoff_is_not_absorbed(self):
        task = self.define(
            "task",
            action=lambda held: held.name == first and held.attempt == 1 and fail(held),
            unique=True,
        )
        first = task.add()
        self.work_now()
        self.clock.sleep(2)
        task.using(priority=1).add()
        self.tasks.work()
        self.assertEqual(self.jobs("state, attempts"), [("done", 2), ("done", 1)])

    def give_up_burst(self):
        def give_up_once(held):
            if len(self.calls) == 1:
                raise GiveUp("no such page")

        hook = self.tasks.task(lambda name, state, reason, arguments: self.hooks.append(name))
        task, self.hooks = (
            self.define("task", action=give_up_once, unique=True, on_give_up=hook),
            [],
        )
        names = [task.add() for _ in range(3)]
        self.assertEqual(self.tasks.work(), names[:1])
        return names

    def test_burst_shares_a_failure_its_hook_and_its_retry(self):
        names = self.give_up_burst()
        self.assertRaisesRegex(JobFailed, "given up: no such page", result, names[2])
        retry(all=True)
        self.tasks.work()
        self.assertEqual((len(self.calls), self.hooks, self.states()), (2, names[:1], ["done"] * 4))

    def test_absorbed_job_that_is_retried_by_name_runs_alone(self):
        names = self.give_up_burst()
        retry(names[1])
        self.tasks.work()
        cancel(names[0])
        self.assertEqual(self.states()[:3], ["cancelled", "done", "cancelled"])

    def test_absorbed_job_waits_without_being_overdue_and_can_be_cancelled(self):
        task = self.define("task", unique=True)
        _, second, third = task.add(), task.add(), task.add()
        self.claim("task")
        self.clock.sleep(60)
        self.assertEqual(status(second).jobs[0].due_seconds, 0)
        cancel(third)
        self.expire_leases()
        self.tasks.work()
        self.assertEqual(self.states(), ["done", "done", "cancelled"])

    def test_absorbed_jobs_that_are_retried_do_not_wait_for_the_backoff(self):
        task = self.define(
            "task", action=lambda held: held.name == first and fail(held), unique=True, backoff=60
        )
        first, *absorbed = (task.add() for _ in range(4))
        self.work_now()
        retry(absorbed[0])
        self.work_now()
        self.assertEqual(self.states(), ["open", "done", "open", "open"])
        retry(*absorbed[1:])
        self.work_now()
        self.assertEqual(self.states(), ["open", "done", "done", "done"])

    def test_burst_is_unknown_until_its_run_is_resolved(self):
        def call(held):
            with suppress(RuntimeError):
                return held.effect("step", fail)

        task = self.define("task", action=call, attempts=1, unique=True)
        first, second = task.add(), task.add()
        self.tasks.work()
        self.assertEqual(self.states(), ["unknown"] * 2)
        resolve(first, "step", attempt=1, done="sent")
        self.tasks.work()
        self.assertEqual(result(second), "sent")

    def test_large_result_is_not_copied_without_limit(self):
        task = self.define("task", action=lambda held: "x" * 5000, unique=True)
        few, many = [task.add(1) for _ in range(2)], [task.add(2) for _ in range(3)]
        with mock.patch.object(consequences, "MAX_COPIED_BYTES", 8000):
            self.tasks.work()
        self.assertEqual([result(few[1]), result(many[0])], ["x" * 5000] * 2)
        self.assertRaises(ResultUnavailable, result, many[1])

"""The task that `on_give_up` names."""

from contextlib import suppress
from unittest import mock

from leasekit import GiveUp, cancel, forget, retry
from leasekit.records.jobs import store
from leasekit.records.jobs.values import MAX_JSON_BYTES
from leasekit.tasks import Tasks
from tests.queue.tasks.support import TaskTestCase, fail


def give_up(held):
    raise GiveUp("no such user")


class HookTest(TaskTestCase):
    def define_hook(self, action=lambda held: None, **options):
        @self.tasks.task(queue="hooks", **options)
        def hook(held, name, state, reason, arguments):
            self.hooks.append((name, state, reason, arguments))
            action(held)

        self.hooks = []
        return hook

    def fail_without_running_the_hook(self, **options):
        task = self.define("task", action=give_up, on_give_up=self.define_hook(**options))
        name = task.add()
        self.tasks.work(queues=["default"])
        return name

    def test_hook_runs_once_after_the_last_attempt(self):
        task = self.define("task", action=fail, attempts=2, on_give_up=self.define_hook())
        name = task.add(key := "x" * (MAX_JSON_BYTES - 20))
        self.define("good", on_give_up="hook").add()
        self.assertEqual(self.tasks.work(), [name])
        self.assertEqual(self.hooks, [(name, "given up", "RuntimeError: broken", {"key": key})])

    def test_coroutine_hook_gets_an_unknown_job(self):
        def leave_unknown(held):
            with suppress(RuntimeError):
                held.effect("step", fail)

        self.define("task", action=leave_unknown, attempts=1, on_give_up="hook").add()

        @self.tasks.task
        async def hook(held, name, state, reason, arguments):
            self.calls.append(state)

        self.tasks.work()
        self.assertEqual(self.calls, ["task", "unknown"])

    def test_hook_runs_if_the_worker_has_died(self):
        name = self.define("task", attempts=1, on_give_up=self.define_hook(lock="{name}")).add(1)
        self.claim("task")
        self.expire_leases()
        self.tasks.work()
        self.assertEqual(self.hooks, [(name, "given up", "its worker died", {"key": 1})])
        self.assertEqual(self.jobs("lock_name"), [(None,), (name,)])

    def test_job_is_not_given_up_without_its_hook(self):
        self.define("task", action=give_up, on_give_up=self.define_hook()).add()
        with mock.patch.object(store, "insert_job", side_effect=InterruptedError):
            self.assertRaises(InterruptedError, self.tasks.work)
        self.assertEqual(self.states(), ["open"])

    def test_hook_is_skipped_if_the_job_has_left_its_state(self):
        for change in retry, cancel, forget:
            with self.subTest(change.__name__):
                self.tasks = Tasks()
                name = self.fail_without_running_the_hook()
                change(name)
                self.tasks.work(queues=["hooks"])
                self.assertEqual((self.hooks, self.states()[-1]), ([], "done"))
                if change is retry:
                    cancel(name)

    def test_job_that_fails_again_gets_one_call(self):
        retry(self.fail_without_running_the_hook())
        self.tasks.work(queues=["default"])
        self.tasks.work()
        self.assertEqual((len(self.hooks), self.states()), (1, ["given up", "done", "done"]))

    def test_hook_that_has_cancelled_the_job_is_retried(self):
        def cancel_and_fail_once(held):
            cancel(self.hooks[0][0])
            if held.attempt == 1:
                raise OSError

        self.fail_without_running_the_hook(action=cancel_and_fail_once)
        self.tasks.work()
        self.assertEqual((len(self.hooks), self.states()), (2, ["cancelled", "done"]))

    def test_hook_without_its_own_queue_uses_that_of_the_failed_job(self):
        self.define("task", Tasks(), queue="old").add()
        for name, queue in ("hook", None), ("own", "default"):
            self.tasks.task(name=name, queue=queue)(lambda name, state, reason, arguments: None)
        self.define("task", action=give_up, queue="new", on_give_up="hook")
        self.define("other", action=give_up, queue="new", on_give_up="own").add()
        self.tasks.work(queues=["old", "new"])
        self.assertCountEqual(
            self.jobs("task, queue, state")[2:],
            [("hook", "old", "done"), ("own", "default", "open")],
        )

    def test_hook_triggers_no_hook(self):
        self.fail_without_running_the_hook(action=give_up, on_give_up="hook")
        self.tasks.work()
        self.assertEqual((len(self.hooks), self.states()), (1, ["given up"] * 2))

    def test_unsuitable_hooks_are_refused(self):
        for hook in print, self.define("few parameters"), self.define("foreign", Tasks()):
            with self.subTest(hook):
                self.assertRaises(TypeError, self.tasks.task, on_give_up=hook)
        self.assertRaises(ValueError, self.tasks.task, on_give_up=self.define_hook(lock="{reason}"))
        self.define("task", on_give_up="typo")
        self.assertRaisesRegex(ValueError, "names no task: 'typo'", self.tasks.work)

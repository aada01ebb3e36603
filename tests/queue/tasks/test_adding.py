"""Define tasks, and add their jobs."""

import asyncio
import contextvars
import os
import sqlite3
import subprocess
import sys
import threading
from contextlib import closing, suppress
from unittest import mock

from leasekit import JobConflict, Retry, add, hold, result, status
from leasekit.queue import api
from leasekit.tasks import Tasks
from leasekit.testing import check_replay, reset, run_job
from tests.queue.tasks.support import TaskTestCase
from tests.support.holds import ROOT
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only


def greet(held, name, greeting="hello", **others):
    """Return a greeting."""
    return [greeting, name, others]


class DefinitionTest(TaskTestCase):
    def test_task_has_the_name_of_its_function_or_the_given_one(self):
        task, renamed = self.tasks.task(greet), self.tasks.task(name="old/name")(greet)
        self.assertEqual((task.__name__, task.__doc__), ("greet", greet.__doc__))
        self.assertRegex(task.add("a"), r"^greet/@[\w.-]+$")
        self.assertRegex(renamed.add("a"), r"^old/name/@")
        self.assertEqual(self.jobs("task"), [("greet",), ("old/name",)])
        self.assertRaisesRegex(ValueError, "already a task named 'greet'", self.tasks.task, greet)

    def test_annotations_are_not_evaluated(self):
        @self.tasks.task
        def task(held: Unimported, key: Unimported) -> Unimported:  # noqa: F821
            return key

        self.assertEqual(run_job(task, payload={"key": 1}), 1)

    def test_invalid_options_fail_at_the_decorator(self):
        for options in (
            {"name": ""},
            {"name": "a\tb"},
            {"name": "file:/"},
            {"queue": ""},
            {"priority": 2**31},
            {"attempts": 0},
            {"limit": 0},
            {"keep": -1},
            {"lock": ""},
            {"lock": "{typo}"},
            {"lock": "{}"},
            {"lock": "{name"},
            {"lock": "{name.upper}"},
            {"every": 0},
            {"every": 60, "cron": "* * * * *"},
            {"every": 60, "timezone": "UTC"},
            {"cron": "* * * *"},
            {"cron": "* * * * *", "timezone": "Europe/Nowhere"},
            {"cron": "* * * * *", "timezone": "../etc"},
        ):
            with self.subTest(options), self.assertRaises(ValueError):
                self.tasks.task(**options)(greet)

    def test_unsuitable_functions_fail_at_the_decorator(self):
        def generator(held):
            yield

        def without_held(user_id: int, force: bool = False):
            pass

        self.assertRaisesRegex(TypeError, "Held", self.tasks.task, without_held)
        for function in "mail", generator, lambda: 0, lambda *all: 0, lambda held, *args: 0:
            with self.subTest(function):
                self.assertRaises(TypeError, self.tasks.task, function)
        with self.assertRaisesRegex(TypeError, "'name'; a scheduled run gets no arguments"):
            self.tasks.task(every=60)(greet)

    def test_call_runs_the_function_only_with_a_held(self):
        task = self.tasks.task(greet)
        self.assertRaisesRegex(TypeError, "call its method add", task, "a", "b")
        self.assertEqual(run_job(lambda held: task(held, "a")), ["hello", "a", {}])

    def test_plain_worker_refuses_a_task_as_its_handler(self):
        self.assertRaisesRegex(TypeError, "Tasks.work", self.work, self.tasks.task(greet))

    def test_testing_functions_take_a_task(self):
        task = self.tasks.task(greet)
        self.assertEqual(run_job(task, payload={"name": "a"}), ["hello", "a", {}])
        check_replay(task, payload={"name": "a"})
        name = task.add("b")
        self.assertEqual(run_job(task, name=name, db=os.environ["LEASES_DB"]), ["hello", "b", {}])


class AddTest(TaskTestCase):
    def test_arguments_are_stored_by_name(self):
        name = self.tasks.task(greet).add("a", self=(1, 2))
        self.assertEqual(status(name).jobs[0].details.payload, {"name": "a", "self": [1, 2]})
        self.tasks.work()
        self.assertEqual(result(name), ["hello", "a", {"self": [1, 2]}])

    def test_wrong_arguments_add_nothing(self):
        task = self.tasks.task(lock="{name[id]}")(greet)
        add()
        self.assertRaisesRegex(TypeError, "'greet': missing .* 'name'", task.add)
        self.assertRaisesRegex(TypeError, "too many", task.add, 1, 2, 3)
        self.assertRaisesRegex(TypeError, "passes 'held'", task.add, 1, held=2)
        self.assertRaisesRegex(TypeError, "not JSON", task.add, {1})
        self.assertRaisesRegex(ValueError, "cannot fill in the lock", task.add, {})
        self.assertEqual(self.jobs(), [])

    def test_options_belong_to_the_task_and_using_changes_only_a_copy(self):
        task = self.tasks.task(queue="mail", priority=7)(greet)
        self.assertEqual(task.using(name="given").using(delay=60).add("a"), "given")
        other = task.add("a")
        self.assertEqual(
            self.jobs("name, queue, priority, due - ready_at > 0"),
            [("given", "mail", 7, True), (other, "mail", 7, False)],
        )

    def test_given_name_is_added_once_and_only_for_one_task(self):
        first, second = self.define("first"), self.define("second")
        add("plain", payload={})
        for _ in range(2):
            first.using(name="job").add()
        self.assertRaisesRegex(JobConflict, "payload", first.using(name="job").add, 1)
        self.assertRaisesRegex(JobConflict, "task 'first'", second.using(name="job").add)
        self.assertRaisesRegex(JobConflict, "task 'first'", add, "job", payload={})
        self.assertRaisesRegex(JobConflict, "plain job", first.using(name="plain").add)
        self.assertEqual(self.jobs("name"), [("plain",), ("job",)])

    @sqlite_only
    def test_connection_adds_the_job_in_its_transaction(self):
        task = self.define("task", lock="{key}")
        add()
        with closing(sqlite3.connect(self.db)) as connection:
            with suppress(InterruptedError), connection:
                task.using(connection=connection).add("rolled back")
                raise InterruptedError
            with connection:
                task.using(connection=connection).add("kept")
        self.tasks.work()
        self.assertEqual((self.calls, self.jobs("lock_name")), ([("task", "kept")], [("kept",)]))

    def test_job_cannot_add_one_that_its_retry_would_add_again(self):
        child = self.define("child")
        name = self.define("parent", action=lambda held: child.add()).add()
        with self.assertLogs("leasekit"):
            self.assertEqual(self.tasks.work(), [name])
        self.assertEqual(self.calls, ["parent"])
        self.assertIn("using(name=...)", status(name).jobs[0].reason)
        with self.assertRaisesRegex(ValueError, "second job"), hold("once", once=True):
            asyncio.run(child.add_async())
        self.assertEqual(self.jobs("task"), [("parent",)])

    def test_job_adds_one_with_a_name_in_a_step_or_on_purpose(self):
        child = self.define("child")

        def add_children(held):
            child.using(name="named").add("named")
            held.effect("add", lambda key: child.add("in a step"))
            if self.calls.count("parent") == 1:
                raise Retry(after=0)

        self.define("parent", action=add_children).add()
        self.define("skipper", action=lambda held: held.allow_skipping() or child.add("any")).add()
        with hold("recurring"):
            child.add("in a hold")
        self.assertEqual(self.tasks.work(), [])
        keys = [call[1] for call in self.calls if call[0] == "child"]
        self.assertCountEqual(keys, ["named", "in a step", "any", "in a hold"])
        self.assertEqual(self.calls.count("parent"), 2)

    def test_context_that_outlives_its_work_adds_a_job(self):
        with hold("once", once=True):
            context = contextvars.copy_context()
        context.run(self.define("child").add)
        self.assertEqual(self.jobs("task"), [("child",)])

    @sqlite_only
    def test_work_adds_a_job_in_its_own_transaction(self):
        child = self.define("child")
        add()
        with hold("once", once=True), closing(sqlite3.connect(self.db)) as connection, connection:
            child.using(connection=connection).add()
        self.assertEqual(self.jobs("task"), [("child",)])

    def test_add_async_leaves_the_event_loop_free(self):
        def add_jobs(*arguments, original=api.add_jobs):
            threads.append(threading.get_ident())
            return original(*arguments)

        threads = []
        with mock.patch.object(api, "add_jobs", add_jobs):
            name = asyncio.run(self.define("task").add_async(1))
        self.assertEqual((self.jobs("name"), len(threads)), ([(name,)], 1))
        self.assertNotIn(threading.get_ident(), threads)


class DatabaseTest(TaskTestCase):
    def test_nothing_opens_until_the_first_use_and_then_stays_open(self):
        task = self.define("task", Tasks(db=self.db), every=60)
        self.assertEqual(os.listdir(self.folder), [])
        task.add()
        with mock.patch("sqlite3.connect", side_effect=AssertionError):
            task.add()
        reset(self.db)  # closes them, so that the next call has to connect
        with mock.patch("sqlite3.connect", side_effect=AssertionError):
            self.assertRaises(AssertionError, task.add)

    def test_function_and_environment_are_read_at_each_use(self):
        other = self.folder / "other.db"
        paths = [self.db, other]
        by_function = self.define("function", Tasks(db=paths.pop))
        by_default = self.define("default")
        by_function.add()
        with mock.patch.dict(os.environ, LEASES_DB=str(other)):
            by_default.add()
        names = [by_function.add(), by_default.add()]
        self.assertEqual([name for (name,) in self.jobs("name")], names)
        self.assertEqual(status(db=other).counts["waiting"], 2)

    @slow
    def test_only_a_program_that_needs_the_registry_or_the_cron_parser_loads_it(self):
        program = """
import sys, leasekit
def show(): print(sorted(name for name in sys.modules if "leasekit" in name and "tasks" in name
    and not name.startswith("leasekit.util")) != [], "leasekit.queue.tasks.cron" in sys.modules)
leasekit.add("a"); leasekit.work(print); leasekit.status(); leasekit.forget("a")
import leasekit.testing; leasekit.testing.run_job(lambda held: None); show()
from leasekit.tasks import Tasks
tasks = Tasks(); tasks.task(every=60)(lambda held: None).add(); tasks.work(); show()
"""
        output = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True)
        self.assertEqual(output.splitlines()[1:], ["False False", "True False"])

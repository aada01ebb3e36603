"""Define tasks, and add their jobs."""

import asyncio
import os
import sqlite3
import subprocess
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta, timezone
from unittest import mock

from leasekit import JobConflict, Retry, add, cancel, coroutines, forget, result, status
from leasekit.queue.tasks.database import CurrentDatabase
from leasekit.records import migrations
from leasekit.records.jobs import adding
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
            {"backoff": ()},
            {"backoff": (1, -1)},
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
            {"cron": "* * * * *", "timezone": "EST"},
            {"cron": "* * * * *", "timezone": "MST"},
            {"cron": "* * * * *", "timezone": timezone(timedelta(hours=1), "CET")},
            {"cron": "* * * * *", "timezone": timezone(timedelta(0), "GMT")},
        ):
            with self.subTest(options), self.assertRaises(ValueError):
                self.tasks.task(**options)(greet)
        self.tasks.task(cron="@daily", timezone=UTC)

    def test_unsuitable_functions_fail_at_the_decorator(self):
        def generator(held):
            yield

        for function in "mail", generator, lambda *all: 0, lambda *, held: 0, lambda _, *args: 0:
            with self.subTest(function):
                self.assertRaises(TypeError, self.tasks.task, function)
        with self.assertRaisesRegex(TypeError, "a scheduled run gets no arguments.*'name'"):
            self.tasks.task(every=60)(greet)

    def test_new_definition_of_a_top_level_function_replaces_its_task(self):
        cell = {"tasks": self.tasks, "__name__": "notebook"}
        for version in 1, 2:
            exec(f"@tasks.task\ndef report(): return {version}", cell)
        name = cell["report"].add()
        self.tasks.work()
        self.assertEqual(result(name), 2)
        for source in (
            "@tasks.task(name='report')\ndef other(): pass",
            "for _ in 1, 2:\n    @tasks.task\n    def looped(): pass",
            "def make():\n    @tasks.task\n    def made(): pass\nmake(), make()",
            "@tasks.task\n@tasks.task\ndef stacked(): pass",
            "tasks.task(lambda: 1), tasks.task(lambda: 2)",
            "__name__ = 'another module'\n@tasks.task\ndef report(): pass",
        ):
            with self.subTest(source):
                self.assertRaisesRegex(ValueError, "already a task", exec, source, cell)

    def test_stacked_decorators_make_a_task_each_and_lose_no_lock(self):
        async def function():
            return "ran"

        inner = self.tasks.task(name="inner", lock="lock")(function)
        names = inner.add(), self.tasks.task(name="outer", lock="lock")(inner).add()
        self.tasks.work()
        self.assertEqual(list(map(result, names)), ["ran"] * 2)
        self.assertRaisesRegex(ValueError, "has the lock", self.tasks.task(name="free"), inner)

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

    def test_using_sets_a_time_and_a_priority(self):
        task, at = self.define("task", priority=7), datetime(2100, 1, 2, 3, 4, 5, 6000, UTC)
        task.using(delay=60).using(at=at, priority=0).add("later")
        task.using(at=at).using(at=datetime(1960, 1, 1, tzinfo=UTC)).add("past")
        self.assertEqual(self.jobs("priority, due"), [(0, 4102542245006), (7, 0)])
        self.work_now()
        self.assertEqual(self.keys("task"), ["past"])

    def test_using_refuses_an_unclear_time(self):
        using = self.define("task").using
        self.assertRaisesRegex(ValueError, "at=", using, delay=1.8e9)
        self.assertRaisesRegex(
            ValueError, "time zone", using, at=datetime.now(UTC).replace(tzinfo=None)
        )
        self.assertRaisesRegex(ValueError, "100 years", using, at=datetime.max.replace(tzinfo=UTC))
        self.assertRaisesRegex(ValueError, "not both", using, delay=1, at=datetime.now(UTC))
        self.assertRaises(TypeError, using, at=1.8e9)
        self.assertRaises(TypeError, using, priority="high")

    def test_cancelled_name_gets_no_new_time_until_it_is_forgotten(self):
        task = self.define("task").using(name="remind")
        cancel(task.using(delay=3600).add())
        for options in {"delay": 0}, {"at": datetime.now(UTC)}:
            self.assertRaisesRegex(JobConflict, "`forget`", task.using(**options).add)
        task.add()
        forget("remind")
        task.using(delay=0).add()
        self.assertEqual(self.states(), ["open"])

    def test_only_a_retry_passes_a_cancelled_name(self):
        def add_and_cancel(held):
            cancel(task.add())
            if held.epoch == 1:
                raise Retry(after=0)

        task = self.define("task").using(name="remind", delay=3600)
        parent = self.define("parent", action=add_and_cancel)
        parent.add()
        second = parent.using(delay=1).add()
        with self.assertLogs("leasekit"):
            self.assertEqual(self.tasks.work(), [second])
        self.assertEqual(self.states(), ["done", "given up", "cancelled"])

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

    @sqlite_only
    def test_connection_must_lead_to_the_database_of_the_tasks(self):
        def add_job(task):
            with connection:
                return task.using(connection=connection).add()

        connection, task = self.connect_application(), self.define("task")
        self.assertRaisesRegex(ValueError, "no worker would run", add_job, task)
        add(db=self.folder / "shop.db")
        self.assertRaisesRegex(ValueError, "no worker would run", add_job, task)
        run_job(lambda held: add_job(task))  # whose temporary database is not the program's
        with mock.patch.dict(os.environ, LEASES_DB=""):
            add_job(task)
        self.assertEqual(status(db=self.folder / "shop.db").counts["waiting"], 2)

    @sqlite_only
    @unittest.skipUnless(os.name == "posix", "requires POSIX")
    def test_connection_to_a_deleted_file_is_refused(self):
        connection, db = self.connect_application(), (self.folder / "shop.db").resolve()
        add(db=db)
        connection.execute("SELECT 1 FROM leases_queue").fetchall()
        db.unlink()
        task = self.define("task", Tasks(db)).using(connection=connection)
        self.assertRaisesRegex(ValueError, "no worker would run", task.add)

    @slow
    @sqlite_only
    def test_coroutines_do_not_wait_out_an_outage_one_after_another(self):
        def fail_slowly(*_):
            self.calls.append("tried")
            threading.Event().wait(0.1)
            raise sqlite3.OperationalError("database is locked")

        async def add_all(add_one):
            asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(4))
            return await asyncio.gather(*(add_one("x") for _ in range(100)), return_exceptions=True)

        for module in "backends.pool", "queue.shared_threads":
            self.enterContext(mock.patch(f"leasekit.{module}.BUSY_TIMEOUT_SECONDS", 0.05))
        self.enterContext(mock.patch.object(migrations, "prepare_queue", fail_slowly))
        for add_one in self.define("task").add_async, coroutines.add:
            self.calls.clear()
            errors = asyncio.run(add_all(add_one))
            self.assertEqual({type(error) for error in errors}, {sqlite3.OperationalError})
            self.assertLess(len(self.calls), 20)

    def test_add_async_leaves_the_event_loop_free(self):
        def add_jobs(*arguments, original=adding.add_jobs):
            threads.append(threading.get_ident())
            return original(*arguments)

        threads = []
        with mock.patch.object(adding, "add_jobs", add_jobs):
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

    def test_calls_that_alternate_between_databases_share_a_handle_for_each(self):
        paths = [self.db, self.folder / "other.db"] * 2
        first, second, third, fourth = map(CurrentDatabase.find, [CurrentDatabase(paths.pop)] * 4)
        self.assertEqual((first is third, second is fourth, first is second), (True, True, False))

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

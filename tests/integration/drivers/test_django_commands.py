"""The Django app's commands and settings, with real workers, and its tests under other runners."""

import json
import re
import signal
import subprocess
import sys
from pathlib import Path

import psycopg
from psycopg.conninfo import conninfo_to_dict

from leasekit import history, list_jobs, list_workers, result, status
from tests.integration.support.django_project import (
    ADD_JOB,
    CASES,
    SITE,
    NewDatabaseMixin,
    RunnerTestCase,
    SiteTestCase,
)
from tests.support.commands import TIMEOUT_SECONDS

IMPORTS = f"""
from django.db import connection, connections, transaction
from {SITE}.models import *
from {SITE}.tasks import *
"""
# Each transaction reads before it writes, and every third one is rolled back.
VIEWS = f"""{IMPORTS}
from concurrent.futures import ThreadPoolExecutor

def view(number):
    with transaction.atomic():
        Note.objects.count()
        note.add(str(number))
        transaction.set_rollback(number % 3 == 0)
    connection.close()

with ThreadPoolExecutor(4) as threads:
    list(threads.map(view, range(150)))
"""
# It prints whether a listener has heard of the job before the commit, and after it.
ANNOUNCEMENT = f"""{IMPORTS}
import select
from leasekit.backends.urls import locate
from leasekit.django import queue_url

session = locate(queue_url()).session(5)
def listen(seconds):
    return session.wait_for_job(["default"], lambda fd: select.select([fd], [], [], seconds))

listen(0)
with transaction.atomic():
    note.add("text")
    print(listen(0.05))
print(listen(10))
note.add("text")
print(listen(10))
"""
OLDER_WIRING = f"""{IMPORTS}
import sqlite3
from unittest import mock
from leasekit import add
from leasekit.tasks import Tasks

mock.patch("leasekit.backends.pool.BUSY_TIMEOUT_SECONDS", 0.05).start()
mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", 0.05).start()
task = Tasks(db="site.sqlite3").task(name="older")(lambda: None)
for call in task.add, lambda: add("plain", db="site.sqlite3"):
    with transaction.atomic():
        try:
            call()
        except sqlite3.OperationalError as error:
            print(error)
"""
TEST_OF_ALL_DATABASES = f"""{IMPORTS}
from django.test import TestCase
from leasekit.django.testing import run_jobs

class AliasTest(TestCase):
    databases = "__all__"

    def test_job(self):
        name = note.add("text")
        self.assertEqual(run_jobs()[name], "text")
"""
ADD_IN_MIGRATION = f"""
from django.db.models.signals import post_migrate

def add_job(**_):
    from {SITE}.tasks import note
    note.add("from a migration")

post_migrate.connect(add_job)
LEASES_DATABASE = "jobs"
"""
PRINT_SQLITE_OPTIONS = """
from django.db import connections
for each in connections.all():
    (pages,) = each.cursor().execute("PRAGMA wal_autocheckpoint").fetchone()
    print(each.transaction_mode, pages)
"""
PRINT_URL = """
from django.db import connection
from leasekit.django import queue_url
connection.settings_dict.update({})
print(queue_url())
"""


class CommandCases:
    def setUp(self):
        super().setUp()
        self.manage("migrate", "--run-syncdb")

    def list_notes(self):
        return json.loads(self.shell(f"{IMPORTS}\nimport json; print(json.dumps(list_notes()))"))

    def start_worker(self, *options):
        worker = self.start("leases", "work", "--forever", *options, program=self.program)
        self.wait_until(lambda: list_workers(db=self.queue), "the worker has started")
        return worker

    def test_worker_runs_each_committed_job_once_and_no_view_fails(self):
        self.start_worker("-j", "2")
        self.shell(VIEWS)
        self.wait_until(lambda: not status(db=self.queue).jobs, "the jobs are done")
        self.assertCountEqual(self.list_notes(), [str(n) for n in range(150) if n % 3])

    def test_waiting_worker_is_woken_after_the_commit(self):
        self.assertEqual(self.shell(ANNOUNCEMENT).split(), ["False", "True", "True"])

    def test_retry_on_a_real_worker_repeats_nothing(self):
        self.manage("leases", "add", "family", "--payload", '{"failures": 1}')
        self.manage("leases", "work")
        notes = ["effect", "callback", "child", "child in a transaction"]
        self.assertCountEqual(self.list_notes(), notes)

    def test_only_a_confirmed_flush_removes_jobs(self):
        self.shell(ADD_JOB)
        self.manage("leases", "work")
        self.manage("migrate")
        self.manage("flush", stdin_text="no\n")
        self.assertEqual(result("real", db=self.queue), "text")
        self.manage("flush", stdin_text="yes\n")
        self.assertEqual((list_jobs(db=self.queue), history(db=self.queue)), ([], []))
        self.shell(ADD_JOB)
        self.manage("leases", "work")
        self.assertEqual(self.list_notes(), ["text"])
        self.assertGreater(history(db=self.queue)[0].epoch, 1)

    def stop_task(self, *, is_killed):
        """Stop the worker of a task of Django, start another, and describe the task's result."""
        result_id = self.shell(f"{IMPORTS}\nprint(wait_for_file.enqueue().id)").strip()
        worker = self.start_worker("--ttl", "1")
        self.wait_for_text("starts")
        worker.terminate()
        self.wait_until(lambda: list_workers(db=self.queue)[0].state == "draining", "it drains")
        if is_killed:
            worker.kill()
            worker.wait(TIMEOUT_SECONDS)
        (self.folder / "continue").touch()
        worker.wait(TIMEOUT_SECONDS)
        self.leases("leases", "work", program=self.program)
        self.assertEqual(self.wait_for_text("starts"), f"{worker.pid}\n")
        return self.shell(f"""{IMPORTS}
result = wait_for_file.get_result({result_id!r})
print(result.status, result.attempts, *(each.exception_class.__name__ for each in result.errors))
""").split()

    def test_task_of_django_finishes_after_sigterm(self):
        self.assertEqual(self.stop_task(is_killed=False), ["SUCCESSFUL", "1"])

    def test_task_of_django_fails_if_it_is_then_killed(self):
        self.assertEqual(self.stop_task(is_killed=True), ["FAILED", "1", "JobFailed"])

    def test_task_of_django_fails_after_ctrl_c(self):
        self.shell(f"{IMPORTS}\npress_ctrl_c.enqueue()")
        self.manage("leases", "work", status=-signal.SIGINT)
        self.assertEqual([job.state for job in list_jobs(db=self.queue)], ["given up"])


class PostgresTest(CommandCases, NewDatabaseMixin, SiteTestCase):
    def test_check_requires_psycopg_3(self):
        source = "from leasekit.django import checks; checks.find_spec = lambda name: None"
        self.assertIn("E003", self.shell(f"{source}; print(checks.check_setup())"))

    def test_url_has_the_settings_of_the_connection(self):
        password, options = "p@ss/ w+rd&=?#%ü", {"sslmode": "require", "options": "-c a=b"}
        settings = {"NAME": "my shop", "USER": "a@b", "PASSWORD": password, "HOST": "/run/a socket"}
        settings["OPTIONS"] = options | {"server_side_binding": True, "assume_role": "a role"}
        url = self.shell(PRINT_URL.format(ascii(settings | {"PORT": 6432}))).strip()
        expected = {"dbname": "my shop", "user": "a@b", "password": password, "port": "6432"}
        expected |= {"host": "/run/a socket", "client_encoding": "UTF8", "sslmode": "require"}
        self.assertEqual(conninfo_to_dict(url), expected | {"options": r"-c a=b -c role=a\ role"})

    def test_queue_stays_in_a_later_schema_of_the_search_path(self):
        with psycopg.connect(self.url) as connection:
            connection.execute("CREATE SCHEMA shop")
        options = {"options": "-c search_path=shop,public", "server_side_binding": True}
        self.add_settings(f'DATABASES["default"]["OPTIONS"] = {options}')
        self.manage("migrate")
        result_id = self.shell(f"{IMPORTS}\nprint(echo.enqueue().id)").strip()
        self.manage("leases", "work")
        self.assertEqual(status(db=self.url).counts["done"], 1)
        self.assertIn(
            "SUCC", self.shell(f"{IMPORTS}\nprint(echo.get_result({result_id!r}).status)")
        )
        self.manage("flush", "--no-input")
        self.assertEqual(list_jobs(db=self.url), [])


class SQLiteTest(CommandCases, SiteTestCase):
    def test_command_passes_arguments_and_status_and_suggests_what_works(self):
        del self.environment["DJANGO_SETTINGS_MODULE"]
        settings = "--settings=settings"
        self.assertIn("pass --queue", self.manage("leases", "add", "plain", settings, status=2))
        self.manage("leases", "add", "plain", settings, "--queue", "default")
        command = "leases", "work", "--attempts", "1", settings, "--", "sh", "-c", "exit $#", "-v"
        self.manage(*command, "--help", status=123)
        (suggestion,) = re.findall(r"\S+ -m .* retry .*", self.manage("leases", settings, "status"))
        subprocess.run(suggestion, shell=True, check=True, cwd=self.folder, env=self.environment)
        self.assertEqual(status(db=self.queue).jobs[0].state, "waiting")
        self.assertIn("leases SUBCOMMAND", self.manage("leases", "--help", settings))
        self.assertRegex(self.manage("leases", "--version", settings), r"^leases \d")

    def test_task_of_another_backend_can_be_sent_to_this_one(self):
        immediate = {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend", "QUEUES": []}
        self.add_settings(f'TASKS = {{"leases": TASKS["default"], "default": {immediate}}}')
        self.shell(f"{IMPORTS}\necho.using(backend='leases', queue_name='mail').enqueue(1)")
        self.manage("leases", "work")
        self.assertEqual(self.list_notes(), ["echo (1,)"])

    def test_block_that_outlasts_the_lease_does_not_stop_its_job(self):
        self.manage("leases", "add", "long_block")
        self.manage("leases", "work", "--ttl", "0.2")
        self.assertEqual(self.list_notes(), ["stopped: False"])

    def test_task_of_django_that_returns_in_an_outage_has_succeeded(self):
        self.shell(f"{IMPORTS}\noutlast_outage.enqueue()")
        self.manage("leases", "work", "--ttl", "0.2")
        self.assertIs(result(list_jobs(db=self.queue)[0].name, db=self.queue), True)

    def test_older_wiring_names_the_remedy_for_its_own_lock(self):
        errors = re.findall(r"database is locked.*using\(connection=", self.shell(OLDER_WIRING))
        self.assertEqual(len(errors), 2)

    def test_helper_refuses_to_run_real_jobs(self):
        source = "from leasekit.django.testing import run_jobs; run_jobs()"
        self.assertIn("only for tests", self.shell(source, status=1))


class SettingsTest(SiteTestCase):
    def test_sqlite_options_apply_to_the_file_of_the_queue_and_keep_given_ones(self):
        self.add_settings("""
DATABASES["same"] = DATABASES["default"] | {"OPTIONS": {"transaction_mode": "EXCLUSIVE"}}
DATABASES["other"] = DATABASES["default"] | {"NAME": "other.sqlite3"}
import leases; leases.MANUAL_CHECKPOINTS = False""")
        expected = "IMMEDIATE {0}\nEXCLUSIVE {0}\nNone 1000\n"
        self.assertEqual(self.shell(PRINT_SQLITE_OPTIONS), expected.format(1000))
        self.add_settings("leases.MANUAL_CHECKPOINTS = True")
        self.assertEqual(self.shell(PRINT_SQLITE_OPTIONS), expected.format(0))

    def test_other_alias_has_the_queue_and_only_its_flush_empties_it(self):
        self.add_settings('DATABASES["jobs"] = DATABASES["default"] | {"NAME": "jobs.sqlite3"}')
        self.add_settings('LEASES_DATABASE = "jobs"')
        self.manage("migrate", "--run-syncdb")
        self.assertIn("manage.py migrate", self.shell(ADD_JOB, status=1))
        self.manage("migrate", "--database", "jobs")
        self.shell(f"{IMPORTS}\nfamily.add()")
        self.manage("leases", "work")
        self.manage("flush", "--no-input")
        self.assertEqual(len(list_jobs(state="done", db=self.folder / "jobs.sqlite3")), 3)
        self.manage("flush", "--no-input", "--database", "jobs")
        self.assertEqual(list_jobs(db=self.folder / "jobs.sqlite3"), [])

    def test_app_can_be_loaded_on_an_event_loop(self):
        self.program = sys.executable, "-c"
        self.manage("import asyncio, django\nasync def load(): django.setup()\nasyncio.run(load())")

    def test_checks_name_their_remedies(self):
        commands = Path(self.folder, "leases_app/management/commands")
        commands.mkdir(parents=True)
        (commands / "flush.py").touch()
        (commands.parents[1] / "models.py").write_text(
            "from django.db.models import Model\nclass A(Model):\n class Meta: db_table = 'sink'"
        )
        self.add_settings('INSTALLED_APPS.insert(0, "leases_app")')
        self.add_settings("from django.db.backends.sqlite3.base import DatabaseWrapper as W")
        self.add_settings('W.vendor, W.display_name = "mysql", "MySQL"')
        output = self.manage("check", status=1)
        self.assertRegex(output, r"E002.* MySQL database.\n.*set LEASES_DATABASE")
        self.assertRegex(output, r"E004.*'sink'.\n.*db_table")
        self.assertRegex(output, r"W001.*\n.*before 'leases_app'")
        self.add_settings('LEASES_DATABASE = "missing"')
        self.assertIn("leasekit.E001", self.manage("check", status=1))


class RunnersTest(RunnerTestCase):
    def test_parallel_processes(self):
        self.manage("test", *CASES, "--parallel", "2")

    def test_forked_processes_copy_a_whole_file(self):
        self.add_settings("import multiprocessing; multiprocessing.set_start_method('fork', True)")
        self.add_settings('DATABASES["default"]["TEST"] = {"NAME": "test_copied"}')
        self.manage("test", *CASES, "--parallel", "2")

    def test_pytest(self):
        self.program = sys.executable, "-m", "pytest", "-p", "no:cacheprovider"
        self.assertRegex(self.manage("--no-migrations", "--pyargs", *CASES), r"[1-9]\d passed")
        self.assertIn("1 passed", self.manage("--pyargs", CASES[0], "-k", "WithoutDatabase"))

    def test_other_alias_is_refused_until_the_runner_has_replaced_it(self):
        self.add_settings('DATABASES["jobs"] = DATABASES["default"] | {"TEST": {"NAME": "test_b"}}')
        self.add_settings(ADD_IN_MIGRATION)
        self.assertIn("has not replaced", self.manage("test", "--no-input", CASES[0], status=1))
        self.add_settings('DATABASES["jobs"]["TEST"]["DEPENDENCIES"] = []')
        self.add_settings('DATABASES["default"]["TEST"] = {"DEPENDENCIES": ["jobs"]}')
        (self.folder / "test_alias.py").write_text(TEST_OF_ALL_DATABASES, "utf-8")
        self.manage("test", "--no-input", "test_alias")

    def test_run_that_creates_no_test_database(self):
        self.manage("test", f"{CASES[0]}.WithoutDatabaseTest")


class PostgresRunnersTest(NewDatabaseMixin, RunnersTest):
    def test_other_alias_of_the_same_database_has_a_queue(self):
        self.add_settings('DATABASES["jobs"] = DATABASES["default"].copy()')
        self.add_settings(ADD_IN_MIGRATION)
        (self.folder / "test_alias.py").write_text(TEST_OF_ALL_DATABASES, "utf-8")
        self.assertIn("Ran 1 test", self.manage("test", "test_alias"))

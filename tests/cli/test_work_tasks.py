"""`leases work --tasks` and `leases add --tasks`."""

import os
import signal
import sys
import unittest

import leasekit
from leasekit import result
from tests.support.commands import TIMEOUT_SECONDS, CommandTest
from tests.support.slow import slow

APPLICATION = """
import signal, time
from contextlib import nullcontext
from pathlib import Path
from leasekit.tasks import Tasks

tasks = Tasks(around=lambda held: nullcontext(print("around")))
fixed = Tasks(db="fixed.db")

@tasks.task(attempts=1)
def divide(held, by):
    return 1 / by

@tasks.task(queue="slow")
def wait(held):
    Path("begun").write_text("\\n")
    time.sleep(0.5)  # longer than the lease
    return sorted(signal.pthread_sigmask(signal.SIG_BLOCK, ()))
"""


@slow
@unittest.skipUnless(os.name == "posix", "`leases work` requires POSIX")
class WorkTasksTest(CommandTest):
    def setUp(self):
        super().setUp()
        (self.folder / "app.py").write_text(APPLICATION)

    def add(self, call):
        program = sys.executable, "-c", f"import app; print(app.{call})"
        return self.leases(program=program)[1].strip()

    def test_worker_runs_the_tasks_and_reports_a_failure_with_its_traceback(self):
        good, _ = self.add("divide.add(4)"), self.add("divide.add(0)")
        del self.environment["LEASES_DB"]
        status, stdout, stderr = self.leases(
            "work", "--tasks", "app:tasks", "--db", "jobs.db", "-v"
        )
        self.assertEqual(stdout, "around\n" * 2)
        self.assertEqual((status, result(good, db=self.db)), (123, 0.25))
        self.assertIn("return 1 / by", stderr)
        self.assertIn("succeeded", stderr)

    def test_worker_renews_its_lease_and_finishes_its_job_after_sigterm(self):
        name = self.add("wait.add()")
        options = "--forever", "--grace", "30", "-j", "2", "--ttl", "0.3", "--queue", "slow"
        worker = self.start("work", "--tasks", "app:tasks", *options)
        self.wait_for_text("begun")
        worker.terminate()
        self.assertEqual(worker.wait(TIMEOUT_SECONDS), -signal.SIGTERM)
        self.assertEqual(result(name, db=self.db), [])

    def test_add_prints_the_name_of_the_tasks_job(self):
        options = "--tasks", "app:tasks", "--payload", '{"by": 4}', "--priority", "3"
        status, stdout, _ = self.leases("add", *options, "divide")
        self.leases("work", "--tasks", "app:tasks")
        job = leasekit.status(stdout.strip(), db=self.db).jobs[0]
        self.assertEqual((status, job.priority, job.details.result), (0, 3, 0.25))

    def test_add_refuses_what_does_not_fit_the_task(self):
        for arguments, message in (
            ([], "requires one TASK"),
            (["divide", "--queue", "slow"], "its own queue"),
            (["typo"], "it has 'divide', 'wait'"),
            (["divide"], "missing a required argument: 'by'"),
            (["divide", "--payload", "[4]"], "JSON object"),
        ):
            with self.subTest(arguments):
                status, _, stderr = self.leases("add", "--tasks", "app:tasks", *arguments)
                self.assertEqual((status, self.db.exists()), (2, False))
                self.assertIn(message, stderr)

    def test_invalid_arguments_are_usage_errors(self):
        for arguments, message in (
            (["app"], "MODULE:NAME"),
            (["missing:tasks"], "No module named 'missing'"),
            (["app:divide"], "no Tasks object"),
            (["app:fixed", "--db", "jobs.db"], "another database"),
            (["app:tasks", "--queue", "typo"], "'typo'"),
            (["app:tasks", "--attempts", "3"], "options of each task"),
            (["app:tasks", "--", "true"], "cannot be combined"),
        ):
            with self.subTest(arguments):
                status, _, stderr = self.leases("work", "--tasks", *arguments)
                self.assertEqual(status, 2)
                self.assertIn(message, stderr)

"""A job's `leases add` without --db must not reach another database than that of its worker."""

import os
import shlex
import unittest

from leasekit import status
from tests.cli.support import QueueCommandTestCase
from tests.support.commands import LEASES
from tests.support.slow import slow

APPLICATION = """
from leasekit.tasks import Tasks

tasks, fixed = Tasks(), Tasks(db="fixed.db")
tasks.task(name="next")(lambda held: None)
fixed.task(name="next")(lambda held: None)
"""


@unittest.skipUnless(os.name == "posix", "`leases work` requires POSIX")
class WorkerDatabaseTest(QueueCommandTestCase):
    def setUp(self):
        super().setUp()
        self.own = self.environment["LEASES_DB"]
        self.other = self.folder / "other.db"
        self.run_in_process("add", "first")
        self.environment["LEASES_DB"] = str(self.other)

    def enter_job(self, *argv):
        """Run one job, and give the later commands of the test its environment."""
        script = 'printf "%s\\n" "$LEASE_NAME" "$LEASE_WORKER"'
        stdout = self.run_in_process("work", *argv, "sh", "-c", script)[1]
        self.environment["LEASE_NAME"], self.environment["LEASE_WORKER"] = stdout.splitlines()

    def test_add_is_refused_and_its_remedy_works(self):
        self.enter_job("--db", self.own)
        exit_status, _, stderr = self.run_in_process("add", "next")
        self.assertEqual((exit_status, self.other.exists()), (2, False))
        remedy = shlex.split(stderr.rpartition(": ")[2])
        self.assertEqual(self.run_in_process("add", "next", *remedy), (0, "", ""))
        self.assertEqual([job.name for job in status(db=self.own).jobs], ["next"])

    def test_database_that_the_command_chooses_is_accepted(self):
        self.enter_job("--db", self.own)
        self.assertEqual(self.run_in_process("add", "a", "--db", str(self.other))[0], 0)
        self.environment["LEASES_DB"] = str(self.folder / "third.db")
        self.assertEqual(self.run_in_process("add", "a")[0], 0)

    def test_other_spelling_of_the_workers_database_is_accepted(self):
        self.other.symlink_to(self.own)
        self.enter_job("--db", self.own)
        self.assertEqual(self.run_in_process("add", "next")[0], 0)

    def test_nested_worker_replaces_the_enclosing_one(self):
        self.enter_job("--db", self.own)
        self.run_in_process("add", "inner", "--db", str(self.other))
        self.enter_job()
        self.assertEqual(self.run_in_process("add", "next")[0], 0)

    @slow
    def test_add_inside_a_nested_run_is_refused(self):
        command = *LEASES, "run", "lock", *LEASES, "add", "next"
        result = self.run_in_process("work", "--db", self.own, "--attempts", "1", *command)
        self.assertEqual((result[0], status(db=self.other).jobs), (123, []))

    @slow
    def test_task_is_refused_unless_the_application_names_its_database(self):
        (self.folder / "app.py").write_text(APPLICATION)
        self.enter_job("--db", self.own)
        for name, expected in ("tasks", 2), ("fixed", 0):
            exit_status, _, stderr = self.leases("add", "--tasks", f"app:{name}", "next")
            self.assertEqual((exit_status, "worker" in stderr), (expected, bool(expected)), stderr)

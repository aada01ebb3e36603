"""Correct jobs survive a module that is half imported, and a deploy that deletes their release."""

import os
import shutil
import sys
import unittest
from types import ModuleType
from unittest import mock

import leasekit
import leases
from leasekit import add, result, status
from leasekit.agents.tools.arguments import is_model
from leasekit.testing import locks
from leasekit.util.context import current_task
from tests.support.commands import CommandTest
from tests.support.queues import QueueTestCase
from tests.support.slow import slow

OPTIONAL_MODULES = (
    "agents.mcp.server",
    "asyncio",
    "asyncpg",
    "leasekit.queue.tasks.task",
    "psycopg",
    "psycopg2.extensions",
    "pydantic.main",
)
PRELUDE = """
import contextlib, shutil, sys
sys.path.insert(0, "release")
import leasekit
assert "release" in leasekit.__file__
def deploy():
    shutil.rmtree("release")
"""


class HalfImportedTest(QueueTestCase):
    def test_module_that_another_thread_is_importing_counts_as_absent(self):
        def handler(held):
            self.assertIsNone(current_task())
            self.assertFalse(locks._has_asyncpg_transaction([held]))
            self.assertEqual(list(locks._find_sessions([held])), [])
            self.assertFalse(is_model(held))
            return (held.tool(once_per=[])(send)(),)  # a tuple could be a task

        def send():
            return "sent"

        add("job")
        with mock.patch.dict(sys.modules, {name: ModuleType(name) for name in OPTIONAL_MODULES}):
            self.work(handler, attempts=1)
        self.assertEqual(result("job"), ["sent"])


@slow
class DeployTest(CommandTest):
    def run_release(self, program):
        release = self.folder / "release"
        shutil.copytree(leasekit.__path__[0], release / "leasekit")
        shutil.copy(leases.__file__, release)
        return self.leases(program=(sys.executable, "-c", PRELUDE + program))

    def list_jobs(self):
        jobs = status("first", "second", db=self.db).jobs
        return [(job.state, job.attempts) for job in jobs]

    def test_first_effect_and_first_child_need_no_import(self):
        program = """
from leasekit.tasks import Tasks
tasks = Tasks()
@tasks.task(attempts=1)
def child():
    print("child")
@tasks.task(attempts=1)
def parent(held):
    deploy()
    held.effect("mail", lambda key: print("mail"))
    child.add()
parent.add()
tasks.work()
"""
        self.assertEqual(self.run_release(program), (0, "mail\nchild\n", ""))

    def test_hold_can_record_its_completion(self):
        program = """
with leasekit.hold("job", once=True):
    deploy()
"""
        self.assertEqual(self.run_release(program), (0, "", ""))

    def test_failing_hold_keeps_its_exception(self):
        program = """
with contextlib.suppress(KeyError), leasekit.hold("job"):
    deploy()
    raise KeyError
"""
        self.assertEqual(self.run_release(program), (0, "", ""))

    def test_first_effect_of_a_hold_loads_what_a_nested_one_needs(self):
        program = """
with leasekit.hold("job", once=True) as held:
    held.effect("outer", lambda key: deploy() or held.effect("inner", str))
"""
        self.assertEqual(self.run_release(program), (0, "", ""))

    @unittest.skipUnless(os.name == "posix", "work requires a POSIX system")
    def test_first_command_of_a_worker_needs_no_import(self):
        program = """
from leasekit.__main__ import main
from leasekit.queue.worker.loop import Worker
run = Worker.run
Worker.run = lambda *arguments: deploy() or run(*arguments)
leasekit.add("first")
sys.exit(main(["work", "-q", "true"]))
"""
        self.assertEqual(self.run_release(program), (0, "", ""))

    def test_worker_stops_instead_of_failing_the_jobs_that_need_an_import(self):
        program = """
def handler(held):
    if held.name == "mistaken":
        import missing_module
    with contextlib.suppress(FileNotFoundError):
        deploy()
    if held.name == "failing":
        raise ValueError
    held.tool(once_per=[])
leasekit.add("mistaken", "failing", "first", "second")
leasekit.work(handler, attempts=1)
"""
        exit_status, _, stderr = self.run_release(program)
        self.assertEqual(exit_status, 1)
        self.assertIn("start a worker of the new release", stderr.splitlines()[-1])
        self.assertEqual(self.list_jobs(), [("waiting", 0)] * 2)
        self.assertEqual(status(db=self.db).counts["given up"], 2)

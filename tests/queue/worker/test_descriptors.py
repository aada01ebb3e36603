"""A worker whose handlers have used up its file descriptors."""

import os
import sys
import unittest

from leasekit import add, status
from tests.support.commands import CommandTest
from tests.support.slow import slow

PRELUDE = """
import os, resource, leasekit
resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
def use_all():
    while True:
        leaked.append(os.open(os.devnull, os.O_RDONLY))
leaked = []
"""
LEAK = """
leasekit.work(lambda held: held.name == "a" and use_all() or open(os.devnull).close(), attempts=1)
"""
LEAK_BESIDE_OTHERS = """
import asyncio, leasekit.coroutines
async def handler(held):
    await asyncio.sleep(0 if held.name == "a" else 0.1)
    held.name == "a" and use_all() or open(os.devnull).close()
asyncio.run(leasekit.coroutines.work(handler, attempts=1))
"""
RETURN_THEM_LATER = """
import asyncio, leasekit.coroutines
async def handler(held):
    if held.name == "a":
        await asyncio.sleep(0.1)
        use_all()
    elif held.name == "b":
        await asyncio.sleep(0.5)
        for descriptor in leaked:
            os.close(descriptor)
    open(os.devnull).close()
asyncio.run(leasekit.coroutines.work(handler, attempts=1, concurrency=2))
"""


@slow
@unittest.skipUnless(os.name == "posix", "it requires POSIX")
class DescriptorTest(CommandTest):
    def run_worker(self, program):
        db = self.environment["LEASES_DB"]
        add(*"abcd", db=db)
        exit_status, _, self.stderr = self.leases(PRELUDE + program, program=(sys.executable, "-c"))
        jobs = status(*"abcd", db=db).jobs
        return exit_status, [(job.state, job.attempts) for job in jobs]

    def test_worker_counts_one_attempt_and_stops(self):
        self.assertEqual(self.run_worker(LEAK), (1, [("given up", 1)] + [("waiting", 0)] * 3))
        self.assertIn("ulimit -n", self.stderr.splitlines()[-1])

    def test_jobs_that_were_already_running_use_no_attempt(self):
        expected = [("given up", 1)] + [("waiting", 0)] * 3
        self.assertEqual(self.run_worker(LEAK_BESIDE_OTHERS), (1, expected))

    def test_worker_continues_if_a_running_job_returns_them(self):
        expected = [("given up", 1)] + [("done", 1)] * 3
        self.assertEqual(self.run_worker(RETURN_THEM_LATER), (0, expected))
        self.assertNotIn("requeued", self.run_in_process("log")[1])

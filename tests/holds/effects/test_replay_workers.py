"""The replay rule with workers that are killed, and the repairs that `status` prints."""

import json
import os
import shlex
import signal
import sys
import unittest

from leasekit import add, status
from tests.project.documentation import code_blocks
from tests.records.support import SchemaTestCase
from tests.support.commands import TIMEOUT_SECONDS
from tests.support.slow import slow

NAME = "ticket/42"
# Each argument is an act, which is printed, or "kill". "ACT!" kills the worker inside that act.
PROGRAM = """
import logging, os, signal, sys
from leasekit import hold, work
logging.disable()
def die():
    os.kill(os.getpid(), signal.SIGKILL)
def perform(word):
    print(word.rstrip("!"), flush=True)
    return word.endswith("!") and die()
def handle(held):
    held.require_replay(wait=0)
    for word in sys.argv[1:]:
        die() if word == "kill" else held.effect(word.rstrip("!"), lambda key: perform(word))
"""
WORKER = PROGRAM + "work(handle)"
HOLD = PROGRAM + f"with hold({NAME!r}, once=True) as held: handle(held)"
WAITING_WORKER = """
import math
from pathlib import Path
from leasekit import work
def handle(held):
    def delegate(key):
        Path("waiting").write_text("yes\\n")
        held.effect("voucher", print)
    held.require_replay(wait=math.inf)
    held.effect("delegate", delegate, repeat=True)
work(handle, grace=0.1)"""


@slow
@unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
class KilledWorkerTest(SchemaTestCase):
    def run_program(self, program, *path):
        """Return the acts that a process has performed, and let the next one start at once."""
        if program is WORKER:
            add(NAME, db=self.address)
        _, stdout, _ = self.leases(*path, program=(sys.executable, "-c", program))
        self.execute("UPDATE lease SET deadline = 1 WHERE deadline > 0 AND result IS NULL")
        return stdout.split()

    def state(self):
        return status(NAME, db=self.address).jobs[0].state

    def assert_worker(self, path, acts, state):
        self.assertEqual((self.run_program(WORKER, *path), self.state()), (acts, state))

    def show(self, *options):
        return self.leases("status", *options)[1]

    def list_repairs(self):
        lines = self.show(NAME).splitlines()
        return [shlex.split(line)[1:] for line in lines if line.startswith("    leases ")]

    def test_retry_stops_until_the_earlier_path_is_restored(self):
        self.assertEqual(self.run_program(WORKER, "refund", "kill"), ["refund"])
        self.assert_worker(["voucher"], [], "given up")
        self.assertIn(f"leases status {NAME}", self.show())
        remedies = code_blocks("docs/guides/effects.md", "text")[0]
        self.assertRegex(
            self.show(NAME), r"\nfor a loop .*allow_skipping.*--allow-skipping.*random"
        )
        self.assertEqual(self.show(NAME).rpartition("\n\n")[2], remedies)
        (job,) = json.loads(self.show(NAME, "--json"))["jobs"]
        self.assertTrue(job["details"]["steps"][0]["skipped"])
        self.leases(*self.list_repairs()[0])
        self.assert_worker(["refund", "mail"], ["mail"], "done")

    def test_open_act_is_resolved_before_the_new_path_can_be_accepted(self):
        self.assertEqual(self.run_program(WORKER, "refund!"), ["refund"])
        self.assert_worker(["voucher"], [], "unknown")
        _cancel, done, _again = self.list_repairs()
        self.leases(*done)
        self.assert_worker(["voucher"], [], "given up")
        _retry, _cancel, accept, _correct = self.list_repairs()
        self.leases(*accept)
        self.assert_worker(["voucher"], ["voucher"], "done")

    def test_hold_needs_no_command_to_return_to_its_path(self):
        self.assertEqual(self.run_program(HOLD, "refund", "kill"), ["refund"])
        self.assertEqual(self.run_program(HOLD, "voucher"), [])
        self.assertEqual([command[-1] for command in self.list_repairs()], ["--accept"])
        self.assertEqual((self.run_program(HOLD, "refund"), self.state()), ([], "done"))

    def test_shutdown_ends_the_wait_of_a_nested_act(self):
        self.run_program(WORKER, "refund", "kill")
        worker = self.start(program=(sys.executable, "-c", WAITING_WORKER))
        self.wait_for_text("waiting")
        worker.send_signal(signal.SIGTERM)
        self.assertEqual(worker.communicate(timeout=TIMEOUT_SECONDS)[0], "")
        (job,) = status(NAME, db=self.address).jobs
        self.assertEqual(job.state, "free again")
        self.assertRegex(job.reason, "the worker stopped: replay required.*'refund'")
        self.assert_worker(["refund"], [], "done")

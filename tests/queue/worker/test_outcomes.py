"""Combine a handler's ending with `limit`, an outage and a shutdown, in real worker processes.

Each row of SCENARIOS runs every ending on every executor. `tests.integration.postgres`
repeats the table on PostgreSQL.
"""

import json
import os
import sqlite3
import subprocess
import sys
import time
import unittest
from typing import NamedTuple

from leasekit import add, history, status, work
from tests.queue.worker.scripted_worker import LIMIT_SECONDS
from tests.support.holds import ROOT, TIMEOUT_SECONDS, HoldTestCase
from tests.support.slow import slow

EFFECT_PATIENCE_SECONDS = 4.5  # after a pause, a stopped `effect` has then given up waiting


class Expected(NamedTuple):
    ending: str | None  # the event that ends the first attempt
    detail: str  # part of its detail
    state: str  # once the queue is drained
    attempts: int


OWN = {
    "returns": Expected("succeeded", "published", "done", 1),
    "fails": Expected("failed", "", "done", 2),
    "cleans": Expected("failed", "staging directory was removed", "done", 2),
    "retries": Expected("requeued", "asked to wait", "done", 1),
    "gives_up": Expected("failed", "bad address", "given up", 1),
}
TIMED_OUT = dict.fromkeys(OWN, Expected("timed_out", "longer than", "done", 2))
STOPPED = dict.fromkeys(OWN, Expected("requeued", "the worker stopped", "done", 1))
KILLED = dict.fromkeys(OWN, Expected(None, "", "done", 1))
OUTAGE = dict.fromkeys([*OWN, "sends"], Expected("requeued", "database outage", "done", 1))
SENT = {**OWN, "sends": OWN["returns"]}
HELD_UP = {**OWN, "sends": Expected("requeued", "database held it up", "done", 1)}
LIMIT, GRACE = {"limit": LIMIT_SECONDS}, {"grace": 600}

# The workers' options, the steps that follow the start of the handlers, and the outcomes.
SCENARIOS = {
    "no_fault": ({}, "end", SENT),
    "brief_outage": ({}, "lock end pause unlock", SENT),
    "long_outage": ({"ttl": 1.5}, "lock stopped end pause unlock", OUTAGE),
    "limit": (LIMIT, "limit stopped end", TIMED_OUT),
    "limit_in_an_unrelated_outage": (LIMIT, "lock limit stopped end unlock", TIMED_OUT),
    "limit_in_an_outage_after_the_end": (
        LIMIT,
        "lock end ended pause limit outlast unlock",
        HELD_UP,
    ),
    "shutdown": (GRACE, "terminate uncounted end", SENT),
    "shutdown_and_kill": (GRACE, "terminate uncounted kill", KILLED),
    "limit_in_the_grace_period": (
        LIMIT | GRACE,
        "terminate uncounted limit stopped end",
        TIMED_OUT,
    ),
    "limit_after_the_grace_period": (
        LIMIT | {"grace": 0},
        "terminate stopped limit pause end",
        STOPPED,
    ),
    "shutdown_outage_and_limit": (
        LIMIT | GRACE,
        "lock terminate end ended pause limit outlast unlock",
        HELD_UP,
    ),
}


@slow
@unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
class OutcomeTableTest(HoldTestCase):
    maxDiff = None

    def connect(self):
        return sqlite3.connect(self.db, timeout=TIMEOUT_SECONDS)

    def lock_tables(self, connection):
        connection.execute("BEGIN IMMEDIATE")

    def check(self, options, steps, outcomes):
        expected = {
            f"{executor}-{ending}": outcome
            for executor in ("inline", "threads", "asyncio", "command")
            for ending, outcome in outcomes.items()
            if executor != "command" or ending not in ("retries", "gives_up")
        }
        self.names = list(expected)
        self.options = {"attempts": 2, "output": str(self.folder / "{name}.md")}
        self.start_jobs(options)
        for step in steps.split():
            getattr(self, f"step_{step}")()
        if "terminate" in steps:
            self.drain_with_new_worker()
        self.wait_until(lambda: {job.state for job in status().jobs} <= {"given up", "unknown"})

        self.assertEqual({name: self.observe(name, expected[name]) for name in expected}, expected)
        for name, outcome in expected.items():
            self.assertEqual((self.folder / f"{name}.started").read_text(), "\n", name)
            file = self.folder / f"{name}.md"
            is_from_first_attempt = file.exists() and file.read_text().strip() == "1"
            self.assertEqual(is_from_first_attempt, outcome.ending == "succeeded", name)

    def observe(self, name, expected):
        (job,) = status(name).jobs
        events = [each for each in history(name) if each.epoch == 1][1:]
        ending = next((each for each in events if not each.event.startswith("effect_")), None)
        kind, detail = (ending.event, ending.detail) if ending else (None, "")
        detail = expected.detail if expected.detail in detail else detail
        return Expected(kind, detail, job.state, job.attempts)

    def start_jobs(self, options):
        """Give each executor a worker and a queue. The inline one needs them for each job."""
        self.queues = {
            name: name if "inline" in name else name.split("-")[0] for name in self.names
        }
        add()
        self.connection = self.connect()
        self.addCleanup(self.connection.close)
        self.workers = [self.start_worker(queue, options) for queue in {*self.queues.values()}]
        self.addCleanup(self.step_kill)
        for worker in self.workers:
            self.assertEqual(worker.stdout.readline(), b"ready\n")
        for name, queue in self.queues.items():
            add(name, queue=queue)
        self.wait_for("started")

    def start_worker(self, queue, options):
        arguments = queue.split("-")[0], queue, json.dumps(self.options | options)
        worker = subprocess.Popen(
            [sys.executable, "-m", "tests.queue.worker.scripted_worker", *arguments],
            cwd=self.folder,
            env={**os.environ, "PYTHONPATH": str(ROOT), "TMPDIR": str(self.folder)},
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        self.addCleanup(worker.stdout.close)
        return worker

    def drain_with_new_worker(self):
        def finish(held):
            if held.name.endswith("-sends"):
                held.effect("mail", self.fail)  # its receipt must be stored
            held.output.write_text(str(held.epoch))

        for worker in self.workers:
            worker.wait(TIMEOUT_SECONDS)
        self.connection.execute("UPDATE lease SET deadline = 1 WHERE deadline > 0")
        self.connection.commit()
        work(dict.fromkeys(self.queues.values(), finish), **self.options)

    def wait_for(self, progress):
        files = [self.folder / f"{name}.{progress}" for name in self.names]
        self.wait_until(lambda: all(file.exists() for file in files))

    # ---- The steps

    def step_end(self):
        (self.folder / "go").touch()

    def step_lock(self):
        self.lock_tables(self.connection)

    def step_unlock(self):
        self.connection.rollback()

    def step_pause(self):
        time.sleep(1.5)  # longer than a worker's busy timeout

    def step_limit(self):
        (self.folder / "limit").touch()

    def step_outlast(self):
        time.sleep(EFFECT_PATIENCE_SECONDS)

    def step_stopped(self):
        self.wait_for("stopped")

    def step_ended(self):
        self.wait_for("ended")

    def step_uncounted(self):
        uncounted = {("running", 0)}
        self.wait_until(lambda: {(job.state, job.attempts) for job in status().jobs} == uncounted)

    def step_terminate(self):
        for worker in self.workers:
            worker.terminate()

    def step_kill(self):
        for worker in self.workers:
            worker.kill()
            worker.wait()
        (self.folder / "go").touch()  # for the commands, which outlive their worker
        for worker in self.workers:
            worker.stdout.read()


def new_test(scenario):
    def test(self):
        self.check(*scenario)

    return test


for name, scenario in SCENARIOS.items():
    setattr(OutcomeTableTest, f"test_{name}", new_test(scenario))

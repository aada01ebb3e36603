"""Children, unique jobs and cancelled holders of a lock, while workers are paused and killed.

    python3 -m unittest tests.faults.integration.test_task_families

The tasks append to a journal, which is compared with what `add` has acknowledged and with what is
stored. The workers serve different queues, so they hand their locks over. Set CHAOS_SEED to use
another schedule of faults.
"""

import json
import logging
import math
import os
import random
import sys
import tempfile
import time
import unittest
from collections import Counter, defaultdict
from contextlib import ExitStack, suppress
from itertools import pairwise
from pathlib import Path

from leasekit import Done, add, cancel, result
from leasekit.backends.base import clock
from leasekit.tasks import Tasks
from tests.faults.integration.task_faults import TTL_SECONDS, inject_faults
from tests.integration.support.fork_server import forked
from tests.integration.support.sql_process_databases import POSTGRESQL, SQLITE, lease_database
from tests.support.supervisor import Supervisor, WorkerProcess, wait_until

QUEUES = ["default", "east"], ["default", "west"], ["default"]  # of each worker
CHILDREN = 6
PAGES = 2
COUNT_OPEN = "SELECT count(*) FROM leases_queue WHERE state = 'open'"
LIST_EVENTS = "SELECT name, kind FROM leases_event"
LIST_STATES = "SELECT name, state FROM leases_queue"


def define_tasks(journal):
    def note(*entry):
        with open(journal, "a", encoding="ascii") as file:
            file.write(json.dumps(entry) + "\n")

    def work_alone(held, lock):
        """Only a function that ends within its first lease is sure to have had the lock."""
        started = time.monotonic()
        time.sleep(0.04)
        ended = time.monotonic()
        if clock() < held._claim.lease.deadline:
            note("alone", lock, started, ended)
        return started

    tasks = Tasks(keep=0)  # so that only the rule for children keeps one from being added again

    @tasks.task(backoff=0)
    def child(held, parent, number):
        note("child", held.name, held.epoch, parent, number)

    @tasks.task(backoff=0)
    def parent(held):
        for number in range(CHILDREN):
            child.add(held.name, number)
            time.sleep(0.02)

    @tasks.task(unique=True, backoff=0, keep=math.inf)
    def reindex(held, page):
        return work_alone(held, f"page/{page}")

    @tasks.task(name="east", queue="east", lock="ledger", backoff=0)
    @tasks.task(name="west", queue="west", lock="ledger", backoff=0)
    def post(held):
        if held.epoch == 1 and held.name.endswith(tuple("01234567")):
            with suppress(Done):
                cancel(held.name)
            note("cancelled")
        work_alone(held, "ledger")

    return tasks


def run_worker(journal, queues):
    logging.disable()
    define_tasks(journal).work(queues=queues, forever=True, concurrency=4, ttl=TTL_SECONDS)


class FamilyChaosTests:
    def test_children_unique_jobs_and_locks_survive_pauses_and_kills(self):
        def add_job(task, *arguments):
            called_at = time.monotonic()
            definition = tasks._catalog.tasks[task]
            return tasks._new_task(definition).add(*arguments), called_at

        def add_jobs(rng):
            jobs = [add_job(task) for task in ("parent", "east", "west") * 3]
            return jobs + [add_job("reindex", rng.randrange(PAGES)) for _ in range(12)]

        seed = int(os.environ.get("CHAOS_SEED") or 1)
        with ExitStack() as stack:
            journal = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "journal"
            leases = stack.enter_context(lease_database(self.engine))
            workers = Supervisor(lambda *each: WorkerProcess(forked(run_worker, *each)))
            stack.callback(workers.close)
            tasks = define_tasks(journal)
            stack.callback(tasks._database.find().close)
            add()
            for queues in QUEUES:
                workers.start(journal, queues)
            added, faults = inject_faults(workers, add_jobs, random.Random(seed))
            wait_until(lambda: leases.execute(COUNT_OPEN) == [(0,)], "the queue is drained")
            self.assertEqual(workers.crashes(), [])
            events, states = Counter(leases.execute(LIST_EVENTS)), dict(leases.execute(LIST_STATES))
            entries = defaultdict(list)
            for kind, *entry in map(json.loads, journal.read_text("ascii").splitlines()):
                entries[kind].append(entry)
            kinds = Counter((name.partition("/")[0], kind) for name, kind in events.elements())
            print(f"\n{self.id()} with seed {seed}: {dict(faults)}, {dict(kinds)}", file=sys.stderr)
            self.check_unique(
                [each for each in added if each[0].startswith("reindex")], states, kinds
            )
        self.check_children(
            [name for name, _ in added if name.startswith("parent")], events, entries["child"]
        )
        self.check_locks(entries["alone"])
        self.assertGreater(kinds["parent", "add_skipped"], 0)
        self.assertGreater(kinds["child", "forgotten"], 0)
        self.assertGreater(len(entries["cancelled"]), 0)

    def check_children(self, parents, events, calls):
        grants = Counter((name, epoch) for name, epoch, *_ in calls)
        self.assertEqual([grant for grant, count in grants.items() if count > 1], [])
        names = defaultdict(set)
        for name, _, *arguments in calls:
            names[*arguments].add(name)
        for parent in parents:
            self.assertTrue(events[parent, "succeeded"] or events[parent, "given_up"], parent)
            for number in range(CHILDREN if events[parent, "succeeded"] else 0):
                (name,) = names[parent, number]
                self.assertTrue(events[name, "succeeded"] or events[name, "given_up"], name)
                self.assertLessEqual(events[name, "succeeded"], 1, name)

    def check_unique(self, added, states, kinds):
        for name, called_at in added:
            if states[name] != "given up":
                self.assertGreater(result(name), called_at, "its run began before its add")
        self.assertLess(kinds["reindex", "succeeded"], len(added))

    def check_locks(self, runs):
        for (lock, _, ended), (next_lock, next_started, _) in pairwise(sorted(runs)):
            self.assertTrue(lock != next_lock or ended < next_started, f"two had {lock}")
        self.assertEqual(len({lock for lock, *_ in runs}), PAGES + 1)


class SQLiteTest(FamilyChaosTests, unittest.TestCase):
    engine = SQLITE


class PostgresTest(FamilyChaosTests, unittest.TestCase):
    engine = POSTGRESQL

"""Three workers of tasks, with two versions of a schedule, are paused and killed at random.

    python3 -m unittest tests.faults.integration.test_tasks

Each job of a lock adds to that lock's counter in several fenced transactions, each of which reads
and then writes without a lock of its own. Set CHAOS_SEED to use another schedule of faults.
"""

import logging
import os
import random
import sys
import time
import unittest
from collections import Counter
from contextlib import ExitStack, closing
from itertools import groupby

from leasekit import add, sql
from leasekit.tasks import Tasks
from tests.faults.integration.task_faults import TTL_SECONDS, inject_faults
from tests.integration.support.fork_server import forked
from tests.integration.support.sql_process_databases import (
    POSTGRESQL,
    SQLITE,
    application_database,
    lease_database,
)
from tests.support.supervisor import Supervisor, WorkerProcess, wait_until

INTERVALS = 0.2, 0.2, 0.3  # of each worker's schedule
LOCKS = 3
STEPS = 3
CREATE_ENTRY = """
CREATE TABLE entry (number {serial} PRIMARY KEY, lock_key int, job text, epoch bigint, total int)
"""
LIST_ENTRIES = "SELECT job, epoch, total FROM entry WHERE lock_key = {} ORDER BY number"
LIST_EVENTS = "SELECT name, kind FROM leases_event"
COUNT_OPEN = "SELECT count(*) FROM leases_queue WHERE state = 'open' AND task <> 'tick'"


def define_tasks(application, interval):
    tasks = Tasks(keep=0)  # so that a late worker cannot rely on a run's name
    tasks.task(name="tick", every=interval)(lambda held: None)

    @tasks.task
    def report(held, name, state, reason, arguments):
        pass

    @tasks.task(lock="counter/{key}", on_give_up=report)
    def count(held, key):
        with closing(application.connect()) as connection:
            for step in range(STEPS):
                sql.fence(connection, held)
                if sql.record_once(connection, held, f"step/{step}"):
                    query = f"SELECT coalesce(max(total), 0) FROM entry WHERE lock_key = {key}"
                    (total,) = connection.execute(query).fetchone()
                    time.sleep(0.005)
                    values = f"{key}, '{held.name}', {held.epoch}, {total + 1}"
                    connection.execute(
                        f"INSERT INTO entry (lock_key, job, epoch, total) VALUES ({values})"
                    )
                connection.commit()
                time.sleep(0.005)

    return tasks, count


def run_worker(application, interval):
    logging.disable()
    tasks, _ = define_tasks(application, interval)
    tasks.work(forever=True, concurrency=2, ttl=TTL_SECONDS)


class TaskChaosTests:
    def test_locks_and_schedules_survive_pauses_and_kills(self):
        def add_jobs(rng):
            return [count.add(rng.randrange(LOCKS)) for _ in range(16)]

        seed = int(os.environ.get("CHAOS_SEED") or 1)
        with ExitStack() as stack:
            leases = stack.enter_context(lease_database(self.engine))
            application = stack.enter_context(application_database(self.engine, CREATE_ENTRY))
            workers = Supervisor(lambda *each: WorkerProcess(forked(run_worker, *each)))
            stack.callback(workers.close)
            tasks, count = define_tasks(application, 1)
            stack.callback(tasks._database.find().close)
            add()
            for interval in INTERVALS:
                workers.start(application, interval)
            names, faults = inject_faults(workers, add_jobs, random.Random(seed))
            wait_until(lambda: leases.execute(COUNT_OPEN) == [(0,)], "the queue is drained")
            self.assertEqual(workers.crashes(), [])
            events = Counter(leases.execute(LIST_EVENTS))
            entries = [application.execute(LIST_ENTRIES.format(key)) for key in range(LOCKS)]
        kinds = Counter((name.partition("/")[0], kind) for name, kind in events.elements())
        print(f"\n{self.id()} with seed {seed}: {dict(faults)}, {dict(kinds)}", file=sys.stderr)
        self.check_locks(names, events, entries)
        self.assertGreater(kinds["count", "taken_over"], 0)
        self.assertEqual(kinds["report", "succeeded"], kinds["count", "given_up"])
        self.assertGreater(kinds["tick", "forgotten"], 3)
        repeated = [
            key for key, n in events.items() if key[1] in ("succeeded", "forgotten") and n > 1
        ]
        self.assertEqual(repeated, [])

    def check_locks(self, names, events, entries):
        for rows in entries:
            self.assertEqual([total for *_, total in rows], list(range(1, len(rows) + 1)))
            holders = [holder for holder, _ in groupby(row[:2] for row in rows)]
            self.assertEqual(len(holders), len(set(holders)), "a holder wrote after the next one")
        step_counts = Counter(job for rows in entries for job, *_ in rows)
        for name in names:
            self.assertTrue(events[name, "given_up"] or step_counts[name] == STEPS, name)
            self.assertEqual(events[name, "given_up"] + events[name, "succeeded"], 1, name)


class SQLiteTest(TaskChaosTests, unittest.TestCase):
    engine = SQLITE


class PostgresTest(TaskChaosTests, unittest.TestCase):
    engine = POSTGRESQL

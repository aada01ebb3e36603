"""Chaos tests on SQLite: another process locks the file, or workers are paused at random.

    python3 -m unittest tests.faults.integration.test_sqlite

Set CHAOS_SEED to reproduce the timing of the pauses.
"""

import os
import random
import sqlite3
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final

from tests.faults.stress.support import ServiceTestCase
from tests.integration.support import chaos
from tests.support.supervisor import WorkerProcess

CHAOS_SECONDS: Final = 60.0


class LockedDatabaseTest(chaos.OutageTestCase):
    """Another connection holds the write lock."""

    @contextmanager
    def outage(self) -> Iterator[None]:
        with closing(sqlite3.connect(self.db, timeout=60, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            yield


class ServiceTest(ServiceTestCase):
    """Every kind of concurrent worker is paused, killed, and terminated with and without grace."""

    def test_payloads_and_results_stay_correct(self) -> None:
        self.assert_round_passes()


class PausedWorkersTest(chaos.ChaosTestCase):
    """Workers are paused and resumed at random, including during transactions."""

    def test_all_jobs_complete_and_all_workers_exit(self) -> None:
        seed = int(os.environ.get("CHAOS_SEED") or random.randrange(10**6))
        print(f"CHAOS_SEED={seed}", file=sys.stderr)
        rng = random.Random(seed)
        deadline = time.monotonic() + CHAOS_SECONDS
        self.add_jobs(150)
        self.start_workers(attempts=5)
        while time.monotonic() < deadline:
            time.sleep(0.1)
            action = rng.choice((WorkerProcess.pause, WorkerProcess.resume, WorkerProcess.resume))
            action(rng.choice(self.workers))
        for worker in self.workers:
            worker.resume()
        self.assert_workers_exit(0, 76, may_give_up=True)  # 76: the lease was taken over
        self.assert_attempts_have_causes()
        self.assertEqual(
            self.leases("retry", "--all")[0], 0
        )  # the long jobs can be paused in every attempt
        self.start_worker("work")
        self.assert_workers_exit(0)
        self.assert_all_done()

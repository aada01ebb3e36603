"""Test `leasekit.sql` with worker processes that are stopped or killed, on SQLite and PostgreSQL.

python3 -m unittest tests.integration.drivers.test_sql_processes
"""

import os
import random
import signal
import tempfile
import time
import unittest
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import count, product
from pathlib import Path
from typing import Any, Final
from unittest import mock

from leasekit import add
from leasekit.backends.retry import RetryPolicy
from tests.integration.drivers import sql_process_drivers as drivers
from tests.integration.drivers.sql_process_worker import (
    ITEMS,
    NAME,
    Event,
    Mode,
    Plan,
    Protection,
    ScriptedWorker,
)
from tests.integration.support import sql_process_contention as contention
from tests.integration.support.fork_server import forked
from tests.integration.support.sql_process_databases import (
    POSTGRESQL,
    SQLITE,
    application_database,
    lease_database,
)
from tests.support.supervisor import TIMEOUT_SECONDS, Supervisor, WorkerProcess, wait_until

# A deadline of 0 would look like the result of `reconcile`.
EXPIRE_LEASE: Final = "UPDATE lease SET deadline = 1"
# On PostgreSQL, whether a `fence` call is waiting for another transaction.
IS_FENCE_BLOCKED: Final = """
SELECT 1 FROM pg_stat_activity WHERE datname = current_database()
AND cardinality(pg_blocking_pids(pid)) > 0 AND query LIKE '%INSERT INTO leases_fence%'
"""
LEASE_SETUPS: Final = list(product(Mode, (SQLITE, POSTGRESQL)))

# What a worker reports for its transaction.
COMMIT: Final = [Event.BEFORE_COMMIT, Event.AFTER_COMMIT]
WROTE: Final = [Event.BEFORE_FENCE, Event.FENCED, Event.WRITING, *COMMIT]
SKIPPED: Final = [Event.BEFORE_FENCE, Event.FENCED, Event.SKIPPING, *COMMIT]
WROTE_UNFENCED: Final = [Event.BEFORE_FENCE, Event.WRITING, *COMMIT]
REJECTED_BY_FENCE: Final = [Event.BEFORE_FENCE, Event.REJECTED]


class ProcessTestCase(unittest.TestCase):
    def setUp(self) -> None:
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.enter_context = stack.enter_context


class TakeoverTestCase(ProcessTestCase):
    """Worker A is interrupted, its lease expires, and worker B takes over."""

    engine: str
    transaction: Callable[..., Any]

    def prepare(
        self, mode: Mode, lease_engine: str, protection: Protection = Protection.FENCE_AND_RECORD
    ) -> None:
        self.mode, self.protection = mode, protection
        self.leases = self.enter_context(lease_database(lease_engine))
        self.database = self.enter_context(application_database(self.engine, drivers.CREATE_ORDERS))
        if mode is not Mode.HOLD:
            add(NAME)

    def start(self, name: str, pause_at: Event | None = None) -> ScriptedWorker:
        plan = Plan(name, self.transaction, self.database, self.mode, self.protection, pause_at)
        worker = ScriptedWorker(plan)
        self.addCleanup(worker.close)
        if pause_at:
            worker.wait_for(pause_at)
        return worker

    def start_and_stop(self, point: Event) -> ScriptedWorker:
        """Return worker A, stopped at `point` with an expired lease."""
        a = self.start("A", point)
        a.pause()
        a.end_pause()  # from now on, only SIGSTOP holds it back
        self.leases.execute(EXPIRE_LEASE)
        return a

    def start_and_kill(self, point: Event) -> ScriptedWorker:
        """Return worker A, killed at `point` with an expired lease."""
        a = self.start("A", point)
        self.assertEqual(a.kill(), -signal.SIGKILL)
        self.leases.execute(EXPIRE_LEASE)
        return a

    def start_blocked_successor(self) -> ScriptedWorker:
        """Return worker B, once it has the lease and is waiting for A's transaction."""
        b = self.start("B")
        b.wait_for(Event.BEFORE_FENCE)
        if self.engine == SQLITE:
            b.wait_for(Event.LOCKED_OUT)
        else:
            wait_until(lambda: self.database.execute(IS_FENCE_BLOCKED), "B is blocked in fence")
        self.assert_rows_by()
        return b

    def assert_rows_by(self, *workers: str) -> None:
        rows = self.database.execute("SELECT worker, item FROM orders")
        self.assertCountEqual(rows, product(workers, ITEMS))

    def assert_completed_by(self, worker: ScriptedWorker) -> None:
        ((owner, epoch, result),) = self.leases.execute("SELECT owner, epoch, result FROM lease")
        self.assertEqual((int(owner.rpartition(":")[2]), epoch, result), (worker.pid, 2, "done"))
        if self.mode is not Mode.HOLD:
            jobs = self.leases.execute("SELECT state, attempts FROM leases_queue")
            self.assertEqual(jobs, [("done", 2)])


class DriverTests:
    """The scenarios for one driver.

    Running each in all LEASE_SETUPS would take too long, so they rotate. Each driver meets every
    setup in the first six scenarios, and each scenario meets every setup across the drivers.
    """

    _driver_numbers = count()

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        cls.driver_number = next(cls._driver_numbers)

    def prepare_scenario(
        self, number: int, protection: Protection = Protection.FENCE_AND_RECORD
    ) -> None:
        self.prepare(*LEASE_SETUPS[(self.driver_number + number) % len(LEASE_SETUPS)], protection)

    def test_worker_stopped_before_the_fence_is_rejected(self) -> None:
        self.prepare_scenario(0)
        a = self.start_and_stop(Event.BEFORE_FENCE)
        b = self.start("B")
        self.assertEqual(b.finish(), WROTE)
        a.resume()
        self.assertEqual(a.finish(), [*REJECTED_BY_FENCE, Event.LOST])
        self.assert_rows_by("B")
        self.assert_completed_by(b)

    def test_worker_stopped_before_the_commit_blocks_its_successor_and_then_commits(self) -> None:
        self.prepare_scenario(1)
        a = self.start_and_stop(Event.BEFORE_COMMIT)
        b = self.start_blocked_successor()
        a.resume()
        self.assertEqual((a.finish(), b.finish()), ([*WROTE, Event.LOST], SKIPPED))
        self.assert_rows_by("A")
        self.assert_completed_by(b)

    def test_step_of_a_worker_stopped_after_the_commit_is_skipped(self) -> None:
        self.prepare_scenario(2)
        a = self.start_and_stop(Event.AFTER_COMMIT)
        b = self.start("B")
        self.assertEqual(b.finish(), SKIPPED)
        a.resume()
        self.assertEqual(a.finish(), [*WROTE, Event.LOST])
        self.assert_rows_by("A")
        self.assert_completed_by(b)

    def test_step_of_a_worker_killed_before_the_fence_is_performed(self) -> None:
        self.prepare_scenario(3)
        self.start_and_kill(Event.BEFORE_FENCE)
        b = self.start("B")
        self.assertEqual(b.finish(), WROTE)
        self.assert_rows_by("B")
        self.assert_completed_by(b)

    def test_step_of_a_worker_killed_before_the_commit_is_repeated(self) -> None:
        self.prepare_scenario(4)
        a = self.start_and_kill(Event.BEFORE_COMMIT)
        b = self.start("B")
        self.assertEqual((a.events, b.finish()), (WROTE[:-1], WROTE))
        self.assert_rows_by("B")
        self.assert_completed_by(b)

    def test_step_of_a_worker_killed_after_the_commit_is_skipped(self) -> None:
        self.prepare_scenario(5)
        a = self.start_and_kill(Event.AFTER_COMMIT)
        b = self.start("B")
        self.assertEqual((a.events, b.finish()), (WROTE, SKIPPED))
        self.assert_rows_by("A")
        self.assert_completed_by(b)

    def test_killing_a_stopped_worker_frees_its_blocked_successor(self) -> None:
        self.prepare_scenario(6)
        a = self.start_and_stop(Event.BEFORE_COMMIT)
        b = self.start_blocked_successor()
        a.kill()
        self.assertEqual(b.finish(), WROTE)
        self.assert_rows_by("B")
        self.assert_completed_by(b)

    def test_fence_alone_rejects_a_stale_worker_before_its_successor_has_fenced(self) -> None:
        # The application's database knows nothing of B yet, so only the confirmation can reject A.
        self.prepare_scenario(7, Protection.FENCE)
        a = self.start_and_stop(Event.BEFORE_FENCE)
        b = self.start("B", pause_at=Event.BEFORE_FENCE)
        a.resume()
        a.wait_for(Event.LOST)
        b.end_pause()
        reports = a.finish(), b.finish()
        self.assert_rows_by("B")
        self.assertEqual(reports, ([*REJECTED_BY_FENCE, Event.LOST], WROTE))
        self.assert_completed_by(b)

    # ---- The control. A worker that is killed before its commit cannot cause a duplicate.

    def assert_unfenced_stop_duplicates(self, point: Event) -> None:
        a = self.start_and_stop(point)
        if point is Event.BEFORE_COMMIT and self.engine == SQLITE:
            b = self.start_blocked_successor()  # the file lock only delays the duplicate
        else:
            b = self.start("B")
            b.finish()
        a.resume()
        self.assertEqual((a.finish(), b.finish()), ([*WROTE_UNFENCED, Event.LOST], WROTE_UNFENCED))
        self.assert_rows_by("A", "B")
        self.assert_completed_by(b)

    def test_unfenced_worker_stopped_before_writing_duplicates_the_rows(self) -> None:
        self.prepare_scenario(0, Protection.NONE)
        self.assert_unfenced_stop_duplicates(Event.BEFORE_FENCE)

    def test_unfenced_worker_stopped_before_the_commit_duplicates_the_rows(self) -> None:
        self.prepare_scenario(1, Protection.NONE)
        self.assert_unfenced_stop_duplicates(Event.BEFORE_COMMIT)

    def test_unfenced_worker_stopped_after_the_commit_duplicates_the_rows(self) -> None:
        self.prepare_scenario(2, Protection.NONE)
        self.assert_unfenced_stop_duplicates(Event.AFTER_COMMIT)

    def test_unfenced_worker_killed_after_the_commit_duplicates_the_rows(self) -> None:
        self.prepare_scenario(5, Protection.NONE)
        a = self.start_and_kill(Event.AFTER_COMMIT)
        b = self.start("B")
        self.assertEqual((a.events, b.finish()), (WROTE_UNFENCED, WROTE_UNFENCED))
        self.assert_rows_by("A", "B")
        self.assert_completed_by(b)


class SQLite3Test(DriverTests, TakeoverTestCase):
    engine, transaction = SQLITE, staticmethod(drivers.with_sqlite3)


class PsycopgTest(DriverTests, TakeoverTestCase):
    engine, transaction = POSTGRESQL, staticmethod(drivers.with_psycopg)


class AsyncPsycopgTest(DriverTests, TakeoverTestCase):
    engine, transaction = POSTGRESQL, staticmethod(drivers.with_async_psycopg)


class SessionOnSQLiteTest(DriverTests, TakeoverTestCase):
    engine, transaction = SQLITE, staticmethod(drivers.with_session)


class SessionOnPostgresTest(DriverTests, TakeoverTestCase):
    engine, transaction = POSTGRESQL, staticmethod(drivers.with_session)


class AsyncSessionOnAiosqliteTest(DriverTests, TakeoverTestCase):
    engine, transaction = SQLITE, staticmethod(partial(drivers.with_async_session, "aiosqlite"))


class AsyncSessionOnPsycopgTest(DriverTests, TakeoverTestCase):
    engine, transaction = POSTGRESQL, staticmethod(partial(drivers.with_async_session, "psycopg"))


class AsyncSessionOnAsyncpgTest(DriverTests, TakeoverTestCase):
    engine, transaction = POSTGRESQL, staticmethod(partial(drivers.with_async_session, "asyncpg"))


class DjangoOnSQLiteTest(DriverTests, TakeoverTestCase):
    engine, transaction = SQLITE, staticmethod(drivers.with_django)


class DjangoOnPostgresTest(DriverTests, TakeoverTestCase):
    engine, transaction = POSTGRESQL, staticmethod(drivers.with_django)


class IdleTimeoutTest(TakeoverTestCase):
    engine = POSTGRESQL

    def test_timeout_frees_the_successor_of_a_worker_that_stays_stopped(self) -> None:
        self.prepare(Mode.JOB, POSTGRESQL)
        self.transaction = drivers.with_psycopg_and_idle_timeout
        a = self.start_and_stop(Event.BEFORE_COMMIT)
        self.transaction = drivers.with_psycopg
        b = self.start("B")
        self.assertEqual(b.finish(), WROTE)
        self.assertTrue(a.is_paused())
        self.assert_rows_by("B")
        a.resume()
        self.assertEqual(a.finish(), [*WROTE[:-1], Event.DISCONNECTED, Event.LOST])
        self.assert_rows_by("B")
        self.assert_completed_by(b)


class ContentionTest(contention.JournalAssertions, ProcessTestCase):
    """Queue workers with a short TTL are stopped, resumed and killed at random.

    The seed determines the signals and the simulated work, but not the scheduling.
    """

    SECONDS = 7
    WORKERS = 4
    MIN_OPEN_JOBS = 12

    def test_sqlite(self) -> None:
        self.run_contention(SQLITE, seed=1)

    def test_postgres(self) -> None:
        self.run_contention(POSTGRESQL, seed=2)

    def test_postgres_with_the_leases_in_the_same_database(self) -> None:
        self.run_contention(POSTGRESQL, seed=3, has_one_database=True)

    def run_contention(self, engine: str, seed: int, *, has_one_database: bool = False) -> None:
        self.seed, self.random = seed, random.Random(seed)
        self.leases = self.enter_context(lease_database(engine))
        self.database = self.enter_context(application_database(engine, *contention.TABLES))
        if has_one_database:
            self.leases = self.database
            self.enter_context(mock.patch.dict(os.environ, LEASES_DB=self.database.url))
        directory = self.enter_context(tempfile.TemporaryDirectory(prefix="leases-test-"))
        self.reports = contention.Reports(Path(directory, "reports"))
        self.jobs: list[str] = []
        self.supervisor = Supervisor(self.launch_worker)
        self.addCleanup(self.supervisor.close)
        self.killed: set[int] = set()
        self.add_jobs(self.MIN_OPEN_JOBS)
        for _ in range(self.WORKERS):
            self.supervisor.start()

        end = time.monotonic() + self.SECONDS
        while time.monotonic() < end or not self.has_exercised_the_fence():
            self.assertLess(time.monotonic(), end + TIMEOUT_SECONDS, "the signals had no effect")
            self.disrupt_workers()
            self.add_jobs(self.MIN_OPEN_JOBS - self.count_open_jobs())
        wait_until(lambda: self.count_open_jobs() == 0, "the queue is drained")
        for worker in self.supervisor.current:
            worker.terminate()
        for worker in self.supervisor.current:
            self.assertIn(worker.wait(), (0, -signal.SIGTERM))  # the latter if it was starting

        self.assert_jobs_are_done_and_stored()

    def launch_worker(self) -> WorkerProcess:
        number = len(self.supervisor.started)
        process = forked(contention.main, self.database, self.reports, number, self.seed)
        return WorkerProcess(process)

    def add_jobs(self, number: int) -> None:
        """Add jobs, of which every other one calls `seal`. No worker may be stopped."""
        for _ in range(number):
            name, must_seal = f"job/{len(self.jobs)}", len(self.jobs) % 2 == 0
            RetryPolicy(TIMEOUT_SECONDS).call(partial(add, name, payload=must_seal))
            self.jobs.append(name)

    def count_open_jobs(self) -> int:
        return self.leases.execute("SELECT count(*) FROM leases_queue WHERE state = 'open'")[0][0]

    def disrupt_workers(self) -> None:
        """Stop two workers, and resume or kill each after a time that usually exceeds the TTL.

        A stopped worker can hold any lock, so this method must not use either database.
        """
        victims = self.random.sample(self.supervisor.current, 2)
        for worker in victims:
            time.sleep(self.random.uniform(0, 0.15))
            self.assertTrue(worker.pause(), "the worker has exited")
        time.sleep(contention.TTL_SECONDS / 2)
        for worker in victims:
            time.sleep(self.random.uniform(0, contention.TTL_SECONDS))
            if self.random.random() < 0.25:
                self.assertEqual(worker.kill(), -signal.SIGKILL)
                self.killed.add(self.supervisor.started.index(worker))
                self.supervisor.replace(worker)
            else:
                worker.resume()

    def has_exercised_the_fence(self) -> bool:
        """Return whether a worker was killed, one was rejected, and a job was written by two."""
        attempts = {(entry.job, entry.epoch) for entry in self.read_journal()}
        has_takeover = len(attempts) > len({job for job, _ in attempts})
        return bool(self.killed and self.reports.read("rejected") and has_takeover)

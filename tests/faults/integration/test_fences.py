"""Stop workers inside fenced transactions while others continue, on SQLite and PostgreSQL.

    python3 -m unittest tests.faults.integration.test_fences

The server has its default settings, and the backoff is the real one. Set CHAOS_SEED to reproduce
the steps in which the workers are stopped.
"""

import logging
import os
import random
import signal
import sqlite3
import sys
import tempfile
import time
import unittest
from collections import Counter
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from leasekit import add, work
from tests.integration.support import sql_process_contention as contention
from tests.integration.support.fork_server import forked
from tests.integration.support.sql_process_databases import (
    POSTGRESQL,
    SQLITE,
    application_database,
    lease_database,
)
from tests.support.attempts import check_counted_attempts, report_pauses
from tests.support.supervisor import TIMEOUT_SECONDS, Supervisor, WorkerProcess, wait_until

TTL_SECONDS = 1.0
BUSY_TIMEOUT_SECONDS = 1.0  # of the application's SQLite connections
MIN_PAUSE_SECONDS = 3 * TTL_SECONDS
ATTEMPTS = 3
RUNNING_WORKERS = 2  # that are not stopped; every worker has one slot
UNRELATED_JOBS = 3  # added during each pause
POLL_SECONDS = 0.05  # for conditions that open a connection
LIST_BLOCKERS = "SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity"
LIST_FAILURES = """
SELECT name, kind, detail FROM leases_event WHERE kind IN ('failed', 'timed_out', 'given_up')
ORDER BY number
"""


class Pause(NamedTuple):
    """A worker's report that it is inside a fenced transaction, and waits to be stopped."""

    job: str
    worker: int
    backend_pid: int | None  # on PostgreSQL


class PausingJobRun(contention.JobRun):
    """If a job's name ends in a step, the first attempt to write it waits before the commit."""

    def before_commit(self, entry):
        if entry.job.endswith(entry.action) and not self._is_released():
            info = getattr(self._connection, "info", None)
            self._reports.append("pause", Pause(entry.job, entry.worker, info and info.backend_pid))
            wait_until(self._is_released, "the test has stopped and resumed this worker")

    def _is_released(self):
        return self._held.name in self._reports.read("released")


def serve(database, reports, folder, worker, seed):
    """Serve the queue until SIGTERM."""

    def connect():
        if database.engine == SQLITE:
            return sqlite3.connect(database.name, timeout=BUSY_TIMEOUT_SECONDS)
        return database.connect()

    def handler(held):
        try:
            with closing(connect()) as connection:
                PausingJobRun(database, connection, reports, held, worker, seed).run()
        except Exception as error:
            contention.report_error(reports, held, error)
            raise

    logging.disable()  # takeovers are expected, and the handler reports its own errors
    report_pauses(folder)
    work(handler, forever=True, grace=TIMEOUT_SECONDS, attempts=ATTEMPTS, ttl=TTL_SECONDS)


class PausedTransactionTest(contention.JournalAssertions, unittest.TestCase):
    """Each pause lasts until its job would have been given up if waits for a lock had counted."""

    def test_sqlite(self):
        self.prepare(SQLITE)
        for signum in signal.SIGKILL, signal.SIGCONT:  # only one worker can have the write lock
            self.run_round(signum)
        self.verify()

    def test_postgres(self):
        self.prepare(POSTGRESQL)
        self.run_round(signal.SIGKILL, signal.SIGCONT)  # the successors occupy every free slot
        self.verify()

    def test_postgres_with_the_leases_in_the_same_database(self):
        self.prepare(POSTGRESQL, has_one_database=True)
        self.run_round(signal.SIGCONT, signal.SIGKILL)
        self.verify()

    def prepare(self, engine, *, has_one_database=False):
        self.seed = int(os.environ.get("CHAOS_SEED") or random.randrange(10**6))
        print(f"CHAOS_SEED={self.seed}", file=sys.stderr)
        self.random = random.Random(self.seed)
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.database = stack.enter_context(application_database(engine, *contention.TABLES))
        if has_one_database:
            self.leases = self.database
            stack.enter_context(mock.patch.dict(os.environ, LEASES_DB=self.database.url))
        else:
            self.leases = stack.enter_context(lease_database(engine))
        self.folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="leases-test-"))
        self.reports = contention.Reports(Path(self.folder, "reports"))
        self.supervisor = stack.enter_context(closing(Supervisor(self.launch_worker)))
        self.jobs, self.killed = [], set()

    def launch_worker(self):
        number = len(self.supervisor.started)
        process = forked(serve, self.database, self.reports, self.folder, number, self.seed)
        return WorkerProcess(process)

    def add_job(self, suffix="unrelated"):
        """Add a job and return its name. Every other job calls `seal`."""
        name = f"job/{len(self.jobs)}/{suffix}"
        add(name, payload=(self.seed + len(self.jobs)) % 2 == 0)
        self.jobs.append(name)
        return name

    def run_round(self, *signums):
        """Stop one worker for each signal, which later ends its pause, and drain the queue."""
        jobs = [self.add_job(self.random.choice(contention.STEPS)) for _ in signums]
        while len(self.supervisor.alive()) < len(jobs) + RUNNING_WORKERS:
            self.supervisor.start()
        pauses = [self.stop_worker_of(job) for job in jobs]
        earliest_end = time.monotonic() + MIN_PAUSE_SECONDS

        if self.database.engine == SQLITE:
            unrelated = [self.add_job() for _ in range(UNRELATED_JOBS)]
            self.wait_until_blocked(unrelated, times=1)
        else:
            self.wait_until_backends_wait_for(pauses)
            unrelated = [self.add_job() for _ in range(UNRELATED_JOBS)]
            self.wait_until_done(unrelated, "unrelated jobs are done during the pause")
        self.wait_until_blocked(jobs, times=ATTEMPTS - 1)  # the takeover has cost one attempt
        time.sleep(max(0, earliest_end - time.monotonic()))

        for pause, signum in zip(pauses, signums, strict=True):
            self.end_pause(pause, signum)
        self.wait_until_done(self.jobs, "the queue is drained")
        for pause, signum in zip(pauses, signums, strict=True):
            self.assert_step_was_written_by_stopped_worker(pause, signum == signal.SIGCONT)

    def stop_worker_of(self, job):
        def find_pause():
            return next((Pause(*p) for p in self.reports.read("pause") if p[0] == job), None)

        self.wait_for(find_pause, f"{job} is inside its fenced transaction")
        pause = find_pause()
        with self.lock_leases():  # so that the worker is not stopped during a renewal
            self.assertTrue(self.supervisor.started[pause.worker].pause())
        self.reports.append("released", job)
        return pause

    @contextmanager
    def lock_leases(self):
        with closing(self.leases.connect()) as connection:
            connection.execute("BEGIN EXCLUSIVE" if self.leases.engine == SQLITE else "LOCK lease")
            yield

    def end_pause(self, pause, signum):
        worker = self.supervisor.started[pause.worker]
        self.assertTrue(worker.is_paused())
        if signum == signal.SIGKILL:
            worker.kill()
            self.killed.add(pause.worker)
        else:
            worker.resume()

    def wait_for(self, condition, description):
        """Wait until `condition` is true, but fail as soon as a job is given up."""

        def poll():
            time.sleep(POLL_SECONDS)
            if self.list_jobs("given up"):
                self.fail(f"a healthy job was given up: {self.list_failures()}")
            return condition()

        wait_until(poll, description)

    def wait_until_backends_wait_for(self, pauses):
        remaining = {pause.backend_pid for pause in pauses}

        def have_all_blocked():
            remaining.difference_update(pid for (pid,) in self.database.execute(LIST_BLOCKERS))
            return not remaining

        self.wait_for(have_all_blocked, "each stopped worker has blocked another backend")

    def wait_until_blocked(self, jobs, *, times):
        self.wait_for(
            lambda: Counter(jobs * times) <= Counter(self.reports.read("blocked")),
            f"each of {jobs} has had {times} lock timeouts",
        )

    def wait_until_done(self, jobs, description):
        self.wait_for(lambda: set(jobs) <= self.list_jobs("done"), description)

    def list_jobs(self, state):
        rows = self.leases.execute(f"SELECT name FROM leases_queue WHERE state = '{state}'")
        return {name for (name,) in rows}

    def list_failures(self):
        rows = self.leases.execute(LIST_FAILURES)
        return [(name, kind, detail.partition("\f")[0]) for name, kind, detail in rows]

    def assert_step_was_written_by_stopped_worker(self, pause, expected):
        """Assert that the open transaction was committed or rolled back, as `expected`."""
        entries = [each for each in self.read_journal() if each.job == pause.job]
        writers = [each.worker for each in entries if pause.job.endswith(each.action)]
        self.assertEqual([worker == pause.worker for worker in writers], [expected], entries)

    def verify(self):
        for worker in self.supervisor.alive():
            worker.expected_statuses.add(-signal.SIGTERM)  # if it is still starting
            worker.terminate()
            worker.wait()
        self.assertEqual(self.supervisor.crashes(), [])
        self.assert_jobs_are_done_and_stored()
        # No handler fails by itself, so only a pause or a kill can have cost an attempt.
        self.assertEqual(self.list_failures(), [])
        killed_pids = {self.supervisor.started[number].pid for number in self.killed}
        violations = check_counted_attempts(self.leases.execute, self.folder, killed_pids)
        self.assertEqual(list(violations), [])
        attempts = dict(self.leases.execute("SELECT name, attempts FROM leases_queue"))
        for job, *_ in self.reports.read("pause"):
            self.assertGreaterEqual(attempts[job], 2, f"the takeover of {job} did not count")

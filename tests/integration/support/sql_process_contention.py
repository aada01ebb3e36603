"""A queue worker whose jobs commit several fenced transactions, for the contention tests.

A job alternates between incrementing its counter and performing a `record_once` step. Every write
adds an entry to the table `journal`, and is acknowledged in a file after its commit.
"""

import json
import logging
import random
import sqlite3
import time
from collections import Counter
from contextlib import closing
from itertools import product
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest import mock

import psycopg

from leasekit import Held, LeaseLost, work
from leasekit.backends.retry import is_transient
from leasekit.sql import fence, record_once, seal
from tests.integration.support.sql_process_databases import SQLITE, Database
from tests.support.supervisor import TIMEOUT_SECONDS

TTL_SECONDS: Final = 0.3
MAX_THINK_SECONDS: Final = 0.06  # between transactions
MAX_UPDATE_SECONDS: Final = 0.004  # between reading the counter and writing it
STEPS: Final = "step/1", "step/2", "step/3"
INCREMENT: Final = "increment"
TABLES: Final = (
    "CREATE TABLE counter (job TEXT PRIMARY KEY, value INTEGER)",
    """CREATE TABLE journal (
        id {serial} PRIMARY KEY, job TEXT, epoch INTEGER, worker INTEGER, action TEXT
    )""",
)
INSERT_ENTRY: Final = "INSERT INTO journal (job, epoch, worker, action) VALUES (?, ?, ?, ?)"
GET_COUNTER: Final = "SELECT value FROM counter WHERE job = ?"
SET_COUNTER: Final = """
INSERT INTO counter VALUES (?, ?) ON CONFLICT (job) DO UPDATE SET value = excluded.value
"""


class Entry(NamedTuple):
    """A row of `journal`."""

    job: str
    epoch: int
    worker: int
    action: str  # a step, or INCREMENT


class Reports:
    """A file that all workers append to. Each line is one write, so SIGKILL cannot split it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        path.touch()

    def append(self, kind: str, value: object) -> None:
        with self._path.open("ab", buffering=0) as file:
            file.write(f"{json.dumps([kind, value])}\n".encode())

    def read(self, kind: str) -> list[Any]:
        *lines, _ = self._path.read_text().split("\n")  # the last may still be incomplete
        return [value for each, value in map(json.loads, lines) if each == kind]


def main(database: Database, reports: Reports, worker: int, seed: int) -> None:
    """Serve the queue until SIGTERM."""

    def handler(held: Held) -> None:
        try:
            with closing(database.connect()) as connection:
                JobRun(database, connection, reports, held, worker, seed).run()
        except Exception as error:
            report_error(reports, held, error)
            raise

    logging.disable()  # takeovers are expected, and the handler reports its own errors
    # With the real backoff, a job that is interrupted four times would wait for a minute.
    with mock.patch("leasekit.records.jobs.transitions.backoff_ms", return_value=1):
        work(
            handler,
            concurrency=1 + worker % 2,
            forever=True,
            grace=TIMEOUT_SECONDS,
            attempts=1_000_000,
            ttl=TTL_SECONDS,
        )


def report_error(reports: Reports, held: Held, error: Exception) -> None:
    """Report a handler's exception. For a lock timeout, report only the job's name."""
    if _is_lock_timeout(error):
        reports.append("blocked", held.name)
    else:
        reports.append(_classify(error), f"{held.name}: {error!r}")


def _is_lock_timeout(error: Exception) -> bool:
    if isinstance(error, sqlite3.OperationalError):
        return str(error) == "database is locked"
    return isinstance(error, psycopg.errors.LockNotAvailable)


def _classify(error: Exception) -> str:
    if isinstance(error, LeaseLost):
        return "rejected"
    # A stopped worker can hold a lock in the lease database, or exceed its own timeouts.
    return "unavailable" if is_transient(error) else "unexpected"


class JobRun:
    """One attempt. It ignores `held.lost`, so that only `fence` can stop it.

    If the payload is true, it seals the database and then reads the counter only once. Otherwise it
    reads the counter in each transaction that increments it.
    """

    def __init__(
        self,
        database: Database,
        connection: Any,
        reports: Reports,
        held: Held,
        worker: int,
        seed: int,
    ) -> None:
        self._placeholder = "?" if database.engine == SQLITE else "%s"
        self._connection = connection
        self._reports = reports
        self._held = held
        self._worker = worker
        self._random = random.Random(f"{seed}/{held.name}/{held.epoch}")
        self._counter = 0

    def run(self) -> None:
        if self._held.payload:
            self._spend(MAX_THINK_SECONDS)
            seal(self._connection, self._held)
            self._read_counter()
            self._connection.commit()
        for step in STEPS:
            self._increment()
            self._perform(step)

    def before_commit(self, entry: Entry) -> None:
        """Called inside each fenced transaction that has written an entry. It does nothing."""

    def _increment(self) -> None:
        self._begin()
        if not self._held.payload:
            self._read_counter()
        self._spend(MAX_UPDATE_SECONDS)
        self._counter += 1
        self._execute(SET_COUNTER, self._held.name, self._counter)
        self._commit_entry(INCREMENT)

    def _perform(self, step: str) -> None:
        self._begin()
        if record_once(self._connection, self._held, step):
            self._commit_entry(step)
        else:
            self._connection.commit()

    def _begin(self) -> None:
        self._spend(MAX_THINK_SECONDS)
        fence(self._connection, self._held)

    def _read_counter(self) -> None:
        rows = self._execute(GET_COUNTER, self._held.name).fetchall()
        self._counter = rows[0][0] if rows else 0

    def _commit_entry(self, action: str) -> None:
        entry = Entry(self._held.name, self._held.epoch, self._worker, action)
        self._execute(INSERT_ENTRY, *entry)
        self.before_commit(entry)
        self._connection.commit()
        self._reports.append("committed", entry)

    def _execute(self, statement: str, *values: object) -> Any:
        return self._connection.execute(statement.replace("?", self._placeholder), values)

    def _spend(self, max_seconds: float) -> None:
        """Simulate work, during which a signal can arrive."""
        time.sleep(self._random.uniform(0, max_seconds))


class JournalAssertions:
    """A mixin for test cases that compares the journal with the queue and the workers' reports."""

    leases: Database
    database: Database
    reports: Reports
    jobs: list[str]
    killed: set[int]  # worker numbers

    def assert_jobs_are_done_and_stored(self) -> None:
        self.assertEqual(self.reports.read("unexpected"), [])
        jobs = self.leases.execute("SELECT name, state FROM leases_queue")
        self.assertEqual(dict(jobs), dict.fromkeys(self.jobs, "done"))
        journal = self.read_journal()
        self.assert_steps_are_stored_once(journal)
        self.assert_attempts_do_not_interleave(journal)
        self.assert_no_increment_is_lost(journal)
        self.assert_acknowledgements_match(journal)

    def read_journal(self) -> list[Entry]:
        rows = self.database.execute("SELECT job, epoch, worker, action FROM journal ORDER BY id")
        return [Entry(*row) for row in rows]

    def assert_steps_are_stored_once(self, journal: list[Entry]) -> None:
        steps = [(each.job, each.action) for each in journal if each.action != INCREMENT]
        self.assertCountEqual(steps, product(self.jobs, STEPS))

    def assert_attempts_do_not_interleave(self, journal: list[Entry]) -> None:
        for job in self.jobs:
            epochs = [entry.epoch for entry in journal if entry.job == job]
            self.assertEqual(epochs, sorted(epochs), job)

    def assert_no_increment_is_lost(self, journal: list[Entry]) -> None:
        increments = Counter(each.job for each in journal if each.action == INCREMENT)
        counters = self.database.execute("SELECT job, value FROM counter")
        self.assertEqual(dict(counters), dict(increments))

    def assert_acknowledgements_match(self, journal: list[Entry]) -> None:
        """Assert that all acknowledged writes are stored, and only killed workers stored more."""
        stored = Counter(journal)
        acknowledged = Counter(Entry(*each) for each in self.reports.read("committed"))
        self.assertEqual(acknowledged - stored, Counter())
        self.assertLessEqual({entry.worker for entry in stored - acknowledged}, self.killed)

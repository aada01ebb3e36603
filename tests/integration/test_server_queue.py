"""Test that the queue behaves the same on PostgreSQL as on SQLite.

python3 -m unittest tests.integration.test_server_queue
"""

from __future__ import annotations

import errno
import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from itertools import pairwise
from typing import Any, Final
from unittest import mock

import psycopg

from leasekit import Held, Taken, add, cancel, hold, retry, status
from leasekit.backends.base import clock
from leasekit.backends.postgres import PostgresBackend, dialect
from leasekit.backends.postgres.session import BEGIN_WRITE, PostgresTransaction
from leasekit.backends.retry import is_transient
from leasekit.backends.urls import locate
from leasekit.errors import ServerBusy, ServerError
from leasekit.postgres.connection import ConnectionManager
from leasekit.postgres.driver import Connection, connect
from leasekit.queue import sql, transitions
from leasekit.queue.store import JobStore, job_queries
from leasekit.queue.transitions import JobRecord
from leases import OutcomeUnknown
from tests.cli import test_status, test_work
from tests.integration.test_server_hold import Addressed
from tests.queue import test_async_worker as test_coroutine_work
from tests.queue import test_handlers, test_job_names, test_stalled_workers
from tests.queue import test_worker as test_queue
from tests.support.commands import CommandTest
from tests.support.holds import LIMIT, enter, later
from tests.support.queues import QueueTest

MANY: Final = """
INSERT INTO leases_job (name, state, due) SELECT i::text, 'open', 0 FROM generate_series(1, 3000) i
"""
OURS: Final = "FROM pg_stat_activity WHERE application_name = 'leases'"
WAITING: Final = f"SELECT count(*) {OURS} AND wait_event_type = 'Lock'"
CUT: Final = f"SELECT pg_terminate_backend(pid) {OURS}"


class Queued(Addressed, QueueTest):
    """A test whose queue is on a server, the clock of which jumps over waits, too."""

    def setUp(self) -> None:
        super().setUp()
        self.frozen = ""
        said, clocks = dialect.render_sql, [dialect.DIALECT[word] for word in ("now", "clock")]

        def later(statement: str) -> str:
            """Put the clock right in each statement."""
            told = said(statement)
            for word in clocks:
                told = told.replace(word, f"({self.frozen or word} + {self.clock.away // 10**6})")
            return told

        for module in "session", "server_clock":
            patch = mock.patch(f"leasekit.backends.postgres.{module}.render_sql", later)
            patch.start()
            self.addCleanup(patch.stop)

    def freeze(self) -> None:
        """Let the server's clock stand still between the jumps."""
        self.frozen = str(time.time_ns() // 1_000_000)

    def rows(self, sql: str, *values: str) -> list[tuple[Any, ...]]:
        """Read the tables through a plain connection."""
        for value in values:
            sql = sql.replace("?", f"'{value}'", 1)
        return self.stored(sql)


class AddTest(Queued, test_queue.AddTest):
    """What is in the queue."""


class WorkTest(Queued, test_queue.WorkTest):
    """A worker takes one job after the other."""


class AttemptsTest(Queued, test_queue.AttemptsTest):
    """What counts as an attempt, and when the next one is made."""


class OutputTest(Queued, test_queue.OutputTest):
    """Each job's own file."""


class TogetherTest(Queued, test_coroutine_work.TogetherTest):
    """Jobs side by side on one loop, each in a thread of its own."""


class CancelTest(Queued, test_queue.CancelTest):
    """A job is ended until it is opened again."""


class HandlerTest(Queued, test_handlers.HandlerTest):
    pass


class AsyncHandlerTest(Queued, test_handlers.AsyncHandlerTest):
    pass


class StalledWorkerTest(Queued, test_stalled_workers.StalledWorkerTest):
    pass


class StoppedProcessTest(Addressed, test_stalled_workers.StoppedProcessTest):
    pass


class FindTest(Addressed, test_job_names.FindTest):
    pass


class StateTest(Queued, test_status.StateTest):
    """What is said of each job."""

    def setUp(self) -> None:
        super().setUp()
        self.freeze()


class PlanTest(Queued):
    """How the server finds the next job."""

    def test_by_an_index_whether_it_has_counted_the_jobs_or_not(self) -> None:
        add("first")
        picks = dialect.render_sql(sql.LOCK_NEXT_JOB) % {"excluded_name": "''", "grace_ms": 0}
        with psycopg.connect(options=f"-csearch_path={self.schema}") as plain:
            plain.execute(MANY)
            plain.execute(BEGIN_WRITE.partition(";")[2].encode())
            for _ in range(2):
                told = str(plain.execute(f"EXPLAIN {picks}".encode()).fetchall())
                self.assertIn("Index Scan using leases_job_due", told)
                self.assertNotIn("Sort", told)
                plain.execute("ANALYZE leases_job, lease, sink")


class AddCommandTest(Addressed, test_work.AddTest):
    """Names from the command line and from a file."""


class WorkCommandTest(Addressed, test_work.WorkTest):
    """A command for each name."""


class ForgetTest(Addressed, test_work.ForgetTest):
    """Names whose work is over can be used again."""


class SignalTest(Addressed, test_work.SignalTest):
    """A worker that is asked to end."""


class CancelCommandTest(Addressed, test_work.CancelTest):
    """A name that is ended while its command runs."""


class ServedTest(Queued):
    """What a server adds to a queue: machines, their clocks, and its own troubles."""

    def test_who_looks_at_an_unused_database_makes_no_table(self) -> None:
        for call in (lambda: cancel("a"), lambda: retry("a"), status):
            self.assertRaisesRegex(FileNotFoundError, "database has no lease tables", call)
        self.assertEqual(
            self.stored("SELECT to_regclass('lease'), to_regclass('leases_job')"), [(None, None)]
        )

    def wait_for_locks(self, count: int) -> None:
        """Wait until so many of our connections wait for a lock."""
        self.wait_until(lambda: self.stored(WAITING) == [(count,)])

    def test_two_who_add_the_same_names_both_succeed(self) -> None:
        add("first")
        with ThreadPoolExecutor() as pool:
            with psycopg.connect(options=f"-csearch_path={self.schema}") as plain:
                plain.execute("INSERT INTO leases_job (name, state, due) VALUES ('m', 'open', 0)")
                one = pool.submit(add, "a", "m", "b")
                self.wait_for_locks(1)
                two = pool.submit(add, "b", "a")
                self.wait_for_locks(2)
            self.assertEqual((one.result(LIMIT), two.result(LIMIT)), (2, 0))

    def begin(self) -> JobRecord | None:
        """Take the next job."""
        transition = partial(
            transitions.claim, worker="A", max_attempts=1, ttl_ms=60_000, staging_dir=None
        )
        with closing(JobStore(locate().session(LIMIT))) as jobs:
            claim = jobs.complete_and_claim(None, transition).claim
        return claim.job if claim else None

    def test_nobody_waits_for_a_job_that_somebody_changes(self) -> None:
        add("a", "b")
        with psycopg.connect(options=f"-csearch_path={self.schema}") as plain:
            plain.execute("UPDATE leases_job SET state = 'cancelled' WHERE name = 'a'")
            begun = self.begin()
        self.assertEqual((begun and begun.name, self.jobs()[0]), ("b", ("a", "cancelled", 0)))

    def test_a_lease_that_was_taken_meanwhile_is_left_alone(self) -> None:
        add("a")
        ends = PostgresTransaction.commit

        def late(turn: PostgresTransaction) -> None:
            """Let an older worker, which locks no job, take the lease first."""
            if not self.stored("SELECT 1 FROM lease"):
                self.stored("INSERT INTO lease VALUES ('a', 'B', 1, 10000000000000) RETURNING 1")
            ends(turn)

        with mock.patch.object(PostgresTransaction, "commit", late):
            self.assertIsNone(self.begin())
        self.assertEqual(self.stored("SELECT owner, epoch FROM lease"), [("B", 1)])
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_a_worker_that_is_paused_between_two_trips_keeps_nothing_locked(self) -> None:
        add("a")
        session = locate().session(1)
        self.addCleanup(session.close)
        with self.assertRaises((ServerError, OutcomeUnknown)):
            with session.transaction(*job_queries("a")) as turn:
                turn.update_row("UPDATE leases_job SET attempts = 9", {})
                with psycopg.connect(options=f"-csearch_path={self.schema}") as plain:
                    plain.execute("UPDATE leases_job SET attempts = 7")  # waits for the server
        self.assertEqual(self.jobs(), [("a", "open", 7)])

    def test_a_connection_that_is_lost_between_two_trips_changes_nothing(self) -> None:
        add("a")
        session = PostgresBackend(self.address).session(1)
        self.addCleanup(session.close)
        change = "UPDATE leases_job SET attempts = {attempts}", {"attempts": 9}
        for knows in False, True:
            with self.assertRaises((ServerError, OutcomeUnknown)):
                with session.transaction(*job_queries("a")) as turn:
                    self.stored(CUT)
                    if knows:
                        self.assertRaises(psycopg.Error, session._manager.execute, "SELECT 1")
                    turn.update_row(*change)
            self.assertEqual(self.jobs(), [("a", "open", 0)])
        with session.transaction(*job_queries("a")) as turn:  # it goes on, on a new one
            turn.update_row(*change)
        self.assertEqual(self.jobs(), [("a", "open", 9)])

    def test_nor_does_a_hold_inside_its_claim(self) -> None:
        commit, taken = ConnectionManager.commit, list[object]()

        def late(manager: ConnectionManager) -> None:
            """Let somebody else take the name first, once the server lets them."""
            if not taken:
                with psycopg.connect(options=f"-csearch_path={self.schema}") as plain:
                    row = "INSERT INTO lease VALUES ('a', 'B', 1, 10000000000000) RETURNING owner"
                    taken.extend(plain.execute(row).fetchall())
            commit(manager)

        enter(hold("first"))
        with mock.patch.object(ConnectionManager, "commit", late):
            self.assertRaises(Taken, enter, hold("a", ttl=2))
        self.assertEqual(taken, [("B",)])

    def test_a_job_costs_two_trips(self) -> None:
        add(*map(str, range(20)))
        counts = []
        # psycopg waits once for each round trip.
        with mock.patch.object(
            Connection, "wait", autospec=True, side_effect=Connection.wait
        ) as wait:
            self.work(lambda held: counts.append(wait.call_count), ttl=600)
        self.assertEqual([after - before for before, after in pairwise(counts)], [2] * 19)

    def test_a_machine_whose_clock_is_wrong_waits_as_long_as_others(self) -> None:
        add("a")
        self.stored(f"UPDATE leases_job SET due = {clock() + 60_000} RETURNING 1")
        for hours in (-1, 1):
            with later(hours=hours, for_all=True):
                self.assertIsNone(self.begin())
                (job,) = status().jobs
                self.assertTrue(job.seconds and 0 < job.seconds <= 60, job)

    def test_the_place_of_another_machine_is_left_to_it(self) -> None:
        add("a")
        enter(hold("a"))
        self.stored("UPDATE leases_job SET place = '/elsewhere/only/.a.md.leases-x' RETURNING 1")
        denied = PermissionError(errno.EACCES, "denied")
        with mock.patch("leasekit.files.publish.remove_staging_dir", side_effect=denied):
            cancel("a")
            self.stored(f"UPDATE leases_job SET place = '{self.folder}/x' RETURNING 1")
            self.assertRaises(PermissionError, cancel, "a")
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])

    def test_a_server_that_is_away_for_long_is_waited_for(self) -> None:
        add("a", "b", "c")
        errors = list[psycopg.Error]()

        def connect_later(server: str, seconds: int) -> Connection:
            if errors:
                raise errors.pop()
            return connect(server, seconds)

        take, away = JobStore.complete_and_claim, ["a", "b"]

        def take_later(jobs: JobStore, *what: Any, **more: Any) -> Any:
            if away:
                away.pop()
                self.stored(CUT)
                errors.extend([psycopg.OperationalError("starting up")] * 5)
            return take(jobs, *what, **more)

        with (
            mock.patch("leasekit.postgres.connection.connect", connect_later),
            mock.patch.object(JobStore, "complete_and_claim", take_later),
        ):
            self.assertEqual(self.work(test_queue.nothing, attempts=1), [])
        self.assertEqual((away, errors), ([], []))
        self.assertEqual(self.jobs(), [(name, "done", 1) for name in "abc"])

    def test_text_that_the_encoding_lacks_fails_that_job_and_not_the_worker(self) -> None:
        name = f"{self.schema}_latin"
        with psycopg.connect(autocommit=True) as plain:
            plain.execute(f"CREATE DATABASE {name} ENCODING 'LATIN1' TEMPLATE template0".encode())
            self.addCleanup(self.drop, name)
        address = f"postgresql:///{name}"
        self.assertEqual(add("a", "b", db=address), 2)
        with self.assertRaisesRegex(ValueError, "ENCODING 'UTF8'"):
            add("ключ", db=address)

        def fail(held: Held) -> None:
            """Fail one of the two, in Russian."""
            if held.name == "a":
                raise KeyError("ключ")

        self.assertEqual(self.work(fail, db=address, attempts=1), ["a"])
        with psycopg.connect(dbname=name) as plain:
            rows = plain.execute("SELECT state, reason FROM leases_job ORDER BY name").fetchall()
        self.assertEqual(
            rows, [("given up", r"KeyError: '\u043a\u043b\u044e\u0447'"), ("done", None)]
        )
        add("a")  # here, where all text fits
        self.work(fail, attempts=1)
        self.assertEqual(self.jobs("reason"), [("KeyError: 'ключ'",)])

    def drop(self, name: str) -> None:
        """Drop a database."""
        with psycopg.connect(autocommit=True) as plain:
            plain.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())

    def test_a_server_that_nobody_can_reach_is_named_and_may_be_asked_again(self) -> None:
        with socket.socket() as deaf:  # ours, so that nobody else listens there
            deaf.bind(("127.0.0.1", 0))
            port = deaf.getsockname()[1]
            with self.assertRaisesRegex(ServerError, f"port {port}, ") as away:
                locate(f"postgresql://me@127.0.0.1:{port}/jobs").exists()
            self.assertTrue(is_transient(away.exception))


class NoteTest(Addressed, CommandTest):
    """What a worker says before the first name."""

    def test_one_before_the_first_name_ends_and_says_so(self) -> None:
        told = f"leases: no jobs have been added to {os.environ['LEASES' + '_DB']!r}\n"
        self.assertEqual(self.leases("work", "false"), (0, "", told))

    def test_a_server_that_is_away_as_a_worker_starts_is_waited_for(self) -> None:
        away = ServerBusy("the database system is starting up")
        with mock.patch.object(PostgresBackend, "exists", side_effect=[away, True]):
            self.assertEqual(self.here("work", "false"), (0, "", ""))

"""Test that the queue behaves the same on PostgreSQL as on SQLite.

python3 -m unittest tests.integration.postgres.test_queue
"""

import errno
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import pairwise
from typing import Any, Final
from unittest import mock

import psycopg

from leasekit import Held, Taken, add, cancel, hold, retry, status
from leasekit.backends.base import clock
from leasekit.backends.postgres import dialect
from leasekit.backends.postgres.backend import PostgresBackend
from leasekit.backends.postgres.connection import ConnectionManager
from leasekit.backends.postgres.driver import Connection, connect
from leasekit.backends.postgres.session import BEGIN_WRITE, PostgresTransaction
from leasekit.backends.retry import is_transient
from leasekit.backends.urls import locate
from leasekit.errors import ServerBusy, ServerError
from leasekit.postgres import fresh
from leasekit.records.jobs import sql, transitions
from leasekit.records.jobs.claims import ClaimRequest
from leasekit.records.jobs.rows import job_queries
from leasekit.records.jobs.store import JobStore
from leasekit.records.jobs.transitions import JobRecord
from leases import OutcomeUnknown
from tests.cli import test_status, test_work
from tests.integration.support.backend import (
    COUNT_LOCK_WAITERS,
    TERMINATE_CLIENTS,
    PostgresMixin,
    PostgresQueueTestCase,
)
from tests.queue import (
    test_bulk_commands,
    test_default_database,
    test_job_names,
    test_order,
    test_payloads,
)
from tests.queue.worker import (
    test_around,
    test_async_worker,
    test_concurrency,
    test_handlers,
    test_isolation,
    test_limit,
    test_sigterm,
    test_stalled_workers,
    test_worker,
)
from tests.records import test_reference_rules
from tests.support.commands import CommandTest
from tests.support.holds import TIMEOUT_SECONDS, clock_ahead, run_empty_block
from tests.support.queues import succeed

INSERT_MANY_JOBS: Final = """
INSERT INTO leases_queue (name, state, due)
SELECT i::text, 'open', 0 FROM generate_series(1, 3000) i
"""


class AddTest(PostgresQueueTestCase, test_worker.AddTest):
    pass


class BulkCommandTest(PostgresQueueTestCase, test_bulk_commands.BulkCommandTest):
    pass


class DefaultDatabaseTest(PostgresQueueTestCase, test_default_database.DefaultDatabaseTest):
    def setUp(self):
        super().setUp()
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.other_schema, _ = stack.enter_context(fresh())

    def other_database(self):
        return self.url.replace(self.schema, self.other_schema)

    def other_spelling(self):
        return f"{self.url}&application_name=other"


class WorkTest(PostgresQueueTestCase, test_worker.WorkTest):
    pass


class AttemptsTest(PostgresQueueTestCase, test_worker.AttemptsTest):
    pass


class OutputTest(PostgresQueueTestCase, test_worker.OutputTest):
    pass


class ConcurrencyTest(PostgresQueueTestCase, test_async_worker.ConcurrencyTest):
    pass


class PayloadTest(PostgresQueueTestCase, test_payloads.PayloadTest):
    pass


class ResultTest(PostgresQueueTestCase, test_payloads.ResultTest):
    pass


class OrderTest(PostgresQueueTestCase, test_order.OrderTest):
    pass


class SeveralQueuesTest(PostgresQueueTestCase, test_order.SeveralQueuesTest):
    pass


class ThreadTest(PostgresQueueTestCase, test_concurrency.ThreadTest):
    pass


class BatchTest(test_concurrency.BatchTest, PostgresQueueTestCase):
    pass


class SigtermTest(PostgresQueueTestCase, test_sigterm.SigtermTest):
    pass


class LimitTest(PostgresQueueTestCase, test_limit.LimitTest):
    pass


class CrashTest(PostgresQueueTestCase, test_isolation.CrashTest):
    pass


class LastEpochTest(PostgresQueueTestCase, test_isolation.LastEpochTest):
    pass


class ReferenceRulesTest(PostgresQueueTestCase, test_reference_rules.ReferenceRulesTest):
    pass


class CancelTest(PostgresQueueTestCase, test_worker.CancelTest):
    pass


class AroundTest(PostgresQueueTestCase, test_around.AroundTest):
    pass


class AsyncAroundTest(PostgresQueueTestCase, test_around.AsyncAroundTest):
    pass


class HandlerTest(PostgresQueueTestCase, test_handlers.HandlerTest):
    pass


class AsyncHandlerTest(PostgresQueueTestCase, test_handlers.AsyncHandlerTest):
    pass


class StalledWorkerTest(PostgresQueueTestCase, test_stalled_workers.StalledWorkerTest):
    pass


class StoppedProcessTest(PostgresMixin, test_stalled_workers.StoppedProcessTest):
    pass


class DirectoryTreeTest(PostgresMixin, test_job_names.DirectoryTreeTest):
    pass


class StateTest(PostgresQueueTestCase, test_status.StateTest):
    def setUp(self) -> None:
        super().setUp()
        self.freeze()


class QueryPlanTest(PostgresQueueTestCase):
    def test_next_job_is_found_by_index_with_or_without_statistics(self) -> None:
        add("first")
        parameters = {"queue": "'default'", "grace_ms": 0, "count": 8, "due_by": "NULL"}
        parameters |= {"lane": "''", "max_attempts": 5}
        query = dialect.render_sql(sql.LOCK_NEXT_JOBS) % parameters
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            connection.execute(INSERT_MANY_JOBS)
            connection.execute(BEGIN_WRITE.partition(";")[2].encode())
            for _ in range(2):
                plan = str(connection.execute(f"EXPLAIN {query}".encode()).fetchall())
                self.assertIn("Index Scan using leases_queue_order", plan)
                self.assertNotIn("Sort", plan)
                connection.execute("ANALYZE leases_queue, lease, sink")


class AddCommandTest(PostgresMixin, test_work.AddTest):
    pass


class WorkCommandTest(PostgresMixin, test_work.WorkTest):
    pass


class ForgetTest(PostgresMixin, test_work.ForgetTest):
    pass


class SignalTest(PostgresMixin, test_work.SignalTest):
    pass


class CancelCommandTest(PostgresMixin, test_work.CancelTest):
    pass


class PostgresQueueTest(PostgresQueueTestCase):
    """Server-specific behaviour of the queue: row locks, clock skew and outages."""

    def test_cancel_retry_and_status_create_no_tables(self) -> None:
        for call in (lambda: cancel("a"), lambda: retry("a"), status):
            self.assertRaisesRegex(FileNotFoundError, "database has no lease tables", call)
        self.assertEqual(
            self.query("SELECT to_regclass('lease'), to_regclass('leases_queue')"), [(None, None)]
        )

    def wait_for_locks(self, count: int) -> None:
        """Wait until `count` client connections are blocked on a lock."""
        self.wait_until(lambda: self.query(COUNT_LOCK_WAITERS) == [(count,)])

    def claim_next(self) -> JobRecord | None:
        transition = partial(
            transitions.claim, worker="A", max_attempts=1, ttl_ms=60_000, staging_dir=None
        )
        with closing(JobStore(locate().session(TIMEOUT_SECONDS))) as jobs:
            claims = jobs.complete_and_claim([], ClaimRequest(transition)).claims
        return claims[0].job if claims else None

    def test_claim_skips_a_locked_job(self) -> None:
        add("a", "b")
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            connection.execute("UPDATE leases_queue SET state = 'cancelled' WHERE name = 'a'")
            job = self.claim_next()
        self.assertEqual((job and job.name, self.jobs()[0]), ("b", ("a", "cancelled", 0)))

    def test_locked_output_file_does_not_block_later_jobs(self) -> None:
        output = self.folder / "{name}.md"
        with hold("earlier", output=self.folder / "a.md") as held:
            held.output.touch()
        add("a", "b")
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            connection.execute("SELECT 1 FROM lease WHERE resource LIKE 'file:%' FOR UPDATE")
            watchdog = threading.Timer(TIMEOUT_SECONDS, connection.rollback)
            watchdog.start()
            names = []

            def handler(held: Held) -> None:
                names.append(held.name)
                watchdog.cancel()
                connection.rollback()
                held.output.touch()

            self.assertEqual(self.work(handler, output=output, attempts=1), [])
        self.assertEqual(names, ["b", "a"])

    def test_poll_reconnects_and_reports_a_locked_table(self) -> None:
        add("a", queue="ключ'%")
        with closing(JobStore(locate().session(0.1))) as store:

            def poll(queue="ключ'%"):
                return store.poll(ClaimRequest(None, queues=[(queue, 0)])).has_claimable_job

            self.assertEqual((poll(), poll("default")), (True, False))
            self.query(TERMINATE_CLIENTS)
            self.assertTrue(poll())
            with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
                connection.execute("LOCK TABLE leases_queue")
                self.assertRaises(ServerBusy, poll)
            self.assertTrue(poll())

    def test_single_add_does_not_wait_for_another(self) -> None:
        add("first")
        with ThreadPoolExecutor() as pool:
            with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
                row = "INSERT INTO leases_queue (name, state, due) VALUES ('m', 'open', 0)"
                connection.execute(row)
                blocked = pool.submit(add, "m")
                self.wait_for_locks(1)
                self.assertEqual((add("other"), blocked.done()), (1, False))
            self.assertEqual(blocked.result(TIMEOUT_SECONDS), 0)

    def test_concurrently_claimed_lease_is_not_overwritten(self) -> None:
        add("a")
        commit = PostgresTransaction.commit

        def commit_after_competing_claim(transaction: PostgresTransaction) -> None:
            """Simulate an older release, which claims the lease without locking the job."""
            if not self.query("SELECT 1 FROM lease"):
                self.query("INSERT INTO lease VALUES ('a', 'B', 1, 10000000000000) RETURNING 1")
            commit(transaction)

        with mock.patch.object(PostgresTransaction, "commit", commit_after_competing_claim):
            self.assertIsNone(self.claim_next())
        self.assertEqual(self.query("SELECT owner, epoch FROM lease"), [("B", 1)])
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_worker_paused_in_a_transaction_loses_its_locks(self) -> None:
        add("a")
        session = locate().session(1)
        self.addCleanup(session.close)
        with self.assertRaises((ServerError, OutcomeUnknown)):
            with session.transaction(*job_queries("a")) as transaction:
                transaction.execute("UPDATE leases_queue SET attempts = 9", {})
                with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
                    connection.execute(
                        "UPDATE leases_queue SET attempts = 7"
                    )  # blocks until the timeout
        self.assertEqual(self.jobs(), [("a", "open", 7)])

    def test_connection_lost_in_a_transaction_changes_nothing(self) -> None:
        add("a")
        session = PostgresBackend(self.url).session(1)
        self.addCleanup(session.close)
        change = "UPDATE leases_queue SET attempts = {attempts}", {"attempts": 9}
        for already_detected in False, True:
            with self.assertRaises((ServerError, OutcomeUnknown)):
                with session.transaction(*job_queries("a")) as transaction:
                    self.query(TERMINATE_CLIENTS)
                    if already_detected:
                        self.assertRaises(psycopg.Error, session._manager.execute, "SELECT 1")
                    transaction.execute(*change)
            self.assertEqual(self.jobs(), [("a", "open", 0)])
        with session.transaction(*job_queries("a")) as transaction:  # reconnects
            transaction.execute(*change)
        self.assertEqual(self.jobs(), [("a", "open", 9)])

    def test_hold_paused_during_its_claim_yields_to_a_rival(self) -> None:
        commit = ConnectionManager.commit_batch
        taken = []

        def commit_after_competing_claim(*arguments) -> None:
            if not taken:
                with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
                    row = "INSERT INTO lease VALUES ('a', 'B', 1, 10000000000000) RETURNING owner"
                    taken.extend(connection.execute(row).fetchall())
            commit(*arguments)

        run_empty_block(hold("first"))
        with mock.patch.object(ConnectionManager, "commit_batch", commit_after_competing_claim):
            self.assertRaises(Taken, run_empty_block, hold("a", ttl=2))
        self.assertEqual(taken, [("B",)])

    def test_job_takes_two_round_trips(self) -> None:
        add(*map(str, range(20)))
        counts = []
        # psycopg waits once for each round trip.
        with mock.patch.object(
            Connection, "wait", autospec=True, side_effect=Connection.wait
        ) as wait:
            self.work(lambda held: counts.append(wait.call_count), ttl=600)
        self.assertEqual([after - before for before, after in pairwise(counts)], [2] * 19)

    def test_clock_skew_does_not_change_when_a_job_is_due(self) -> None:
        add("a")
        self.query(f"UPDATE leases_queue SET due = {clock() + 60_000} RETURNING 1")
        for hours in (-1, 1):
            with clock_ahead(hours=hours, all_threads=True):
                self.assertIsNone(self.claim_next())
                (job,) = status().jobs
                self.assertTrue(job.seconds and 0 < job.seconds <= 60, job)

    def test_cancel_ignores_the_staging_directory_of_another_machine(self) -> None:
        add("a")
        run_empty_block(hold("a"))
        self.query("UPDATE leases_queue SET place = '/elsewhere/only/.a.md.leases-x' RETURNING 1")
        denied = PermissionError(errno.EACCES, "denied")
        with mock.patch("leasekit.queue.api.remove_staging_dir", side_effect=denied):
            cancel("a")
            self.query(f"UPDATE leases_queue SET place = '{self.folder}/x' RETURNING 1")
            self.assertRaises(PermissionError, cancel, "a")
        self.assertEqual(self.jobs(), [("a", "cancelled", 0)])

    def test_worker_retries_through_repeated_outages(self) -> None:
        add("a", "b", "c")
        errors = list[psycopg.Error]()

        def connect_later(server: str, seconds: int) -> Connection:
            if errors:
                raise errors.pop()
            return connect(server, seconds)

        complete_and_claim = JobStore.complete_and_claim
        outages = ["a", "b"]

        def claim_during_outage(jobs: JobStore, *args: Any, **kwargs: Any) -> Any:
            if outages:
                outages.pop()
                self.query(TERMINATE_CLIENTS)
                errors.extend([psycopg.OperationalError("starting up")] * 5)
            return complete_and_claim(jobs, *args, **kwargs)

        with (
            mock.patch("leasekit.backends.postgres.connection.connect", connect_later),
            mock.patch.object(JobStore, "complete_and_claim", claim_during_outage),
        ):
            self.assertEqual(self.work(succeed, attempts=1), [])
        self.assertEqual((outages, errors), ([], []))
        self.assertEqual(self.jobs(), [(name, "done", 1) for name in "abc"])

    def test_unencodable_error_message_fails_only_its_job(self) -> None:
        name = f"{self.schema}_latin"
        with psycopg.connect(autocommit=True) as connection:
            connection.execute(
                f"CREATE DATABASE {name} ENCODING 'LATIN1' TEMPLATE template0".encode()
            )
            self.addCleanup(self.drop_database, name)
        url = f"postgresql:///{name}"
        self.assertEqual(add("a", "b", db=url), 2)
        with self.assertRaisesRegex(ValueError, "ENCODING 'UTF8'"):
            add("ключ", db=url)

        def fail(held: Held) -> None:
            """Fail job "a" with a message that LATIN1 cannot encode."""
            if held.name == "a":
                raise KeyError("ключ")

        self.assertEqual(self.work(fail, db=url, attempts=1), ["a"])
        with psycopg.connect(dbname=name) as connection:
            rows = connection.execute(
                "SELECT state, reason FROM leases_queue ORDER BY name"
            ).fetchall()
        self.assertEqual(
            rows, [("given up", r"KeyError: '\u043a\u043b\u044e\u0447'"), ("done", None)]
        )
        add("a")  # the default database can encode any text
        self.work(fail, attempts=1)
        self.assertEqual(self.jobs("reason"), [("KeyError: 'ключ'",)])

    def drop_database(self, name: str) -> None:
        with psycopg.connect(autocommit=True) as connection:
            connection.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())

    def test_unreachable_server_raises_a_transient_error_with_its_port(self) -> None:
        with socket.socket() as reserved:  # bound but not listening
            reserved.bind(("127.0.0.1", 0))
            port = reserved.getsockname()[1]
            with self.assertRaisesRegex(ServerError, f"port {port}, ") as caught:
                locate(f"postgresql://me@127.0.0.1:{port}/jobs").exists()
            self.assertTrue(is_transient(caught.exception))


class WorkerStartupTest(PostgresMixin, CommandTest):
    def test_worker_reports_an_unused_database_and_exits(self) -> None:
        message = f"leases: no jobs have been added to {self.url!r}\n"
        self.assertEqual(self.leases("work", "false"), (0, "", message))

    def test_worker_waits_for_an_unavailable_server_at_startup(self) -> None:
        error = ServerBusy("the database system is starting up")
        with mock.patch.object(PostgresBackend, "exists", side_effect=[error, True]):
            self.assertEqual(self.run_in_process("work", "false"), (0, "", ""))

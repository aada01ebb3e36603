"""Drop the PostgreSQL store's connection at each point where the outcome differs."""

import itertools
import os
import threading
import unittest
from concurrent import futures
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any, ClassVar
from unittest import mock

import psycopg

from leasekit.postgres import FencedSink, LeaseTable
from leases import Lease, LeaseRow, OutcomeUnknown, SinkRow, heartbeat
from tests.integration.support.postgres import (
    BLOCKED,
    CREATE_DOCUMENT,
    GONE,
    TERMINATE,
    TIMEOUT_SECONDS,
    PostgresTestCase,
    commit_reply_proxy,
)
from tools import servers


class BlockedHeartbeatTest(PostgresTestCase):
    """A renewal that blocks on the lease's row lock. The tests advance the clock manually."""

    def setUp(self) -> None:
        super().setUp()
        self.table = self.enter_context(LeaseTable(self.lease_schema))
        self.held: Any = self.table.claim("report", "A", now=0, ttl=9)
        self.now = 0
        self.opened = Future[int]()
        self.closed = threading.Event()

    def start_heartbeat(self) -> Any:
        def open_table() -> LeaseTable:
            table = LeaseTable(self.lease_schema, timeout=TIMEOUT_SECONDS)
            close = table.close

            def close_and_notify() -> None:
                close()
                self.closed.set()

            # Closing the table is the heartbeat thread's last action.
            table.close = close_and_notify  # type: ignore[method-assign]
            self.opened.set_result(table._manager.connection.info.backend_pid)
            return table

        return heartbeat(open_table, self.held, ttl=9, clock=lambda: self.now, tick=1e-6)

    def trigger_blocked_renewal(self) -> None:
        self.now = 3
        self.wait_for_query(BLOCKED, self.opened.result(TIMEOUT_SECONDS))

    def test_renewal_blocked_by_completion_does_not_report_a_loss(self) -> None:
        with self.start_heartbeat() as beat:
            with self.table.guard(self.held, now=1):
                self.table.complete(self.held, "done", now=1)
                self.trigger_blocked_renewal()
            self.assertTrue(self.closed.wait(TIMEOUT_SECONDS))
            self.assertEqual((beat.held(), beat.lost.is_set()), (False, False))
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 1, 9, "done")])

    def test_renewal_blocked_past_the_deadline_loses_the_lease(self) -> None:
        with self.start_heartbeat() as beat:
            with self.table.guard(self.held, now=1):
                self.trigger_blocked_renewal()
                self.now = 12
                self.assertEqual((beat.held(), beat.lost.is_set()), (False, False))
            self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 1, 12, None)])

    def test_mistaken_table_is_named_and_the_callers_table_stays_open(self):
        self.now = 3
        for opens, error, schema in (
            (lambda: self.table, RuntimeError, self.lease_schema),
            (lambda: LeaseTable(self.sink_schema), LookupError, self.sink_schema),
        ):
            with self.assertRaisesRegex(error, f"schema '{schema}', host"):
                with heartbeat(opens, self.held, ttl=9, clock=lambda: self.now) as beat:
                    self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))
        self.assertTrue(self.table.release(self.held, now=3))

    def test_expiry_for_a_permanent_reason_is_an_error(self):
        def open_closed_table():
            with LeaseTable(self.lease_schema) as table:
                return table

        for opens, reason in (
            (open_closed_table, f"closed object.*{self.lease_schema}"),
            (lambda: LeaseTable("missing"), "missing"),
            (lambda: LeaseTable("public", server="dbname=missing"), "missing"),
        ):
            clock = itertools.count().__next__
            with self.assertRaisesRegex(psycopg.Error, reason):
                with heartbeat(opens, self.held, ttl=9, clock=clock, tick=1e-6) as beat:
                    self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))

    def test_heartbeat_reconnects_after_its_backend_is_terminated(self) -> None:
        with self.start_heartbeat() as beat:
            with self.table.guard(self.held, now=1):
                self.trigger_blocked_renewal()
                pid, self.opened = self.opened.result(), Future()
                self.query_value(TERMINATE, pid)
                self.assertTrue(self.closed.wait(TIMEOUT_SECONDS))
                self.now = 4
                self.wait_for_query(BLOCKED, self.opened.result(TIMEOUT_SECONDS))
                self.assertEqual((beat.held(), beat.lost.is_set()), (True, False))
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 1, 13, None)])


class LostConnectionTest(PostgresTestCase):
    """The server backend is terminated at each stage of a call."""

    def setUp(self) -> None:
        super().setUp()
        self.store = self.enter_context(FencedSink(self.sink_schema))
        self.store.write("report", 1, "v")

    def terminate_backend(self) -> None:
        pid = self.store._manager.connection.info.backend_pid
        self.query_value(TERMINATE, pid)
        self.wait_for_query(GONE, pid)

    def test_store_reconnects_between_calls(self) -> None:
        for call, expected in (
            (lambda: self.store.write("report", 1, "v"), "replay"),
            (lambda: self.store.get("report"), SinkRow("report", 1, 1, 0, "v")),
            (lambda: self.store.seal("report", 2), "sealed"),
            (lambda: [row.fence for row in self.store.rows()], [2]),
        ):
            self.terminate_backend()
            self.assertEqual(call(), expected)

    def test_store_reconnects_between_pages(self) -> None:
        for number in range(150):
            self.store.seal(f"{number:03}", 1)
        rows = self.store.rows()
        next(rows)
        self.terminate_backend()
        self.assertEqual(len(list(rows)), 150)

    def test_disconnect_inside_a_block_rolls_it_back(self) -> None:
        for error_type, statements in (
            (psycopg.OperationalError, []),
            (psycopg.Error, ["SELECT 1"]),
        ):
            with self.assertRaises(error_type):
                with self.store.transaction("report", 5) as connection:
                    connection.execute(CREATE_DOCUMENT)
                    self.terminate_backend()
                    for statement in statements:
                        connection.execute(statement)
            self.assertEqual(self.store.get("report"), SinkRow("report", 1, 1, 0, "v"))
        self.assertEqual(self.store.write("report", 2, "w"), "written")

    def test_disconnect_during_a_lock_wait_changes_nothing(self) -> None:
        b = self.actor(FencedSink, self.sink_schema)
        with self.store.transaction("report", 2):
            future = b.call("write", "report", 3, "w")
            self.wait_for_query(BLOCKED, b.pid)
            self.query_value(TERMINATE, b.pid)
            self.assertRaises(psycopg.OperationalError, future.result, TIMEOUT_SECONDS)
        self.assertEqual(b.call("write", "report", 2, "w").result(TIMEOUT_SECONDS), "written")

    def test_disconnect_during_commit_raises_outcome_unknown(self) -> None:
        with self.store.transaction("report", 1) as connection:
            connection.execute("""
                CREATE FUNCTION stop() RETURNS trigger LANGUAGE plpgsql AS $$
                BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NULL; END $$
            """)
            connection.execute("""
                CREATE CONSTRAINT TRIGGER stop AFTER UPDATE ON sink
                DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION stop()
            """)
        self.query_value("SELECT pg_advisory_lock(7)")
        b = self.actor(FencedSink, self.sink_schema)
        future = b.call("write", "report", 2, "w")
        self.wait_for_query(BLOCKED, b.pid)
        self.query_value(TERMINATE, b.pid)
        self.assertRaises(OutcomeUnknown, future.result, TIMEOUT_SECONDS)
        self.query_value("SELECT pg_advisory_unlock(7)")
        self.assertEqual(self.store.get("report"), SinkRow("report", 1, 1, 0, "v"))
        self.assertEqual(b.call("write", "report", 2, "w").result(TIMEOUT_SECONDS), "written")

    def test_lost_commit_reply_raises_outcome_unknown(self) -> None:
        with commit_reply_proxy(self.observer.info) as (variables, lose_reply):
            with mock.patch.dict(os.environ, variables), FencedSink(self.sink_schema) as sink:
                lose_reply.set()
                self.assertRaises(OutcomeUnknown, sink.write, "report", 2, "w")
                self.assertEqual(self.store.get("report"), SinkRow("report", 2, 2, 0, "w"))
                self.assertEqual(sink.write("report", 2, "w"), "replay")
                lose_reply.set()
                with self.assertRaises(OutcomeUnknown):
                    with sink.transaction("report", 3) as connection:
                        connection.execute(CREATE_DOCUMENT)
                self.assertEqual(sink.seal("report", 3), "replay")
                self.assertEqual(lose_reply.is_set(), False)


class StandbyTest(unittest.TestCase):
    """A primary with one standby."""

    server: ClassVar[servers.Postgres]

    @classmethod
    def setUpClass(cls) -> None:
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.server = stack.enter_context(servers.postgres(2))
        stack.enter_context(mock.patch.dict(os.environ, cls.server.environment))

    def test_table_reconnects_to_the_primary_when_it_returns(self) -> None:
        for epoch, variables in enumerate(({}, {"PGTARGETSESSIONATTRS": "any"}), start=1):
            with mock.patch.dict(os.environ, variables), LeaseTable("public", timeout=1) as table:
                self.server.kill(0)
                for _ in range(2):
                    self.assertRaises(psycopg.Error, table.claim, "r", "A", now=0, ttl=9)
                self.server.start(0)
                lease = table.claim("r", "A", now=9 * epoch, ttl=9)
                self.assertEqual(lease, Lease("r", "A", epoch, 9 * epoch + 9))

    def test_write_waits_for_a_remote_apply_standby(self) -> None:
        settings = {"synchronous_standby_names": "'*'", "synchronous_commit": "remote_apply"}
        for name, value in settings.items():
            self.server.ask(f"ALTER SYSTEM SET {name} = {value}")
            self.addCleanup(self.server.ask, "SELECT pg_reload_conf()")
            self.addCleanup(self.server.ask, f"ALTER SYSTEM RESET {name}")
        self.server.ask("SELECT pg_reload_conf()")
        self.server.ask("SELECT pg_wal_replay_pause()", 1)
        with ThreadPoolExecutor(1) as thread:
            future = thread.submit(self.write_and_read, "public")
            with self.assertRaises(futures.TimeoutError):
                future.result(2)  # the write must keep waiting beyond the sink's timeout
            self.server.ask("SELECT pg_wal_replay_resume()", 1)
            self.assertEqual(future.result(TIMEOUT_SECONDS), ("written", ("v",)))

    def write_and_read(self, schema: str) -> tuple[str, Any]:
        """Write to the primary, then immediately read from the standby."""
        with FencedSink(schema, timeout=1) as sink:
            outcome = sink.write("shown", 1, "v")
        with psycopg.connect(port=os.environ["PGPORT"].split(",")[1], host="127.0.0.1") as standby:
            query = "SELECT value FROM sink WHERE resource = 'shown'"
            return outcome, standby.execute(query).fetchone()

    def test_explicit_target_session_attrs_is_respected(self) -> None:
        with mock.patch.dict(os.environ, PGTARGETSESSIONATTRS="standby"):
            self.assertRaisesRegex(psycopg.Error, "during recovery", FencedSink, "public")

    def test_primary_is_selected_with_libpq_13(self) -> None:
        ports = ",".join(reversed(os.environ["PGPORT"].split(",")))
        with mock.patch.object(psycopg.pq, "version", lambda: 130000):
            with mock.patch.dict(os.environ, PGPORT=ports), FencedSink("public") as sink:
                self.assertEqual(sink.seal("libpq", 1), "sealed")

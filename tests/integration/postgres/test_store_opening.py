"""Test opening the PostgreSQL store with missing tables, unusual defaults and held locks."""

import os
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.synchronize import Barrier
from typing import Any
from unittest import mock

import psycopg

from leasekit.backends.postgres import tables
from leasekit.backends.postgres.base import LOCK_FOR_CREATE
from leasekit.backends.postgres.connection import ConnectionManager
from leasekit.postgres import FencedSink, LeaseTable, fresh
from leases import Lease, LeaseRow, LeasesError, SinkRow, reconcile, take_over
from tests.integration import GUIDES
from tests.integration.support.postgres import (
    BLOCKED,
    SPAWN,
    STATE,
    TIMEOUT_SECONDS,
    GatedTable,
    PostgresTestCase,
    spawn,
)


class UnlockedOpeningTable(GatedTable):
    """A broken table that relies on CREATE TABLE IF NOT EXISTS without a lock."""

    def _execute(self, query: Any, values: tuple[Any, ...] = ()) -> Any:
        return super()._execute("SELECT 1" if query == LOCK_FOR_CREATE else query, values)


class OpenTest(PostgresTestCase):
    """Opening a store whose tables are missing or incompatible."""

    def open_during_table_creation(self, store_class: Callable[..., Any]) -> None:
        with psycopg.connect() as first, ThreadPoolExecutor(1) as thread:
            first.execute("SELECT set_config('search_path', %s, true)", (self.lease_schema,))
            first.execute(LOCK_FOR_CREATE)
            schema = psycopg.sql.Identifier(self.lease_schema)
            first.execute(psycopg.sql.SQL(tables.CREATE_LEASE).format(schema=schema))
            opened = thread.submit(
                lambda: store_class(self.lease_schema, timeout=TIMEOUT_SECONDS).close()
            )
            self.wait_for_query(
                "SELECT EXISTS (SELECT FROM pg_locks WHERE %s = ANY (pg_blocking_pids(pid)))",
                first.info.backend_pid,
            )
            first.commit()
            opened.result(TIMEOUT_SECONDS)

    def test_open_waits_for_concurrent_table_creation(self) -> None:
        self.open_during_table_creation(LeaseTable)

    def test_concurrent_creation_fails_without_the_lock(self) -> None:
        self.assertRaises(
            psycopg.IntegrityError, self.open_during_table_creation, UnlockedOpeningTable
        )

    def test_eight_processes_open_a_fresh_location_together(self) -> None:
        barrier = SPAWN.Barrier(8)
        reports = spawn(8, open_and_claim, barrier, self.lease_schema, self.sink_schema)
        granted = [epoch for (epoch,) in reports if epoch]
        self.assertEqual(granted, [1])
        self.assertEqual([row.epoch for row in self.lease_rows()], [1])

    def test_unexpected_columns_are_reported(self) -> None:
        for store_class, location in (
            (LeaseTable, self.lease_schema),
            (FencedSink, self.sink_schema),
        ):
            with psycopg.connect() as connection:
                connection.execute("SELECT set_config('search_path', %s, false)", (location,))
                connection.execute("CREATE TABLE lease (resource text, holder text)")
                connection.execute("CREATE TABLE sink (resource text, holder text)")
            with self.assertRaisesRegex(psycopg.Error, rf"holder.*{location}.*port"):
                store_class(location)

    def test_missing_schema_is_reported(self) -> None:
        self.assertRaisesRegex(psycopg.Error, "schema 'no such'", LeaseTable, "no such")

    def test_connection_error_identifies_the_server(self) -> None:
        reserved = self.enter_context(socket.socket())  # bound but not listening
        reserved.bind(("127.0.0.1", 0))
        port = str(reserved.getsockname()[1])
        with mock.patch.dict(os.environ, PGHOST="127.0.0.1", PGPORT=port, PGDATABASE="d"):
            message = f"127.0.0.1, port {port}, database d"
            with self.assertRaisesRegex(psycopg.OperationalError, message):
                LeaseTable(self.lease_schema)

    def test_schema_names_are_quoted(self) -> None:
        for name in ('a "b"', "Ünï", "$1; --", "50%s{}", "x" * 63):
            self.observer.execute(
                psycopg.sql.SQL("CREATE SCHEMA {}").format(psycopg.sql.Identifier(name))
            )
            try:
                with FencedSink(name) as sink, LeaseTable(name) as table:
                    self.assertEqual(sink.write("r", 1, "v"), "written")
                    lease: Any = table.claim("r", "A", now=0, ttl=9)
                    self.assertEqual(table.complete(lease, "done", now=0), True)
            finally:
                self.observer.execute(
                    psycopg.sql.SQL("DROP SCHEMA {} CASCADE").format(psycopg.sql.Identifier(name))
                )
        self.assertRaises(ValueError, FencedSink, "x" * 64)

    def test_names_are_ordered_and_compared_byte_for_byte(self) -> None:
        names = ["a", "B", "ä", "a\u0308", "Z", "\U0001f600", "\uffff", " ", "a b"]
        with FencedSink(self.sink_schema) as sink:
            for name in names:
                sink.seal(name, 1)
            self.assertEqual([row.resource for row in sink.rows()], sorted(names))
        LeaseTable(self.lease_schema).close()
        collations = """
            SELECT array_agg(DISTINCT collname::text) FROM pg_attribute
            JOIN pg_class ON pg_class.oid = attrelid
            JOIN pg_collation ON pg_collation.oid = attcollation
            WHERE relnamespace::regnamespace::text = ANY (%s) AND relkind = 'r' AND attnum > 0
        """
        self.assertEqual(self.query_value(collations, [self.lease_schema, self.sink_schema]), ["C"])

    def test_fresh_drops_its_schemas(self) -> None:
        with fresh() as locations:
            LeaseTable(locations[0]).close()
        count_schemas = "SELECT count(*) FROM pg_namespace WHERE nspname = ANY (%s)"
        self.assertEqual(self.query_value(count_schemas, list(locations)), 0)


class SettingsTest(PostgresTestCase):
    """Each transaction overrides the server and session defaults that it depends on."""

    def test_transaction_does_not_depend_on_defaults(self) -> None:
        options = (
            "-c default_transaction_isolation=serializable -c synchronous_commit=off "
            "-c default_transaction_read_only=on -c search_path=nowhere"
        )
        with mock.patch.dict(os.environ, PGOPTIONS=options, PGCLIENTENCODING="LATIN1"):
            sink = self.enter_context(FencedSink(self.sink_schema, timeout=1.5))
        with sink.transaction("ключ", 1) as connection:
            settings = [
                connection.execute(f"SHOW {name}").fetchone()
                for name in ("transaction_isolation", "synchronous_commit", "lock_timeout")
            ]
        self.assertEqual(settings, [("read committed",), ("on",), ("1500ms",)])
        self.assertEqual(self.sink_rows(), [SinkRow("ключ", 1, 0, 0, None)])

    def test_documented_clock_query_returns_milliseconds(self) -> None:
        manual = (GUIDES / "postgresql.md").read_text(encoding="utf-8")
        (query,) = (line for line in manual.splitlines() if "clock_timestamp()" in line)
        before, server_ms, after = time.time_ns(), self.query_value(query), time.time_ns()
        self.assertIs(type(server_ms), int)
        self.assertTrue(before // 10**6 <= server_ms <= after // 10**6 + 1, server_ms)

    def settings_at_commit(self, default: str, *statements: str) -> tuple[str, str]:
        """Run `statements`, or a seal if there are none, and return the settings at COMMIT."""
        seen: list[Any] = []
        commit = ConnectionManager.commit

        def record_and_commit(manager: ConnectionManager) -> None:
            for name in ("transaction_isolation", "synchronous_commit"):
                seen.extend(manager.execute(f"SHOW {name}").fetchone() or ())
            commit(manager)

        options = f"-c default_transaction_isolation=serializable -c synchronous_commit={default}"
        with (
            mock.patch.dict(os.environ, PGOPTIONS=options),
            FencedSink(self.sink_schema) as sink,
            mock.patch.object(ConnectionManager, "commit", record_and_commit),
        ):
            if not statements:
                sink.seal("report", 1)
            else:
                with sink.transaction("report", 1) as connection:
                    for statement in statements:
                        connection.execute(statement)
        return seen[0], seen[1]

    def test_commit_is_durable_under_any_default(self) -> None:
        weaken, strengthen = (
            f"SET synchronous_commit = {name}" for name in ("off", "remote_apply")
        )
        for default, statements, expected in (
            ("off", [], "on"),
            ("remote_write", [], "on"),
            ("remote_apply", [], "remote_apply"),  # a stronger setting is preserved
            ("on", [weaken], "on"),
            ("on", [strengthen], "remote_apply"),
            ("remote_apply", [weaken], "remote_apply"),
        ):
            with self.subTest(default, statements=statements):
                self.assertEqual(
                    self.settings_at_commit(default, *statements), ("read committed", expected)
                )

    def test_settings_changed_in_a_block_do_not_leak(self) -> None:
        sink = self.enter_context(FencedSink(self.sink_schema))
        with sink.transaction("r", 1) as connection:
            connection.execute("CREATE TEMPORARY TABLE sink (resource text)")
            connection.execute("SET search_path TO pg_temp")
            connection.execute("SET lock_timeout TO 0")
            connection.execute("SET client_encoding TO 'LATIN1'")
            connection.row_factory = psycopg.rows.dict_row  # type: ignore[assignment]
        self.assertEqual(sink.write("ключ", 2, "ü"), "written")
        self.assertEqual(self.sink_rows()[1], SinkRow("ключ", 2, 2, 0, "ü"))

    def test_row_iterator_keeps_no_transaction_open(self) -> None:
        sink = self.enter_context(FencedSink(self.sink_schema))
        for number in range(205):
            sink.seal(f"{number:03}", 1)
        rows = sink.rows()
        self.assertEqual(next(rows).resource, "000")
        self.assertEqual(self.query_value(STATE, sink._manager.connection.info.backend_pid), "idle")
        sink.seal("204b", 1)
        self.assertEqual(len(list(rows)), 205)


class RowSecurityTest(PostgresTestCase):
    """Row-level security hides a lease row from the claimant."""

    def test_error_identifies_the_table(self) -> None:
        with LeaseTable(self.lease_schema) as table:
            table.claim("report", "old", now=0, ttl=9)
        role, lease = f"{self.lease_schema}_role", f"{self.lease_schema}.lease"
        self.observer.execute(f"CREATE ROLE {role} LOGIN".encode())
        self.addCleanup(self.drop_role, role)
        self.observer.execute(f"GRANT USAGE ON SCHEMA {self.lease_schema} TO {role}".encode())
        self.observer.execute(f"GRANT ALL ON {lease} TO {role}".encode())
        self.observer.execute(f"ALTER TABLE {lease} ENABLE ROW LEVEL SECURITY".encode())
        table = self.enter_context(
            LeaseTable(self.lease_schema, server=f"postgresql:///?user={role}")
        )
        for command, rule in (  # the policies accumulate
            ("SELECT", "USING (false)"),
            ("INSERT", "WITH CHECK (true)"),
            ("SELECT", "USING (true)"),
        ):
            self.observer.execute(
                f"CREATE POLICY p{len(rule)} ON {lease} FOR {command} {rule}".encode()
            )
            with self.assertRaisesRegex(
                (psycopg.Error, LeasesError), "security.*lease|lease.*security"
            ):
                table.claim("report", "A", now=9, ttl=9)
        self.observer.execute(f"CREATE POLICY u ON {lease} FOR UPDATE USING (true)".encode())
        self.assertEqual(table.claim("report", "A", now=9, ttl=9), Lease("report", "A", 2, 18))

    def drop_role(self, role: str) -> None:
        with psycopg.connect() as connection:
            connection.execute(f"DROP OWNED BY {role}; DROP ROLE {role}".encode())


class DeletedRowTest(PostgresTestCase):
    """A row is deleted after it is read and before it is locked."""

    def test_claim_recreates_the_row(self) -> None:
        execute = LeaseTable._execute

        def delete_before_lock(table: LeaseTable, query: Any, values: tuple[Any, ...] = ()) -> Any:
            if query == tables.LOCK_LEASE:
                self.observer.execute(f"DELETE FROM {self.lease_schema}.lease".encode())
            return execute(table, query, values)

        with LeaseTable(self.lease_schema) as table:
            table.claim("report", "old", now=0, ttl=9)
            with mock.patch.object(LeaseTable, "_execute", delete_before_lock):
                table.claim("report", "A", now=9, ttl=9)
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 1, 18, None)])


class LockTimeoutTest(PostgresTestCase):
    """Another transaction holds a lock."""

    def test_lock_timeout_raises_lock_not_available(self) -> None:
        holder = self.enter_context(FencedSink(self.sink_schema))
        for timeout, max_seconds in ((0, 5.0), (0.3, 8.0)):
            sink = self.enter_context(FencedSink(self.sink_schema, timeout=timeout))
            with holder.transaction("report", 2):
                start = time.monotonic()
                with self.assertRaises(psycopg.errors.LockNotAvailable):
                    sink.write("report", 1, "v")
                with self.assertRaises(psycopg.errors.LockNotAvailable):
                    sink.seal("report", 9)
                self.assertTrue(2 * timeout <= time.monotonic() - start < max_seconds)
                self.assertEqual(sink.write("other", 1, "v", seq=int(timeout * 10)), "written")
            self.assertEqual(sink.write("report", 1, "v"), "stale")
        self.assertEqual(
            self.sink_rows(),
            [SinkRow("other", 1, 1, 3, "v"), SinkRow("report", 2, 0, 0, None)],
        )

    def hold_table_then_row_lock(self, location: str, table: str, waiter_pid: int) -> None:
        """Hold the table's lock and then the row's, each for less than 2 seconds."""
        with psycopg.connect() as holder:
            holder.execute("SELECT set_config('search_path', %s, true)", (location,))
            holder.execute(f"SELECT 1 FROM {table} FOR UPDATE")
            holder.execute("SAVEPOINT row")
            holder.execute(f"LOCK TABLE {table} IN ACCESS EXCLUSIVE MODE")
            self.holding.set()
            self.wait_for_query(BLOCKED, waiter_pid)
            time.sleep(1.4)
            holder.execute("ROLLBACK TO SAVEPOINT row")
            time.sleep(1.4)

    def test_consecutive_lock_waits_share_one_timeout(self) -> None:
        table = self.enter_context(LeaseTable(self.lease_schema, timeout=2))
        sink = self.enter_context(FencedSink(self.sink_schema, timeout=2))
        lease: Any = table.claim("report", "A", now=0, ttl=9)
        sink.seal("report", 1)
        for store, call in (
            (sink, lambda: sink.seal("report", 2)),  # two statements that wait
            (table, lambda: table.guard(lease, now=0).__enter__()),  # one that waits twice
        ):
            self.holding = threading.Event()
            pid = store._manager.connection.info.backend_pid
            with self.subTest(store._table_name), ThreadPoolExecutor(1) as thread:
                held = thread.submit(
                    self.hold_table_then_row_lock, store._manager.schema, store._table_name, pid
                )
                self.assertTrue(self.holding.wait(TIMEOUT_SECONDS))
                self.assertRaises(psycopg.errors.LockNotAvailable, call)
                held.result(TIMEOUT_SECONDS)


class ContentionTest(PostgresTestCase):
    """Real processes on one resource."""

    def test_each_epoch_is_granted_once(self) -> None:
        barrier = SPAWN.Barrier(4)
        reports = spawn(4, contend, barrier, self.lease_schema, self.sink_schema)
        epochs = sorted(epoch for report in reports for epoch in report)
        self.assertEqual(epochs, list(range(1, len(epochs) + 1)))
        self.assertEqual(len(epochs), 100)
        self.assertGreater(sum(1 for report in reports if report), 1)
        self.assertEqual(self.sink_rows(), [SinkRow("report", 100, 100, 0, "100")])

    def test_take_over_and_reconcile_work_on_postgres(self) -> None:
        leases: Any = self.enter_context(LeaseTable(self.lease_schema))
        sink: Any = self.enter_context(FencedSink(self.sink_schema))
        a: Any = take_over(leases, sink, "report", "A", now=0, ttl=10)
        b: Any = take_over(leases, sink, "report", "B", now=10, ttl=10)
        self.assertEqual((a.epoch, b.epoch, sink.write("report", 1, "old")), (1, 2, "stale"))
        sink.seal("report", 7)
        found = [
            (finding.what, finding.found, finding.expected)
            for finding in reconcile(leases, sink, margin=3)
        ]
        self.assertEqual(found, [("lease", 2, 10)])
        self.assertIsNone(leases.renew(b, now=11, ttl=10))


def open_and_claim(number: int, pipe: Any, barrier: Barrier, lease: str, sink: str) -> None:
    barrier.wait(60)
    with LeaseTable(lease) as leases, FencedSink(sink):
        granted = leases.claim("report", f"worker {number}", now=0, ttl=10)
        pipe.send((granted and granted.epoch,))


def contend(number: int, pipe: Any, barrier: Barrier, lease: str, sink: str) -> None:
    """Claim the lease at each deadline and write once per epoch, up to epoch 100."""
    granted = []
    with LeaseTable(lease) as leases, FencedSink(sink) as target:
        barrier.wait(60)
        while (row := leases.get("report")) is None or row.epoch < 100:
            now = 0 if row is None else row.deadline
            claimed = leases.claim("report", f"worker {number}", now=now, ttl=1)
            if claimed is not None and claimed.epoch <= 100:
                granted.append(claimed.epoch)
                target.write("report", claimed.epoch, str(claimed.epoch))
    pipe.send(granted)

"""Test opening the PostgreSQL store with missing tables, unusual defaults and held locks."""

from __future__ import annotations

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

from leasekit.postgres import FencedSink, LeaseTable, fresh, tables
from leasekit.postgres.base import LOCK_FOR_CREATE
from leasekit.postgres.connection import ConnectionManager
from leases import Lease, LeaseRow, LeasesError, SinkRow, reconcile, take_over
from tests.integration import GUIDES
from tests.integration.postgres_support import (
    BLOCKED,
    LIMIT,
    SPAWN,
    STATE,
    HeldTable,
    Postgres,
    spawn,
)


class UnlockedOpeningTable(HeldTable):
    """Trust CREATE TABLE IF NOT EXISTS alone."""

    def _execute(self, query: Any, values: tuple[Any, ...] = ()) -> Any:
        return super()._execute("SELECT 1" if query == LOCK_FOR_CREATE else query, values)


class Opening(Postgres):
    """Tables that are not there yet, or not these."""

    def opened_during_another(self, kind: Callable[..., Any]) -> None:
        with psycopg.connect() as first, ThreadPoolExecutor(1) as thread:
            first.execute("SELECT set_config('search_path', %s, true)", (self.lease,))
            first.execute(LOCK_FOR_CREATE)
            schema = psycopg.sql.Identifier(self.lease)
            first.execute(psycopg.sql.SQL(tables.CREATE_LEASE).format(schema=schema))
            opened = thread.submit(lambda: kind(self.lease, timeout=LIMIT).close())
            self.until(
                "SELECT EXISTS (SELECT FROM pg_locks WHERE %s = ANY (pg_blocking_pids(pid)))",
                first.info.backend_pid,
            )
            first.commit()
            opened.result(LIMIT)

    def test_an_opening_waits_for_another(self) -> None:
        self.opened_during_another(LeaseTable)

    def test_create_if_not_exists_alone_fails_beside_another(self) -> None:
        self.assertRaises(psycopg.IntegrityError, self.opened_during_another, UnlockedOpeningTable)

    def test_eight_processes_open_a_fresh_location_together(self) -> None:
        barrier = SPAWN.Barrier(8)
        reports = spawn(8, open_together, barrier, self.lease, self.sink)
        granted = [epoch for (epoch,) in reports if epoch]
        self.assertEqual(granted, [1])
        self.assertEqual([row.epoch for row in self.lease_rows()], [1])

    def test_other_columns_are_an_error_that_names_them(self) -> None:
        for kind, location in ((LeaseTable, self.lease), (FencedSink, self.sink)):
            with psycopg.connect() as connection:
                connection.execute("SELECT set_config('search_path', %s, false)", (location,))
                connection.execute("CREATE TABLE lease (resource text, holder text)")
                connection.execute("CREATE TABLE sink (resource text, holder text)")
            with self.assertRaisesRegex(psycopg.Error, rf"holder.*{location}.*port"):
                kind(location)

    def test_a_missing_schema_is_an_error_that_names_it(self) -> None:
        self.assertRaisesRegex(psycopg.Error, "schema 'no such'", LeaseTable, "no such")

    def test_a_server_that_is_not_there_is_named(self) -> None:
        silent = self.enter(socket.socket())  # ours, so that nobody else listens there
        silent.bind(("127.0.0.1", 0))
        port = str(silent.getsockname()[1])
        with mock.patch.dict(os.environ, PGHOST="127.0.0.1", PGPORT=port, PGDATABASE="d"):
            told = f"127.0.0.1, port {port}, database d"
            with self.assertRaisesRegex(psycopg.OperationalError, told):
                LeaseTable(self.lease)

    def test_a_name_is_a_name(self) -> None:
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
        with FencedSink(self.sink) as sink:
            for name in names:
                sink.seal(name, 1)
            self.assertEqual([row.resource for row in sink.rows()], sorted(names))
        LeaseTable(self.lease).close()
        collations = """
            SELECT array_agg(DISTINCT collname::text) FROM pg_attribute
            JOIN pg_class ON pg_class.oid = attrelid
            JOIN pg_collation ON pg_collation.oid = attcollation
            WHERE relnamespace::regnamespace::text = ANY (%s) AND relkind = 'r' AND attnum > 0
        """
        self.assertEqual(self.ask(collations, [self.lease, self.sink]), ["C"])

    def test_fresh_leaves_nothing_behind(self) -> None:
        with fresh() as locations:
            LeaseTable(locations[0]).close()
        named = "SELECT count(*) FROM pg_namespace WHERE nspname = ANY (%s)"
        self.assertEqual(self.ask(named, list(locations)), 0)


class Settings(Postgres):
    """Each transaction asks for what it needs, whatever the server's or the session's default."""

    def test_a_transaction_does_not_depend_on_defaults(self) -> None:
        weak = (
            "-c default_transaction_isolation=serializable -c synchronous_commit=off "
            "-c default_transaction_read_only=on -c search_path=nowhere"
        )
        with mock.patch.dict(os.environ, PGOPTIONS=weak, PGCLIENTENCODING="LATIN1"):
            sink = self.enter(FencedSink(self.sink, timeout=1.5))
        with sink.transaction("ключ", 1) as connection:
            shown = [
                connection.execute(f"SHOW {name}").fetchone()
                for name in ("transaction_isolation", "synchronous_commit", "lock_timeout")
            ]
        self.assertEqual(shown, [("read committed",), ("on",), ("1500ms",)])
        self.assertEqual(self.sink_rows(), [SinkRow("ключ", 1, 0, 0, None)])

    def test_the_manuals_clock_for_all_answers_milliseconds(self) -> None:
        manual = (GUIDES / "postgresql.md").read_text(encoding="utf-8")
        (query,) = (line for line in manual.splitlines() if "clock_timestamp()" in line)
        before, told, after = time.time_ns(), self.ask(query), time.time_ns()
        self.assertIs(type(told), int)
        self.assertTrue(before // 10**6 <= told <= after // 10**6 + 1, told)

    def committed(self, default: str, *statements: str) -> tuple[str, str]:
        """Seal, or run a block of these, and tell under which settings it was committed."""
        seen: list[Any] = []
        commit = ConnectionManager.commit

        def record_and_commit(manager: ConnectionManager) -> None:
            for name in ("transaction_isolation", "synchronous_commit"):
                seen.extend(manager.execute(f"SHOW {name}").fetchone() or ())
            commit(manager)

        weak = f"-c default_transaction_isolation=serializable -c synchronous_commit={default}"
        with (
            mock.patch.dict(os.environ, PGOPTIONS=weak),
            FencedSink(self.sink) as sink,
            mock.patch.object(ConnectionManager, "commit", record_and_commit),
        ):
            if not statements:
                sink.seal("report", 1)
            else:
                with sink.transaction("report", 1) as connection:
                    for statement in statements:
                        connection.execute(statement)
        return seen[0], seen[1]

    def test_what_is_answered_was_on_disk_under_any_default(self) -> None:
        lowers, raises = (f"SET synchronous_commit = {name}" for name in ("off", "remote_apply"))
        for default, statements, kept in (
            ("off", [], "on"),
            ("remote_write", [], "on"),
            ("remote_apply", [], "remote_apply"),  # standbys show what was answered, too
            ("on", [lowers], "on"),
            ("on", [raises], "remote_apply"),
            ("remote_apply", [lowers], "remote_apply"),
        ):
            with self.subTest(default, statements=statements):
                self.assertEqual(self.committed(default, *statements), ("read committed", kept))

    def test_what_a_block_sets_does_not_outlive_it(self) -> None:
        sink = self.enter(FencedSink(self.sink))
        with sink.transaction("r", 1) as connection:
            connection.execute("CREATE TEMPORARY TABLE sink (resource text)")
            connection.execute("SET search_path TO pg_temp")
            connection.execute("SET lock_timeout TO 0")
            connection.execute("SET client_encoding TO 'LATIN1'")
            connection.row_factory = psycopg.rows.dict_row  # type: ignore[assignment]
        self.assertEqual(sink.write("ключ", 2, "ü"), "written")
        self.assertEqual(self.sink_rows()[1], SinkRow("ключ", 2, 2, 0, "ü"))

    def test_rows_hold_no_transaction_between_two_rows(self) -> None:
        sink = self.enter(FencedSink(self.sink))
        for number in range(205):
            sink.seal(f"{number:03}", 1)
        rows = sink.rows()
        self.assertEqual(next(rows).resource, "000")
        self.assertEqual(self.ask(STATE, sink._manager.connection.info.backend_pid), "idle")
        sink.seal("204b", 1)
        self.assertEqual(len(list(rows)), 205)


class Hidden(Postgres):
    """Row security that keeps a row from whoever claims it."""

    def test_it_is_an_error_that_names_the_table(self) -> None:
        with LeaseTable(self.lease) as table:
            table.claim("report", "old", now=0, ttl=9)
        role, lease = f"{self.lease}_role", f"{self.lease}.lease"
        self.observer.execute(f"CREATE ROLE {role} LOGIN".encode())
        self.addCleanup(self.forget, role)
        self.observer.execute(f"GRANT USAGE ON SCHEMA {self.lease} TO {role}".encode())
        self.observer.execute(f"GRANT ALL ON {lease} TO {role}".encode())
        self.observer.execute(f"ALTER TABLE {lease} ENABLE ROW LEVEL SECURITY".encode())
        table = self.enter(LeaseTable(self.lease, server=f"postgresql:///?user={role}"))
        for kind, rule in (  # each beside those before it
            ("SELECT", "USING (false)"),
            ("INSERT", "WITH CHECK (true)"),
            ("SELECT", "USING (true)"),
        ):
            self.observer.execute(
                f"CREATE POLICY p{len(rule)} ON {lease} FOR {kind} {rule}".encode()
            )
            with self.assertRaisesRegex(
                (psycopg.Error, LeasesError), "security.*lease|lease.*security"
            ):
                table.claim("report", "A", now=9, ttl=9)
        self.observer.execute(f"CREATE POLICY u ON {lease} FOR UPDATE USING (true)".encode())
        self.assertEqual(table.claim("report", "A", now=9, ttl=9), Lease("report", "A", 2, 18))

    def forget(self, role: str) -> None:
        """Drop a role, through a connection of its own."""
        with psycopg.connect() as plain:
            plain.execute(f"DROP OWNED BY {role}; DROP ROLE {role}".encode())


class Deleted(Postgres):
    """A row that is gone between the look at it and its lock."""

    def test_it_is_made_anew(self) -> None:
        execute = LeaseTable._execute

        def late(table: LeaseTable, query: Any, values: tuple[Any, ...] = ()) -> Any:
            """Delete it before it is locked."""
            if query == tables.LOCK_LEASE:
                self.observer.execute(f"DELETE FROM {self.lease}.lease".encode())
            return execute(table, query, values)

        with LeaseTable(self.lease) as table:
            table.claim("report", "old", now=0, ttl=9)
            with mock.patch.object(LeaseTable, "_execute", late):
                table.claim("report", "A", now=9, ttl=9)
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 1, 18, None)])


class Timeouts(Postgres):
    """A lock that another holds."""

    def test_a_lock_that_is_held_too_long_is_the_servers_error(self) -> None:
        holder = self.enter(FencedSink(self.sink))
        for timeout, most in ((0, 5.0), (0.3, 8.0)):
            sink = self.enter(FencedSink(self.sink, timeout=timeout))
            with holder.transaction("report", 2):
                begun = time.monotonic()
                with self.assertRaises(psycopg.errors.LockNotAvailable):
                    sink.write("report", 1, "v")
                with self.assertRaises(psycopg.errors.LockNotAvailable):
                    sink.seal("report", 9)
                self.assertTrue(2 * timeout <= time.monotonic() - begun < most)
                self.assertEqual(sink.write("other", 1, "v", seq=int(timeout * 10)), "written")
            self.assertEqual(sink.write("report", 1, "v"), "stale")
        self.assertEqual(
            self.sink_rows(),
            [SinkRow("other", 1, 1, 3, "v"), SinkRow("report", 2, 0, 0, None)],
        )

    def held_in_turn(self, location: str, table: str, waits: int) -> None:
        """Hold the table's lock and then the row's, each for less than 2 seconds."""
        with psycopg.connect() as holder:
            holder.execute("SELECT set_config('search_path', %s, true)", (location,))
            holder.execute(f"SELECT 1 FROM {table} FOR UPDATE")
            holder.execute("SAVEPOINT row")
            holder.execute(f"LOCK TABLE {table} IN ACCESS EXCLUSIVE MODE")
            self.holding.set()
            self.until(BLOCKED, waits)
            time.sleep(1.4)
            holder.execute("ROLLBACK TO SAVEPOINT row")
            time.sleep(1.4)

    def test_two_locks_together_are_waited_for_as_long_as_one(self) -> None:
        table = self.enter(LeaseTable(self.lease, timeout=2))
        sink = self.enter(FencedSink(self.sink, timeout=2))
        lease: Any = table.claim("report", "A", now=0, ttl=9)
        sink.seal("report", 1)
        for store, call in (
            (sink, lambda: sink.seal("report", 2)),  # two statements that wait
            (table, lambda: table.guard(lease, now=0).__enter__()),  # one that waits twice
        ):
            self.holding, pid = threading.Event(), store._manager.connection.info.backend_pid
            with self.subTest(store._table_name), ThreadPoolExecutor(1) as thread:
                held = thread.submit(
                    self.held_in_turn, store._manager.schema, store._table_name, pid
                )
                self.assertTrue(self.holding.wait(LIMIT))
                self.assertRaises(psycopg.errors.LockNotAvailable, call)
                held.result(LIMIT)


class Contention(Postgres):
    """Real processes on one resource."""

    def test_each_epoch_is_granted_once(self) -> None:
        barrier = SPAWN.Barrier(4)
        reports = spawn(4, contend, barrier, self.lease, self.sink)
        epochs = sorted(epoch for report in reports for epoch in report)
        self.assertEqual(epochs, list(range(1, len(epochs) + 1)))
        self.assertEqual(len(epochs), 100)
        self.assertGreater(sum(1 for report in reports if report), 1)
        self.assertEqual(self.sink_rows(), [SinkRow("report", 100, 100, 0, "100")])

    def test_the_two_protocols_run_on_the_store(self) -> None:
        leases: Any = self.enter(LeaseTable(self.lease))
        sink: Any = self.enter(FencedSink(self.sink))
        a: Any = take_over(leases, sink, "report", "A", now=0, ttl=10)
        b: Any = take_over(leases, sink, "report", "B", now=10, ttl=10)
        self.assertEqual((a.epoch, b.epoch, sink.write("report", 1, "old")), (1, 2, "stale"))
        sink.seal("report", 7)
        found = [(one.what, one.found, one.expected) for one in reconcile(leases, sink, margin=3)]
        self.assertEqual(found, [("lease", 2, 10)])
        self.assertIsNone(leases.renew(b, now=11, ttl=10))


def open_together(number: int, out: Any, barrier: Barrier, lease: str, sink: str) -> None:
    barrier.wait(60)
    with LeaseTable(lease) as leases, FencedSink(sink):
        granted = leases.claim("report", f"worker {number}", now=0, ttl=10)
        out.send((granted and granted.epoch,))


def contend(number: int, out: Any, barrier: Barrier, lease: str, sink: str) -> None:
    """Claim at the tick at which the lease ends, until the hundredth epoch, and write in each."""
    granted = []
    with LeaseTable(lease) as leases, FencedSink(sink) as target:
        barrier.wait(60)
        while (row := leases.get("report")) is None or row.epoch < 100:
            now = 0 if row is None else row.deadline
            claimed = leases.claim("report", f"worker {number}", now=now, ttl=1)
            if claimed is not None and claimed.epoch <= 100:
                granted.append(claimed.epoch)
                target.write("report", claimed.epoch, str(claimed.epoch))
    out.send(granted)

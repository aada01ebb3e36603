"""Sessions and transactions of the PostgreSQL backend.

A transaction takes two round trips: BEGIN with all its queries, then all its updates with COMMIT.
If a worker is paused in between, the server ends the transaction after the session's timeout and
releases its locks. Reads and renewals take one round trip.
"""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import chain
from typing import Final

import psycopg

from leasekit.backends import insert_order
from leasekit.backends.base import (
    Backend,
    BulkChange,
    Parameters,
    Query,
    Row,
    RowUpdate,
    ServerLocation,
    Snapshot,
    Values,
    clock,
)
from leasekit.backends.server import bulk
from leasekit.backends.server.dialect import READ_CLOCK_AND_IDENTITY, remove_index_hints, render_sql
from leasekit.backends.server.errors import describe_error, translate_errors
from leasekit.backends.server.probe import Probe
from leasekit.backends.server.server_clock import ServerClockLeases
from leasekit.backends.spool import RowSpool
from leasekit.errors import TransactionConflict
from leasekit.postgres.connection import BEGIN, COMMIT, ConnectionManager, Statement
from leasekit.postgres.prepared import MARK
from leasekit.postgres.tables import SinkOperations
from leases import Lease, next_epoch

# Without statistics for a new table, the planner would sort all jobs to find the first.
BEGIN_WRITE: Final = BEGIN + "SET LOCAL enable_sort = off;"
BEGIN_SNAPSHOT: Final = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;"
# The statement timeout includes the time to send the rows, whose size is not known in advance. The
# response timeout still ends a read during which the server is silent.
ALLOW_SLOW_LINK: Final[Query] = "SET LOCAL statement_timeout = '60s'", {}
SCAN_TIMEOUT_SECONDS: Final = 600.0  # to produce each page of rows
PLAN_FOR_ALL_ROWS: Final[Query] = "SET LOCAL cursor_tuple_fraction = 1", {}

# If a compare-and-swap misses a row, a division by zero aborts the transaction before the COMMIT
# in the same round trip.
REQUIRE_CHANGES: Final = """
WITH changed AS ({} RETURNING 1) SELECT 1 / (count(*) = {})::integer FROM changed
"""
# One job's end and the next one's start. Larger batches have too many different forms.
MAX_PREPARED_ROWS: Final = 2

# One statement for all leases, because threads that compute delay each call into the driver.
# The limit tells the planner how few they are.
_EXTEND_UNLESS_LOCKED: Final = """
UPDATE lease SET epoch = held.new_epoch, deadline = greatest(deadline, {{now}} + {{ttl_ms}})
FROM (
    SELECT * FROM json_to_recordset({{leases}}::json)
    AS list (resource text, owner text, epoch bigint, new_epoch bigint) LIMIT {{count}}
) AS held
WHERE lease.resource = (
    SELECT resource FROM lease AS stored
    WHERE resource = held.resource AND owner = held.owner AND epoch = held.epoch
    AND deadline {comparison} {{now}} AND result IS NULL {{skip_locked}}
)
RETURNING lease.resource, lease.owner, lease.epoch
"""
RENEW_UNLESS_LOCKED: Final = _EXTEND_UNLESS_LOCKED.format(comparison=">")
RECLAIM_UNLESS_LOCKED: Final = _EXTEND_UNLESS_LOCKED.format(comparison="<=")


class PostgresSession:
    """A `Session` on the connection that `manager` owns."""

    def __init__(
        self, backend: Backend, manager: ConnectionManager, timeout_seconds: float
    ) -> None:
        self.backend = backend
        self.busy_timeout_seconds = timeout_seconds
        self._manager = manager
        self._probe = Probe(manager)
        self._owner = os.getpid(), threading.get_ident()
        self.leases = ServerClockLeases(manager, timeout_seconds, translate_errors)
        try:
            self.sink = SinkOperations(manager, timeout_seconds, translate_errors)
        except BaseException:
            self.leases.close()
            raise

    def close(self) -> None:
        """Close the session, and the connection unless another session uses it."""
        self.leases.close()
        self.sink.close()

    def is_usable(self) -> bool:
        """Return whether the calling thread owns this session."""
        return self._owner == (os.getpid(), threading.get_ident())

    def read(self, *queries: Query) -> Snapshot:
        """Run queries on one snapshot, without locking any row."""
        return read_snapshot(self.backend, self._manager, queries, self.busy_timeout_seconds)

    def read_replicated(self, query: Query) -> Snapshot:
        """Run a query, and wait until the synchronous standbys have what it has read."""
        if not self._manager.has_standbys:
            snapshot = self.read(query)
            if not self._manager.has_standbys:  # which the read has just updated
                return snapshot
        with self.transaction(query) as transaction:
            return Snapshot(transaction.now, transaction.results)

    def has_rows(self, template: str, parameters: Parameters) -> bool:
        """Return whether a query has any rows, without locking them."""
        found = self._probe.has_rows(render_sql(template), parameters)
        return bool(self.read((template, parameters)).results[0]) if found is None else found

    @contextmanager
    def transaction(self, *queries: Query) -> Iterator[PostgresTransaction]:
        """Begin a transaction and run `queries`. Commit its updates when the block ends."""
        with translate_errors():
            try:
                snapshot = _begin(
                    self.backend, self._manager, BEGIN_WRITE, queries, self.busy_timeout_seconds
                )
                transaction = PostgresTransaction(self._manager, snapshot)
                yield transaction
                transaction.commit()
            finally:
                self._manager.rollback()

    def renew_unlocked(self, leases: Sequence[Lease], ttl_ms: int) -> Iterator[Lease]:
        """Renew any number of leases in one round trip, without waiting for row locks."""
        new_epochs = {lease: lease.epoch for lease in leases}
        return iter(self._extend(RENEW_UNLESS_LOCKED, new_epochs, ttl_ms))

    def reclaim_unlocked(self, leases: Sequence[Lease], ttl_ms: int) -> list[Lease]:
        """Claim expired leases again in one statement, without waiting for row locks."""
        new_epochs = {lease: next_epoch(lease.resource, lease.epoch) for lease in leases}
        self.leases.check_standbys()
        return self._extend(RECLAIM_UNLESS_LOCKED, new_epochs, ttl_ms)

    def _extend(self, statement: str, new_epochs: Mapping[Lease, int], ttl_ms: int) -> list[Lease]:
        """Send the statement with its COMMIT, so that the server never waits for this thread."""
        if not new_epochs:
            return []
        deadline = clock() + ttl_ms  # read first, so that a slow call cannot overstate it
        records = [{**lease._asdict(), "new_epoch": epoch} for lease, epoch in new_epochs.items()]
        leases = json.dumps(records, ensure_ascii=False)
        query: Query = statement, {"leases": leases, "count": len(records), "ttl_ms": ttl_ms}
        snapshot = _run_and_commit(
            self.backend, self._manager, BEGIN_WRITE, [query], self.busy_timeout_seconds
        )
        return [Lease(name, owner, epoch, deadline) for name, owner, epoch in snapshot.results[0]]

    def execute_for_names(self, change: BulkChange) -> list[int]:
        """Run statements for many names in one transaction; return each one's changed row count."""

        def select(queries: list[Query]) -> list[list[Row]]:
            return self._manager.select(_render(queries))

        lock = bulk.SHARE_CHANGES if change.numbered_insert else bulk.EXCLUDE_CHANGES
        opening: list[Query] = [(lock, {})]
        must_sort = change.numbered_insert and not insert_order.is_sorted(change.names)
        if not must_sort:  # the first piece then needs no round trip of its own
            pieces = bulk.split_names(change)
            opening += bulk.counting_queries(change, pieces[0])
        with self.transaction(*opening) as transaction:
            first_results = transaction.results[1:]
            if must_sort:
                change = bulk.sort_insert(change, transaction.now, select)
                pieces = bulk.split_names(change)
                first_results = select(bulk.counting_queries(change, pieces[0]))
            results = [first_results]
            results += (select(bulk.counting_queries(change, piece)) for piece in pieces[1:])
            counts = [sum(rows[0][0] for rows in each) for each in zip(*results, strict=True)]
            if change.check and counts[0] < len(change.names):
                template, check_rows = change.check
                checks = (bulk.piece_queries(change, [template], piece) for piece in pieces)
                check_rows(row for queries in checks for row in select(queries)[0])
            transaction.queries_changed_rows = True
            return counts


class PostgresTransaction:
    """A `Transaction` that collects its updates, and sends them with the COMMIT."""

    def __init__(self, manager: ConnectionManager, snapshot: Snapshot) -> None:
        self.now = snapshot.now
        self.results = snapshot.results
        self.has_standbys = manager.has_standbys
        self.queries_changed_rows = False  # if so, a commit is needed even without updates
        self._manager = manager
        self._pending: list[str] = []

    def select(self, query: Query, reply_bytes: int) -> list[Row]:
        """Run a query now."""
        (rows,) = self._manager.select(_render([query]), reply_bytes)
        return rows

    def change_schema(self, statements: Iterable[str]) -> None:
        """Run DDL at the commit. Waits for locks keep their timeout."""
        self._manager.extend_statement_timeout()
        self._pending += map(render_sql, statements)

    def execute(self, statement: str, parameters: Parameters) -> None:
        """Run a statement at the commit."""
        self._pending.append(self._manager.bind(render_sql(statement), parameters))

    def update_rows(self, update: RowUpdate, rows: Sequence[Values]) -> None:
        """Run a statement at the commit, which fails unless it changes all the rows."""
        if len(rows) > 1:
            row = f"({', '.join(['%s'] * len(rows[0]))})"
            statement = update.many.format(rows=", ".join([row] * len(rows)))
        else:
            statement = update.one.replace("?", "%s")
        checked = REQUIRE_CHANGES.format(remove_index_hints(statement), len(rows))
        if len(rows) <= MAX_PREPARED_ROWS:
            checked = MARK + checked
        self._pending.append(self._manager.bind(checked, tuple(chain.from_iterable(rows))))

    def make_storable(self, text: str) -> str:
        """Escape `text` to ASCII, unless the database can store any character."""
        if self._manager.connection.info.parameter_status("server_encoding") == "UTF8":
            return text
        return text.encode("ascii", "backslashreplace").decode()

    def commit(self) -> None:
        """Commit, if that has any effect. Raise TransactionConflict if a row no longer matches."""
        if not (self._pending or self.queries_changed_rows or self.has_standbys):
            return
        try:
            self._manager.commit_batch(self._pending, describe_error)
        except psycopg.errors.DivisionByZero:  # see REQUIRE_CHANGES
            raise TransactionConflict from None


def read_snapshot(
    backend: Backend,
    manager: ConnectionManager,
    queries: Sequence[Query],
    timeout_seconds: float,
    *,
    needs_writable: bool = True,
) -> Snapshot:
    """Run queries in one read-only transaction, which takes one round trip."""
    queries = [ALLOW_SLOW_LINK, *queries]
    return _run_and_commit(
        backend, manager, BEGIN_SNAPSHOT, queries, timeout_seconds, needs_writable=needs_writable
    )


def scan_snapshot(
    backend: Backend, manager: ConnectionManager, queries: Sequence[Query], timeout_seconds: float
) -> tuple[int, list[RowSpool]]:
    """Run queries in one read-only transaction, and fetch their rows a page at a time."""

    def fetch(cursor: str, count: int) -> list[Row]:
        return manager.select([(f"FETCH {count} FROM {cursor}", {})])[0]

    with translate_errors():
        try:
            now, _ = _begin(
                backend,
                manager,
                BEGIN_SNAPSHOT,
                [PLAN_FOR_ALL_ROWS],
                timeout_seconds,
                needs_writable=False,
            )
            manager.extend_statement_timeout(SCAN_TIMEOUT_SECONDS)
            results = []
            for number, (template, parameters) in enumerate(queries):
                cursor = f"leases_{number}"
                # Otherwise, the time would differ from one round trip to the next.
                declare = f"DECLARE {cursor} CURSOR FOR {template.replace('{now}', '{began}')}"
                manager.select(_render([(declare, {**parameters, "began": now})]))
                results.append(RowSpool(partial(fetch, cursor)))
            return now, results
        finally:
            manager.rollback()


def _run_and_commit(
    backend: Backend,
    manager: ConnectionManager,
    begin_sql: str,
    queries: Sequence[Query],
    timeout_seconds: float,
    *,
    needs_writable: bool = True,
) -> Snapshot:
    """Run a transaction in one round trip. It is sent again if the connection was lost."""
    queries = [*queries, (COMMIT, {})]
    with translate_errors():
        try:
            return _begin(
                backend, manager, begin_sql, queries, timeout_seconds, needs_writable=needs_writable
            )
        finally:
            manager.rollback()


def _begin(
    backend: Backend,
    manager: ConnectionManager,
    begin_sql: str,
    queries: Sequence[Query],
    timeout_seconds: float,
    *,
    needs_writable: bool = True,
) -> Snapshot:
    """Begin a transaction, read the server's clock and run `queries`, in one round trip."""
    statements = _render([(READ_CLOCK_AND_IDENTITY, {}), *queries])
    ((now, database),), *results = manager.begin(
        begin_sql, timeout_seconds, statements, needs_writable=needs_writable
    )
    # Each transaction updates it, because a pooler hides restarts and failovers.
    backend.location = ServerLocation(database, manager.quoted_schema)
    return Snapshot(now, results)


def _render(queries: Iterable[Query]) -> list[Statement]:
    return [(render_sql(template), parameters) for template, parameters in queries]

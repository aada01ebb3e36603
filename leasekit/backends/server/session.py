"""Sessions and transactions of the PostgreSQL backend.

A transaction takes two round trips: BEGIN with all its queries, then all its updates with COMMIT.
If a worker is paused in between, the server ends the transaction after the session's timeout and
releases its locks. Reads and renewals take one round trip.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import chain
from typing import Final

import psycopg

from leasekit.backends.base import (
    QUEUE_TABLE,
    Backend,
    BulkChange,
    Parameters,
    Query,
    RowUpdate,
    Snapshot,
    Values,
    clock,
)
from leasekit.backends.server.dialect import READ_CLOCK, remove_index_hints, render_sql
from leasekit.backends.server.errors import describe_error, translate_errors
from leasekit.backends.server.probe import Probe
from leasekit.backends.server.server_clock import ServerClockLeases
from leasekit.errors import TransactionConflict
from leasekit.postgres.connection import BEGIN, COMMIT, ConnectionManager
from leasekit.postgres.tables import SinkOperations
from leases import Lease, next_epoch

# Without statistics for a new table, the planner would sort all jobs to find the first.
BEGIN_WRITE: Final = BEGIN + "SET LOCAL enable_sort = off;"
BEGIN_SNAPSHOT: Final = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;"

# Two bulk changes of the same names in different orders would deadlock. An advisory lock, unlike a
# table lock, blocks neither workers nor autovacuum. Its first key is "leas" in ASCII.
_BULK_CHANGE_KEY: Final = f"1818583411, '{QUEUE_TABLE}'::regclass::oid::integer"
LOCK_BULK_CHANGES: Final = f"SELECT pg_advisory_xact_lock({_BULK_CHANGE_KEY})"
SHARE_BULK_CHANGES: Final = f"SELECT pg_advisory_xact_lock_shared({_BULK_CHANGE_KEY})"
COUNT_CHANGES: Final = "WITH changed AS ({} RETURNING 1) SELECT count(*) FROM changed"
# If a compare-and-swap misses a row, a division by zero aborts the transaction before the COMMIT
# in the same round trip.
REQUIRE_CHANGES: Final = """
WITH changed AS ({} RETURNING 1) SELECT 1 / (count(*) = {})::integer FROM changed
"""

# One statement for all leases, because threads that compute delay each call into the driver.
_EXTEND_UNLESS_LOCKED: Final = """
UPDATE lease SET epoch = held.new_epoch, deadline = greatest(deadline, {{now}} + {{ttl_ms}})
FROM json_to_recordset({{leases}}::json)
    AS held (resource text, owner text, epoch bigint, new_epoch bigint)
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
        self._thread_id = threading.get_ident()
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
        return threading.get_ident() == self._thread_id

    def read(self, *queries: Query) -> Snapshot:
        """Run queries on one snapshot, without locking any row."""
        return read_snapshot(self._manager, queries, self.busy_timeout_seconds)

    def has_rows(self, template: str, parameters: Parameters) -> bool:
        """Return whether a query has any rows, without locking them."""
        found = self._probe.has_rows(render_sql(template), parameters)
        return bool(self.read((template, parameters)).results[0]) if found is None else found

    @contextmanager
    def transaction(self, *queries: Query) -> Iterator[PostgresTransaction]:
        """Begin a transaction and run `queries`. Commit its updates when the block ends."""
        with translate_errors():
            try:
                snapshot = _begin(self._manager, BEGIN_WRITE, queries, self.busy_timeout_seconds)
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
        """Claim expired leases again in one round trip, without waiting for row locks."""
        new_epochs = {lease: next_epoch(lease.resource, lease.epoch) for lease in leases}
        return self._extend(RECLAIM_UNLESS_LOCKED, new_epochs, ttl_ms)

    def _extend(self, statement: str, new_epochs: Mapping[Lease, int], ttl_ms: int) -> list[Lease]:
        """Send the statement with its COMMIT, so that the server never waits for this thread."""
        if not new_epochs:
            return []
        deadline = clock() + ttl_ms  # read first, so that a slow call cannot overstate it
        records = [{**lease._asdict(), "new_epoch": epoch} for lease, epoch in new_epochs.items()]
        query: Query = (
            statement,
            {"leases": json.dumps(records, ensure_ascii=False), "ttl_ms": ttl_ms},
        )
        snapshot = _run_and_commit(self._manager, BEGIN_WRITE, [query], self.busy_timeout_seconds)
        return [Lease(name, owner, epoch, deadline) for name, owner, epoch in snapshot.results[0]]

    def execute_for_names(self, change: BulkChange) -> list[int]:
        """Run statements for many names in one transaction; return each one's changed row count."""
        parameters = {**change.parameters, "names": json.dumps(change.names)}
        templates = [COUNT_CHANGES.format(statement) for statement in change.statements]
        if change.check:
            templates.append(change.check[0])
        lock: Query = (LOCK_BULK_CHANGES if change.is_exclusive else SHARE_BULK_CHANGES, {})
        queries = [(template, parameters) for template in templates]
        with self.transaction(lock, *queries) as transaction:
            _, *results = transaction.results
            if change.check:
                change.check[1](results.pop())
            transaction.queries_changed_rows = True
            return [count for ((count,),) in results]


class PostgresTransaction:
    """A `Transaction` that collects its updates, and sends them with the COMMIT."""

    def __init__(self, manager: ConnectionManager, snapshot: Snapshot) -> None:
        self.now = snapshot.now
        self.results = snapshot.results
        self.queries_changed_rows = False  # if so, a commit is needed even without updates
        self._manager = manager
        self._pending: list[str] = []

    def change_schema(self, statements: Iterable[str]) -> None:
        """Run DDL at the commit. Waits for locks keep their timeout."""
        self._manager.lift_statement_timeout()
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
        self._pending.append(self._manager.bind(checked, tuple(chain.from_iterable(rows))))

    def make_storable(self, text: str) -> str:
        """Escape `text` to ASCII, unless the database can store any character."""
        if self._manager.connection.info.parameter_status("server_encoding") == "UTF8":
            return text
        return text.encode("ascii", "backslashreplace").decode()

    def commit(self) -> None:
        """Commit the changes, if any. Raise TransactionConflict if a row no longer matches."""
        if not self._pending and not self.queries_changed_rows:
            return
        try:
            self._manager.commit_batch(self._pending, describe_error)
        except psycopg.errors.DivisionByZero:  # see REQUIRE_CHANGES
            raise TransactionConflict from None


def read_snapshot(
    manager: ConnectionManager, queries: Sequence[Query], timeout_seconds: float
) -> Snapshot:
    """Run queries in one read-only transaction, which takes one round trip."""
    return _run_and_commit(manager, BEGIN_SNAPSHOT, queries, timeout_seconds)


def _run_and_commit(
    manager: ConnectionManager, begin_sql: str, queries: Sequence[Query], timeout_seconds: float
) -> Snapshot:
    """Run a transaction in one round trip. It is sent again if the connection was lost."""
    with translate_errors():
        try:
            return _begin(manager, begin_sql, [*queries, (COMMIT, {})], timeout_seconds)
        finally:
            manager.rollback()


def _begin(
    manager: ConnectionManager, begin_sql: str, queries: Sequence[Query], timeout_seconds: float
) -> Snapshot:
    """Begin a transaction, read the server's clock and run `queries`, in one round trip."""
    templates: list[Query] = [(READ_CLOCK, {}), *queries]
    statements = [(render_sql(template), parameters) for template, parameters in templates]
    clock_rows, *results = manager.begin(begin_sql, timeout_seconds, statements)
    ((now,),) = clock_rows
    return Snapshot(now, results)

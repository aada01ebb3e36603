"""Sessions and transactions of the PostgreSQL backend.

A transaction takes two round trips: BEGIN with all its queries, then all its updates with COMMIT.
If a worker is paused in between, the server ends the transaction after the session's timeout and
releases its locks.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import psycopg

from leasekit.backends.base import Backend, Parameters, Query, Snapshot, clock
from leasekit.backends.postgres.dialect import READ_CLOCK, render_sql
from leasekit.backends.postgres.errors import describe_error, translate_errors
from leasekit.backends.postgres.server_clock import ServerClockLeases
from leasekit.errors import TransactionConflict
from leasekit.postgres.base import LOCK_FOR_CREATE
from leasekit.postgres.connection import BEGIN, ConnectionManager
from leasekit.postgres.tables import SinkOperations
from leases import Lease, LeaseRow, SinkRow

# Without statistics for a new table, the planner would sort all jobs to find the first.
BEGIN_WRITE: Final = BEGIN + "SET LOCAL enable_sort = off;"
BEGIN_SNAPSHOT: Final = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;"

# Two bulk changes of the same names in different orders would deadlock. This lock mode conflicts
# with itself, but does not block workers.
LOCK_FOR_BULK_CHANGE: Final = "LOCK TABLE {} IN SHARE UPDATE EXCLUSIVE MODE"
COUNT_CHANGES: Final = "WITH changed AS ({} RETURNING 1) SELECT count(*) FROM changed"
# Updates are compare-and-swaps, because `hold` and older workers do not lock the job's row. If no
# row matches, a division by zero aborts the transaction before the COMMIT in the same round trip.
REQUIRE_CHANGE: Final = "WITH changed AS ({} RETURNING 1) SELECT 1 / count(*) FROM changed"
SWAP_LEASE: Final = """
INSERT INTO lease VALUES ({resource}, {owner}, {epoch}, {deadline}, {result})
ON CONFLICT (resource) DO UPDATE SET owner = excluded.owner, epoch = excluded.epoch,
deadline = excluded.deadline, result = excluded.result
WHERE lease.epoch = {old_epoch} AND lease.deadline = {old_deadline} AND lease.result IS NULL
"""
SWAP_SINK: Final = """
INSERT INTO sink VALUES ({resource}, {fence}, {epoch}, {seq}, {value})
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence, epoch = excluded.epoch,
seq = excluded.seq, value = excluded.value
WHERE (sink.fence, sink.epoch, sink.seq) = ({old_fence}, {old_epoch}, {old_seq})
"""

RENEW_UNLESS_LOCKED: Final = """
UPDATE lease SET deadline = greatest(deadline, {now} + {ttl_ms}) WHERE resource = (
    SELECT resource FROM lease WHERE resource = {resource} AND owner = {owner} AND epoch = {epoch}
    AND deadline > {now} AND result IS NULL {skip_locked})
RETURNING epoch
"""
RECLAIM_UNLESS_LOCKED: Final = """
UPDATE lease SET epoch = epoch + 1, deadline = {now} + {ttl_ms} WHERE resource = (
    SELECT resource FROM lease WHERE resource = {resource} AND owner = {owner} AND epoch = {epoch}
    AND deadline <= {now} AND result IS NULL {skip_locked})
RETURNING epoch
"""


class PostgresSession:
    """A `Session` on the connection that `manager` owns."""

    def __init__(
        self, backend: Backend, manager: ConnectionManager, timeout_seconds: float
    ) -> None:
        self.backend = backend
        self.busy_timeout_seconds = timeout_seconds
        self._manager = manager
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
        """Renew any number of leases in two round trips, without waiting for row locks."""
        return self._extend(RENEW_UNLESS_LOCKED, leases, ttl_ms)

    def reclaim_unlocked(self, leases: Sequence[Lease], ttl_ms: int) -> list[Lease]:
        """Claim expired leases again in two round trips, without waiting for row locks."""
        return list(self._extend(RECLAIM_UNLESS_LOCKED, leases, ttl_ms))

    def _extend(self, statement: str, leases: Sequence[Lease], ttl_ms: int) -> Iterator[Lease]:
        deadline = clock() + ttl_ms  # read first, so that a slow call cannot overstate it
        queries = [(statement, {**lease._asdict(), "ttl_ms": ttl_ms}) for lease in leases]
        with self.transaction(*queries) as transaction:
            transaction.queries_changed_rows = any(transaction.results)
        for lease, rows in zip(leases, transaction.results, strict=True):
            for (epoch,) in rows:
                yield lease._replace(epoch=epoch, deadline=deadline)

    def execute_for_names(self, table: str, names: Iterable[str], *statements: str) -> list[int]:
        """Run statements for many names in one transaction; return each one's changed row count."""
        parameters: Parameters = {"names": json.dumps(list(names))}
        queries = [(COUNT_CHANGES.format(statement), parameters) for statement in statements]
        with self.transaction((LOCK_FOR_BULK_CHANGE.format(table), {}), *queries) as transaction:
            transaction.queries_changed_rows = True
            return [count for ((count,),) in transaction.results]  # LOCK has no result set


class PostgresTransaction:
    """A `Transaction` that collects its updates, and sends them with the COMMIT."""

    def __init__(self, manager: ConnectionManager, snapshot: Snapshot) -> None:
        self.now = snapshot.now
        self.results = snapshot.results
        self.queries_changed_rows = False  # if so, a commit is needed even without updates
        self._manager = manager
        self._pending: list[str] = []

    def create(self, statement: str) -> None:
        """Create a table or an index at the commit."""
        self._pending += [LOCK_FOR_CREATE, render_sql(statement)]

    def update_row(self, statement: str, parameters: Parameters) -> None:
        """Run a statement at the commit, which fails unless the statement changes a row."""
        sql = render_sql(REQUIRE_CHANGE.format(statement))
        self._pending.append(self._manager.bind(sql, self._escape_reason(parameters)))

    def update_lease(self, old: LeaseRow, new: LeaseRow) -> None:
        """Replace a row of the lease table, provided that it still matches `old`."""
        expected = {"old_epoch": old.epoch, "old_deadline": old.deadline}
        self.update_row(SWAP_LEASE, expected | new._asdict())

    def update_sink(self, old: SinkRow, new: SinkRow) -> None:
        """Replace a row of the sink, provided that it still matches `old`."""
        expected = {"old_fence": old.fence, "old_epoch": old.epoch, "old_seq": old.seq}
        self.update_row(SWAP_SINK, expected | new._asdict())

    def commit(self) -> None:
        """Commit the changes, if any. Raise TransactionConflict if a row no longer matches."""
        if not self._pending and not self.queries_changed_rows:
            return
        try:
            self._manager.commit_batch(self._pending, describe_error)
        except psycopg.errors.DivisionByZero:  # see REQUIRE_CHANGE
            raise TransactionConflict from None

    def _escape_reason(self, parameters: Parameters) -> Parameters:
        """Escape a job's failure reason to ASCII, unless the database can store any text."""
        reason = parameters.get("reason")
        if not isinstance(reason, str):
            return parameters
        if self._manager.connection.info.parameter_status("server_encoding") == "UTF8":
            return parameters
        return {**parameters, "reason": reason.encode("ascii", "backslashreplace").decode()}


def read_snapshot(
    manager: ConnectionManager, queries: Sequence[Query], timeout_seconds: float
) -> Snapshot:
    """Run queries in one read-only transaction."""
    with translate_errors():
        try:
            return _begin(manager, BEGIN_SNAPSHOT, queries, timeout_seconds)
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

"""Convert between a `JobRecord` and its rows in the queue table, the lease table and the sink."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, TypeVar

from leasekit.backends.base import MAX_CONFLICTS, Query, Row, Session, Transaction, Values
from leasekit.errors import TransactionConflict
from leasekit.events.model import ENDING_KINDS, NewEvent
from leasekit.events.recorder import Recorder
from leasekit.jobs import schema, sql
from leasekit.jobs.outcomes import NO_RESULT, JobResult
from leasekit.jobs.transitions import JobRecord
from leases import LeaseRow, SinkRow

_JOB_QUERIES: Final = [
    f"{{frequent}} {template}"
    for template in (sql.LOCK_JOB, sql.GET_LEASE, sql.GET_SINK, sql.GET_OPEN_INTENT)
]

_Result = TypeVar("_Result")


def transact(
    session: Session, queries: list[Query], apply: Callable[[Transaction], _Result]
) -> _Result:
    """Run `queries` and `apply` in one transaction, and start again after a conflict."""
    queries = [*queries, (schema.GET_VERSION, {})]  # a later release can migrate at any time
    for _ in range(MAX_CONFLICTS):
        with suppress(TransactionConflict), session.transaction(*queries) as transaction:
            schema.check_version(transaction.results.pop()[0][0])
            return apply(transaction)
    raise TransactionConflict


def job_queries(name: str) -> list[Query]:
    """Return the queries that lock a job's row, and read its lease, sink row and intents."""
    return [(template, {"name": name}) for template in _JOB_QUERIES]


def join_jobs(results: list[list[Row]]) -> list[JobRecord | None]:
    """Combine the results of one or more calls of `job_queries` as a LEFT JOIN would."""
    nulls = [(None, None, None, None)]
    count = len(_JOB_QUERIES)
    groups = (results[start : start + count] for start in range(0, len(results), count))
    return [
        parse_job((*job[0], *(lease or nulls)[0], *(sink or nulls)[0], *intent[0])) if job else None
        for job, lease, sink, intent in groups
    ]


def parse_job(row: Row) -> JobRecord:
    """Parse the columns of a job, its lease and its sink row, followed by its `open_intent`."""
    name, state, due, attempts, epoch, worker, staging_dir, reason, ready_at = row[:9]
    lease, sink = parse_lease_and_sink(name, row)
    return JobRecord(
        name,
        state,
        due,
        attempts,
        epoch,
        worker,
        staging_dir,
        reason,
        lease,
        sink,
        ready_at,
        row[-1],
    )


def parse_lease_and_sink(name: str, row: Row) -> tuple[LeaseRow, SinkRow]:
    """Parse that part of a row for `parse_job`. The columns of a missing row are NULL."""
    owner, lease_epoch, deadline, result, fence, sink_epoch, seq, value = row[9:17]
    lease = LeaseRow(name, owner or "", lease_epoch or 0, deadline or 0, result)
    return lease, SinkRow(name, fence or 0, sink_epoch or 0, seq or 0, value)


class Changes:
    """Collects compare-and-swap updates, so that each statement runs once for a batch of jobs."""

    def __init__(self, transaction: Transaction, recorder: Recorder) -> None:
        self.now = transaction.now
        self._transaction = transaction
        self._recorder = recorder
        self._endings: list[NewEvent] = []  # that an earlier commit may have recorded
        self._events: list[NewEvent] = []
        self._jobs: list[Values] = []
        self._attempts: list[Values] = []
        self._unchanged: list[Values] = []
        self._sinks: list[Values] = []
        self._leases: list[Values] = []

    def replace_job(self, old: JobRecord, new: JobRecord, result: JobResult = NO_RESULT) -> None:
        """Update the rows that differ, provided that the job and its lease still match `old`.

        Only the update that completes a job has a result. No later update changes that row.
        """
        if new == old:
            return
        reason = new.reason and self._transaction.make_storable(new.reason)
        attempt = new.attempts, new.epoch, new.worker, new.staging_dir, reason
        expected = old.name, old.state, old.epoch, old.attempts
        indexed = new.state, new.due, new.ready_at
        if indexed == (old.state, old.due, old.ready_at):
            self._attempts.append(attempt + expected)
        else:
            self._jobs.append(indexed + result + attempt + expected)
        # Replacing the lease compares it, and a completion also compares the intents.
        if new.lease == old.lease or new.state in ("given up", "unknown"):
            self._unchanged.append(
                (old.name, old.lease.epoch, old.lease.deadline, int(old.open_intent))
            )
        if new.sink != old.sink:
            self.replace_sink(old.sink, new.sink)
        if new.lease != old.lease:
            self.replace_lease(old.lease, new.lease)

    def replace_sink(self, old: SinkRow, new: SinkRow) -> None:
        """Update or insert a row of the sink."""
        self._sinks.append((*new, old.fence, old.epoch, old.seq))

    def replace_lease(self, old: LeaseRow, new: LeaseRow) -> None:
        """Update or insert a row of the lease table."""
        self._leases.append((*new, old.epoch, old.deadline))

    def add_events(self, events: Iterable[NewEvent], *, may_repeat: bool = False) -> None:
        """Record events. With `may_repeat`, skip the end of an attempt that already has one."""
        for event in events:
            is_checked = may_repeat and event.kind in ENDING_KINDS
            (self._endings if is_checked else self._events).append(event)

    def save(self) -> None:
        """Add the updates to the transaction, which fails if any row has changed."""
        for update, rows in (
            (sql.UPDATE_JOB, self._jobs),
            (sql.UPDATE_ATTEMPT, self._attempts),
            (sql.REQUIRE_UNCHANGED, self._unchanged),
            (sql.SWAP_SINK, self._sinks),
            (sql.SWAP_LEASE, self._leases),
        ):
            if rows:
                self._transaction.update_rows(update, rows)
        for event in self._endings:
            self._recorder.add_ending(self._transaction, event)
        self._recorder.add(self._transaction, self._events)

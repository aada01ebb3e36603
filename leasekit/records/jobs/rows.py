"""Convert between a `JobRecord` and its rows in the queue table, the lease table and the sink."""

from collections.abc import Callable, Iterable
from typing import Final

from leasekit.backends import retry
from leasekit.backends.base import Query, Row, Session, Transaction, Values
from leasekit.records import schema
from leasekit.records.events.model import ENDING_KINDS, NewEvent
from leasekit.records.events.recorder import Recorder
from leasekit.records.jobs import sql
from leasekit.records.jobs.outcomes import NO_RESULT, JobResult, Reason, ReasonKind
from leasekit.records.jobs.progress import Progress, to_parameters
from leasekit.records.jobs.transitions import NO_TASK, AttemptState, JobRecord, TaskColumns
from leasekit.records.leases import statements
from leases import LeaseRow, SinkRow
lazy from leasekit.backends.postgres.prepared import NO_TABLE_SCANS
lazy from leasekit.records.tasks import consequences

# These are faster than a call of the class. They also map the NULL of a name that is not a job.
_ATTEMPT_STATES: Final = {None: AttemptState.ENDED} | {each: each for each in AttemptState}
_REASON_KINDS: Final = {None: ReasonKind.OTHER} | {each: each for each in ReasonKind}
_JOB_QUERIES: Final = [f"{{frequent}} {each}" for each in (sql.LOCK_JOB, sql.GET_LEASE_AND_SINK)]

# Runs once a transaction has locked a name, and can raise an exception to keep it from any change.
Precondition = Callable[[Transaction], None]


def transact[Result](
    session: Session, queries: list[Query], apply: Callable[[Transaction], Result]
) -> Result:
    """Like `retry.transact`, but check the queue's version, which can change at any time."""

    def check_and_apply(transaction: Transaction) -> Result:
        ((version,),) = transaction.results.pop()
        schema.check_version(version)
        return apply(transaction)

    return retry.transact(session, [*queries, (schema.GET_VERSION, {})], check_and_apply)


def use_indexes(session: Session) -> list[Query]:
    """Return the query, without a result, that precedes statements with a list of names.

    If its statistics are old, PostgreSQL would otherwise read a whole table for a short list.
    """
    return [(NO_TABLE_SCANS, {})] if session.backend.is_server else []


def job_queries(name: str) -> list[Query]:
    """Return the queries that lock a job's row, and then read its lease, sink row and intents."""
    return [(template, {"name": name}) for template in _JOB_QUERIES]


def join_jobs(results: list[list[Row]]) -> list[JobRecord | None]:
    """Parse the results of `job_queries` for each name. One that is not a job yields None."""
    pairs = zip(results[::2], results[1::2], strict=True)
    return [parse_job(job[0] + others[0])[0] if job else None for job, others in pairs]


def parse_job(row: Row) -> tuple[JobRecord, Row]:
    """Parse the columns of a job, its lease, its sink row and its intent. Also return the rest."""
    name, state, due, attempts, epoch, attempt_state, owner, place = row[:8]
    reason, reason_kind, lock_waits, error_type, ready_at, task = row[8:14]
    lease, sink = parse_lease_and_sink(name, row[18:])
    job = JobRecord(
        name,
        state,
        due,
        attempts,
        epoch,
        _ATTEMPT_STATES[attempt_state],
        owner,
        place,
        Reason(reason, _REASON_KINDS[reason_kind], lock_waits, error_type),
        lease,
        sink,
        ready_at,
        row[26],
        TaskColumns._make(row[13:18]) if task else NO_TASK,
    )
    return job, row[27:]


def parse_lease_and_sink(name: str, row: Row) -> tuple[LeaseRow, SinkRow]:
    """Parse the first eight columns, which are NULL for a missing row."""
    owner, lease_epoch, deadline, result, fence, sink_epoch, seq, value = row[:8]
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
        self._sinks: list[tuple[SinkRow, SinkRow]] = []
        self._leases: list[tuple[LeaseRow, LeaseRow]] = []
        self._statements: list[Query] = []  # that follow those updates

    def replace_job(
        self,
        old: JobRecord,
        new: JobRecord,
        result: JobResult = NO_RESULT,
        *,
        handler_has_ended: bool = False,
    ) -> None:
        """Update the rows that differ, provided that the job and its lease still match `old`.

        Only the update that completes a job has a result. No later update changes that row.

        An attempt that ends before its handler is *abandoned*, as after a crash, a timeout or
        `cancel`. That handler may still be running, and its holds may still be taken.
        """
        if new == old:
            return
        text, kind, lock_waits, error_type = new.reason
        text = text and self._transaction.make_storable(text)
        started_at = self.now if new.epoch != old.epoch else 0  # which keeps the stored time
        others = text, str(kind), lock_waits, error_type, started_at
        attempt = new.attempts, new.epoch, str(new.attempt), new.worker, new.staging_dir, *others
        expected = old.name, old.state, old.epoch, old.attempts
        indexed = new.state, new.due, new.ready_at
        if indexed == (old.state, old.due, old.ready_at):
            self._attempts.append(attempt + expected)
        else:
            lane = consequences.find_lane(old, new) if new.task.name else None
            # A hold does not record when it has completed a job.
            finished_at = self.now if new.state != "open" and old.lease.result is None else 0
            self._jobs.append((*indexed, *result, finished_at, lane, *attempt, *expected))
        # Replacing the lease compares it, and a completion also compares the intents.
        if new.lease == old.lease or new.state in ("given up", "unknown"):
            self._unchanged.append(
                (old.name, old.lease.epoch, old.lease.deadline, int(old.open_intent))
            )
        self._sinks.append((old.sink, new.sink))
        self._leases.append((old.lease, new.lease))
        was_running = not handler_has_ended and old.attempt is not AttemptState.ENDED
        if was_running and (new.attempt is AttemptState.ENDED or new.epoch != old.epoch):
            self._abandon(old, new)
        if new.task.unique_key and old.epoch and new.state != old.state:
            self._statements += consequences.share_outcome(self._transaction, old, new, result)

    def _abandon(self, old: JobRecord, new: JobRecord) -> None:
        self.add_earlier_owner(old.name, old.worker or old.lease.owner)
        if old.task.name:
            self._statements += consequences.abandon(old, new, self.now)

    def add_earlier_owner(self, name: str, entry: str) -> None:
        """Append to a job's `earlier_owners`."""
        self._statements.append((sql.ADD_EARLIER_OWNER, {"name": name, "owner": entry}))

    def set_progress(self, claimed: JobRecord, progress: Progress) -> None:
        """Store the last progress of an attempt, together with its end."""
        parameters = to_parameters(claimed.name, claimed.epoch, progress)
        self._statements.append((sql.SET_LAST_PROGRESS, parameters))

    def release_lock(self, claimed: JobRecord) -> None:
        """Free the lock of an attempt whose handler has returned, whatever became of its job."""
        self._statements += consequences.release_lock(claimed)

    def replace_lease(self, old: tuple[LeaseRow, SinkRow], new: tuple[LeaseRow, SinkRow]) -> None:
        """Update the lease and the sink row of a job whose own row stays as it is."""
        self._leases.append((old[0], new[0]))
        self._sinks.append((old[1], new[1]))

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
        ):
            if rows:
                self._transaction.update_rows(update, rows)
        statements.save(self._transaction, self._leases, self._sinks, statements.SWAP_JOB_LEASE)
        for statement in self._statements:
            self._transaction.execute(*statement)
        for event in self._endings:
            self._recorder.add_ending(self._transaction, event)
        self._recorder.add(self._transaction, self._events)

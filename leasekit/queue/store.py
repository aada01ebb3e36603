"""The queue's transactions: read a job, apply a pure transition, and save the result."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, TypeVar

from leasekit.backends.base import QUEUE_TABLE, Parameters, Query, Row, Session, Transaction, clock
from leasekit.errors import TransactionConflict
from leasekit.queue import sql, transitions
from leasekit.queue.transitions import JobRecord, Transition
from leases import Lease, LeaseRow, SinkRow

MAX_CONFLICTS: Final = 50  # in a row; so many suggest a trigger rather than contention

_Result = TypeVar("_Result")


class Claim(NamedTuple):
    """The right to make one attempt at a job."""

    job: JobRecord  # as the claim stored it
    lease: Lease  # with a deadline by this machine's clock
    previous_worker: str | None  # set if the job was taken over from an unfinished attempt


class Completion(NamedTuple):
    """The result of trying to record a successful attempt."""

    job: JobRecord | None  # as it is stored now
    is_recorded: bool  # False if the attempt was superseded
    was_given_up: bool  # while the attempt was stalled


class QueueStep(NamedTuple):
    """The result of `JobStore.complete_and_claim`."""

    completion: Completion | None
    claim: Claim | None = None
    given_up: JobRecord | None = None  # the next job, if it had no attempts left


class JobStore:
    """One thread's access to the queue. The store creates the table and owns the session.

    Methods repeat a transaction after a conflict with another worker. They leave outages to the
    caller's retry policy.

    Attributes:
        pending_claim: The latest claim, from just before its commit until the caller takes it over
            by clearing this attribute. It survives a lost reply or an interrupt.
    """

    def __init__(self, session: Session) -> None:
        self.session = session
        self.pending_claim: Claim | None = None
        try:
            if not self._select(sql.HAS_QUEUE):
                with session.transaction() as transaction:
                    transaction.create(sql.CREATE_TABLE)
                    transaction.create(sql.CREATE_INDEX)
        except BaseException:
            session.close()
            raise

    def close(self) -> None:
        """Close the session."""
        self.session.close()

    def complete_and_claim(
        self, succeeded: Claim | None, claim_job: Transition, *, grace_ms: int = 0
    ) -> QueueStep:
        """Record a successful attempt, if any, and apply `claim_job` to the next free job.

        Both happen in one transaction, so that a job costs one commit. The call can be repeated
        after an error, although a lost reply then hides `given_up`. Leases that expired less than
        `grace_ms` ago still count as held.
        """
        if claim := self._recover_pending_claim():
            return QueueStep(self.complete(succeeded) if succeeded else None, claim)

        name = succeeded.job.name if succeeded else ""
        lock_next: Query = (sql.LOCK_NEXT_JOB, {"excluded_name": name, "grace_ms": grace_ms})
        claim_next = partial(self._claim_next, claim_job=claim_job, started_ms=clock())
        if succeeded is None:
            return self._transact([lock_next], claim_next)

        # Usually the job's rows are as the claim left them, so try without reading them again.
        if succeeded.job.is_held_by(succeeded.lease):
            with suppress(TransactionConflict), self.session.transaction(lock_next) as transaction:
                return claim_next(transaction, _complete(transaction, succeeded.job, succeeded))

        def apply(transaction: Transaction) -> QueueStep:
            _, *job_results = transaction.results
            job = _join_job(*job_results)
            return claim_next(transaction, _complete(transaction, job, succeeded))

        return self._transact([lock_next, *job_queries(name)], apply)

    def requeue_pending_claim(self) -> None:
        """Undo the pending claim, if it was committed."""
        if claim := self._recover_pending_claim():
            self.update_attempt(claim.lease, transitions.requeue)
            self.pending_claim = None

    def _recover_pending_claim(self) -> Claim | None:
        """Return the pending claim if it was committed although its call failed, or discard it."""
        if claim := self.pending_claim:
            job = self.find(claim.job.name)
            # Compare the deadline too. After a rollback, another thread of this process can claim
            # the job with the same owner name and epoch.
            if job is None or job.lease != claim.job.lease:
                self.pending_claim = None
        return self.pending_claim

    def _claim_next(
        self,
        transaction: Transaction,
        completion: Completion | None = None,
        *,
        claim_job: Transition,
        started_ms: int,
    ) -> QueueStep:
        """Claim the job that the transaction's first query has locked, if it found one."""
        self.pending_claim = None  # from a transaction that ended in a conflict
        rows = transaction.results[0]
        if not rows:
            return QueueStep(completion)
        old = _parse_job(rows[0])
        new = _save(transaction, old, claim_job(old, transaction.now))
        if not new.is_open():
            return QueueStep(completion, given_up=new if new.state == "given up" else None)
        # Count from before the call, so that a slow one makes the lease seem to end sooner.
        ttl_ms = new.lease.deadline - transaction.now
        lease = Lease(new.name, new.lease.owner, new.epoch, started_ms + ttl_ms)
        self.pending_claim = Claim(new, lease, previous_worker=old.worker)
        return QueueStep(completion, self.pending_claim)

    def complete(self, succeeded: Claim) -> Completion:
        """Record a successful attempt without claiming another job. The call is idempotent."""

        def apply(transaction: Transaction) -> Completion:
            return _complete(transaction, _join_job(*transaction.results), succeeded)

        return self._transact(job_queries(succeeded.job.name), apply)

    def update(self, name: str, transition: Transition) -> JobRecord | None:
        """Apply a transition. Return the stored job, or None if `name` is not a job."""

        def apply(transaction: Transaction) -> JobRecord | None:
            job = _join_job(*transaction.results)
            return _save(transaction, job, transition(job, transaction.now)) if job else None

        return self._transact(job_queries(name), apply)

    def update_attempt(self, lease: Lease, transition: Transition) -> JobRecord | None:
        """Like `update`, but change nothing unless the attempt that holds `lease` is running."""

        def if_running(job: JobRecord, now: int) -> JobRecord:
            return transition(job, now) if job.is_running_under(lease) else job

        return self.update(lease.resource, if_running)

    def find(self, name: str) -> JobRecord | None:
        """Return a job, after waiting for any transaction that is changing it."""
        return self.update(name, lambda job, now: job)

    def revoke_lease(self, name: str) -> LeaseRow | None:
        """Fence off the holder of a name that is not a job. Return the stored lease row, if any."""

        def apply(transaction: Transaction) -> LeaseRow | None:
            _, lease_rows, sink_rows = transaction.results
            if not lease_rows:
                return None
            lease = LeaseRow(name, *lease_rows[0])
            # An expired lease is revoked too, because its holder may only be paused.
            if lease.result is not None or lease.deadline == 0:
                return lease
            sink = SinkRow(name, *sink_rows[0]) if sink_rows else SinkRow(name, 0, 0, 0, None)
            new_lease, new_sink = transitions.revoke(lease, sink)
            transaction.update_sink(sink, new_sink)
            transaction.update_lease(lease, new_lease)
            return new_lease

        return self._transact(job_queries(name), apply)

    def add(self, names: Iterable[str]) -> int:
        """Add jobs, and return how many are new."""
        (count,) = self.session.execute_for_names(QUEUE_TABLE, names, sql.ADD)
        return count

    def forget(self, names: Iterable[str]) -> bool:
        """Remove the records of the finished names, and return whether there were any."""
        return any(self.session.execute_for_names(QUEUE_TABLE, names, *sql.FORGET))

    def has_claimable_job(self, *, grace_ms: int = 0) -> bool:
        """Return whether a job is due and not held. This takes no write lock."""
        return bool(self._select(sql.HAS_CLAIMABLE_JOB, grace_ms=grace_ms))

    def has_open_job(self) -> bool:
        """Return whether any job is waiting or running."""
        return bool(self._select(sql.HAS_OPEN_JOB))

    def has_jobs_under(self, directory: str) -> bool:
        """Return whether any job's name is a path inside `directory`."""
        prefix = directory.rstrip("/")
        # "0" is the character after "/".
        return bool(self._select(sql.HAS_NAME_BETWEEN, low=f"{prefix}/", high=f"{prefix}0"))

    def list_given_up(self) -> list[str]:
        """Return the names of the jobs that were given up."""
        return [name for (name,) in self._select(sql.LIST_GIVEN_UP)]

    def list_completed(self, earliest_ms: int, latest_ms: int, *, after: str) -> list[str]:
        """Return the next page of completed names whose lease deadline is in a range."""
        rows = self._select(
            sql.LIST_COMPLETED_PAGE, earliest=earliest_ms, latest=latest_ms, after=after
        )
        return [name for (name,) in rows]

    def _select(self, template: str, **parameters: str | int) -> list[Row]:
        (rows,) = self.session.read((template, parameters)).results
        return rows

    def _transact(self, queries: list[Query], apply: Callable[[Transaction], _Result]) -> _Result:
        """Run `queries` and `apply` in one transaction, and start again after a conflict."""
        for _ in range(MAX_CONFLICTS):
            with suppress(TransactionConflict), self.session.transaction(*queries) as transaction:
                return apply(transaction)
        raise TransactionConflict


def job_queries(name: str) -> list[Query]:
    """Return the queries that lock a job's row, and read its lease and its sink row."""
    return [(template, {"name": name}) for template in (sql.LOCK_JOB, sql.GET_LEASE, sql.GET_SINK)]


def _join_job(job_rows: list[Row], lease_rows: list[Row], sink_rows: list[Row]) -> JobRecord | None:
    """Combine the results of `job_queries` as a LEFT JOIN would."""
    if not job_rows:
        return None
    nulls = (None, None, None, None)
    lease = lease_rows[0] if lease_rows else nulls
    sink = sink_rows[0] if sink_rows else nulls
    return _parse_job((*job_rows[0], *lease, *sink))


def _parse_job(row: Row) -> JobRecord:
    """Parse the columns of `sql.LOCK_NEXT_JOB`. Those of a missing lease or sink row are NULL."""
    name, state, due, attempts, epoch, worker, staging_dir, reason, *joined = row
    owner, lease_epoch, deadline, result, fence, sink_epoch, seq, value = joined
    lease = LeaseRow(name, owner or "", lease_epoch or 0, deadline or 0, result)
    sink = SinkRow(name, fence or 0, sink_epoch or 0, seq or 0, value)
    return JobRecord(name, state, due, attempts, epoch, worker, staging_dir, reason, lease, sink)


def _complete(transaction: Transaction, job: JobRecord | None, succeeded: Claim) -> Completion:
    if job is None:  # it was forgotten
        return Completion(None, is_recorded=False, was_given_up=False)
    was_given_up = job.state == "given up"
    if job.can_be_completed_by(succeeded.lease):
        job = _save(transaction, job, transitions.complete(job, transaction.now))
    # Judge by the stored job, because an earlier call may have committed and lost its reply.
    is_same_attempt = job.epoch == succeeded.job.epoch and job.lease.owner == succeeded.lease.owner
    return Completion(job, job.state == "done" and is_same_attempt, was_given_up)


def _save(transaction: Transaction, old: JobRecord, new: JobRecord) -> JobRecord:
    """Write the rows that differ, provided that they still match `old`. Return `new`."""
    if new == old:
        return new
    changes_index = new.state != old.state or new.due != old.due
    expected: Parameters = {
        "old_state": old.state,
        "old_epoch": old.epoch,
        "old_attempts": old.attempts,
    }
    statement = sql.UPDATE_JOB if changes_index else sql.UPDATE_ATTEMPT
    transaction.update_row(statement, {**new._asdict(), **expected})
    if new.sink != old.sink:
        transaction.update_sink(old.sink, new.sink)
    if new.lease != old.lease:
        transaction.update_lease(old.lease, new.lease)
    return new

"""The state transitions of a job, as pure functions.

This module does not access the database. `leasekit.jobs.store` reads a job, applies one of these
functions, and saves the result in one transaction. `leasekit.jobs.endings` chooses among them when
an attempt ends. All times are in milliseconds.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import IntEnum
from typing import Final, NamedTuple

from leasekit.lease.client import CANCEL_OWNER, is_same_grant, result_of
from leases import LARGEST, Lease, LeaseRow, SinkRow, next_epoch

FIRST_BACKOFF_MS: Final = 1000
BACKOFF_FACTOR: Final = 4
MAX_BACKOFF_MS: Final = 3_600_000
MAX_BACKOFF_EXPONENT: Final = 8  # already exceeds the maximum; avoids computing a huge power
OPEN_INTENT_REASON: Final = "it returned while the outcome of an effect was unknown"
FENCED_REASON: Final = "another client raised its fence in the sink"
WORKER_DIED_REASON: Final = "its worker died"
NO_ATTEMPTS_REASON: Final = "it has no attempts left"
# In place of the worker of an attempt that was uncounted early. Version 0.20.0 takes any value but
# NULL for a running attempt.
UNCOUNTED: Final = ""


class OpenIntent(IntEnum):
    """Whether a job has started an effect that has no result and must not be repeated."""

    NONE = 0
    OWED = 1  # no call is open, but a step waits for one
    NEW = 2  # another attempt may be able to confirm it
    REPORTED = 3  # a later attempt reached the step, and raised EffectUnknown
    BYPASSED = 4  # a later attempt made another unrepeatable call, which may be a duplicate


class JobRecord(NamedTuple):
    """A job's rows in the queue table, the lease table and the sink."""

    name: str
    state: str  # "open", "done", "given up", "cancelled" or "unknown"
    due: int  # earliest time of the next attempt, or 0 if the job is ready
    attempts: int  # including a running one, unless its worker is UNCOUNTED
    epoch: int  # the initial epoch of the latest attempt, or 0
    worker: str | None  # runs the latest attempt; None once its outcome is recorded
    staging_dir: str | None  # where that attempt writes its output file
    reason: str | None  # the latest failure
    lease: LeaseRow  # has epoch 0 if there is no row
    sink: SinkRow  # has fence 0 if there is no row
    ready_at: int = 0  # when a ready job became due; orders the jobs of one priority
    open_intent: int = OpenIntent.NONE  # derived from the effect table

    def is_held_by(self, lease: Lease) -> bool:
        """Return whether `lease` is the job's latest lease. It may have expired."""
        return is_same_grant(self.lease, lease)

    def is_running_under(self, lease: Lease) -> bool:
        """Return whether the attempt that holds `lease` is current and has no recorded outcome."""
        return self.worker is not None and self.is_open() and self.is_held_by(lease)

    def was_presumed_dead(self) -> bool:
        """Return whether a claim ended the latest attempt, whose lease has not been released.

        The job is then given up, or is open again because `reopen` followed.
        """
        was_reopened = self.state == "open" and self.reason == WORKER_DIED_REASON
        return self.state == "given up" or was_reopened

    def has_orphaned_lease(self, lease: Lease) -> bool:
        """Return whether the attempt claimed `lease` again, but the reply was lost.

        A takeover would have raised the fence. This is a reason to requeue the job, but not to
        complete it: a `hold` in the same process looks the same until it has sealed the sink.
        """
        return (
            self.worker in (lease.owner, UNCOUNTED)
            and self.lease.owner == lease.owner
            and self.is_open()
            and self.lease.epoch == lease.epoch + 1
            and self.sink.fence <= lease.epoch
        )

    def obstacle(self) -> str:
        """Return why the latest attempt cannot succeed, or the empty string if it can."""
        if self.open_intent:
            return OPEN_INTENT_REASON
        return FENCED_REASON if self.sink.fence > self.lease.epoch else ""

    def is_done(self) -> bool:
        """Return whether the job is completed. `hold` records that in the lease table only."""
        return self.state == "done" or self.lease.result is not None

    def is_open(self) -> bool:
        """Return whether the job is waiting or running."""
        return self.state == "open" and not self.is_done()


Transition = Callable[[JobRecord, int], JobRecord]  # takes the job and the current time


def claim(
    job: JobRecord,
    now: int,
    *,
    worker: str,
    max_attempts: int,
    ttl_ms: int,
    staging_dir: str | None = None,
) -> JobRecord:
    """Count an attempt, lease the job and seal the sink, unless the job must not run again."""
    if job.is_done():
        return _set_state(job, "done")
    if _was_ended_by_reconcile(job):
        job = uncount(job)
    has_crashed = job.worker not in (None, UNCOUNTED) and job.attempts > 0
    reason = WORKER_DIED_REASON if has_crashed else job.reason
    if job.attempts >= max_attempts or (has_crashed and job.open_intent == OpenIntent.BYPASSED):
        # The worker may only be stalled. `cancel` then needs to find its staging directory, and
        # its attempt must not be uncounted twice.
        return give_up(job, now, reason or NO_ATTEMPTS_REASON)._replace(
            staging_dir=job.staging_dir, worker=UNCOUNTED if job.worker == UNCOUNTED else None
        )
    try:
        epoch = next_epoch(job.name, job.lease.epoch, job.sink.fence)
    except OverflowError as error:
        return give_up(job, now, str(error))
    attempts = job.attempts + 1
    # Store the backoff now, in case the job kills its worker. The lease itself covers a short one.
    delay_ms = backoff_ms(attempts)
    sink = job.sink
    return JobRecord(  # here and in `complete`, which run for every job, `_replace` is too slow
        name=job.name,
        state=job.state,
        due=now + delay_ms if delay_ms > ttl_ms else job.due,
        attempts=attempts,
        epoch=epoch,
        worker=worker,
        staging_dir=staging_dir,
        reason=reason,
        lease=LeaseRow(job.name, worker, epoch, now + ttl_ms, None),
        sink=SinkRow(job.name, epoch, sink.epoch, sink.seq, sink.value),
        ready_at=job.ready_at,
        open_intent=job.open_intent,
    )


def complete(job: JobRecord, now: int) -> JobRecord:
    """Record the job as done, with the value that its handler wrote to the sink, if any."""
    name, owner, epoch, deadline, _ = job.lease
    if deadline <= now:  # only a held lease can be completed, so claim it again
        epoch, deadline = _next_or_last_epoch(job.lease, job.sink), now + 1
    value = result_of(job.sink, job.epoch)
    return JobRecord(
        name=name,
        state="done",
        due=job.due,
        attempts=job.attempts,
        epoch=job.epoch,
        worker=None,
        staging_dir=None,
        reason=None,
        lease=LeaseRow(name, owner, epoch, deadline, value),
        sink=job.sink if job.sink.epoch == epoch else SinkRow(name, epoch, epoch, 0, value),
        ready_at=job.ready_at,
    )


def cancel(job: JobRecord, now: int) -> JobRecord:
    """Fence off the job's worker, and prevent further attempts until `retry`.

    The staging directory stays in the record, so that cancelling again retries its removal.
    """
    if job.is_done():
        return _set_state(job, "done")
    if job.worker is not None:
        job = uncount(job)
    is_revoked = job.state == "cancelled" and job.lease.owner == CANCEL_OWNER
    if job.lease.epoch > 0 and not is_revoked:
        lease, sink = revoke(job.lease, job.sink)
        job = job._replace(lease=lease, sink=sink)
    return job._replace(state="cancelled", worker=None)


def retry(job: JobRecord, now: int) -> JobRecord:
    """Make the job due now and reset its attempt count. A running attempt counts as the first."""
    if job.is_done():
        return _set_state(job, "done")
    if job.state == "unknown" and job.open_intent:
        return job
    if job.state == "open" and job.worker is not None and job.lease.deadline > now:
        attempts = 0 if job.worker == UNCOUNTED else min(job.attempts, 1)
        return job._replace(attempts=attempts, due=0)
    is_ready = job.state == "open" and job.due == 0  # if so, it keeps its turn
    ready_at = job.ready_at if is_ready else now
    return _set_state(job, "open")._replace(attempts=0, due=0, ready_at=ready_at)


def wake(job: JobRecord, now: int) -> JobRecord:
    """End the delay of a waiting job. Its state and its attempt count never change."""
    is_waiting = job.is_open() and job.due > now and job.lease.deadline <= now
    return job._replace(due=0, ready_at=now) if is_waiting else job


def resume(job: JobRecord, now: int) -> JobRecord:
    """Reset the attempts of a job that an effect no longer holds up, unless it was cancelled.

    A running attempt does not count, because it may be about to fail with EffectUnknown.
    """
    if job.state == "cancelled":
        return job
    if job.state == "open" and job.worker is not None:
        return count(job)._replace(attempts=0, due=0)  # so that its ending does not count it
    return retry(job, now)


def reopen(job: JobRecord, now: int) -> JobRecord:
    """Let an unknown job that has no open intent use its remaining attempts, if it has any."""
    if job.state != "unknown":
        return job
    return job._replace(state="open", due=0, ready_at=now)


def revive(job: JobRecord) -> JobRecord:
    """Undo the claim that presumed the latest attempt's worker dead, if there was one."""
    if job.worker is None:
        job = job._replace(worker=job.lease.owner, reason=None)
    return job._replace(state="open")


def uncount(job: JobRecord) -> JobRecord:
    """Take the running attempt out of the count, unless that is done or `resume` has reset it."""
    if job.worker == UNCOUNTED or job.attempts == 0:
        return job
    return job._replace(attempts=job.attempts - 1, worker=UNCOUNTED)


def count(job: JobRecord) -> JobRecord:
    """Undo `uncount`, if it was applied."""
    if job.worker != UNCOUNTED:
        return job
    return job._replace(attempts=job.attempts + 1, worker=job.lease.owner)


def release(job: JobRecord) -> JobRecord:
    """End the running attempt and its lease."""
    return job._replace(worker=None, staging_dir=None, lease=job.lease._replace(deadline=0))


def give_up(job: JobRecord, now: int, reason: str) -> JobRecord:
    """Prevent further attempts. With an open intent, the job becomes unknown."""
    state = "unknown" if job.open_intent else "given up"
    return _set_state(job, state)._replace(due=now, reason=reason)


def revoke(lease: LeaseRow, sink: SinkRow) -> tuple[LeaseRow, SinkRow]:
    """Return the rows that fence off the current holder and leave the name free."""
    epoch = _next_or_last_epoch(lease, sink)
    revoked = LeaseRow(lease.resource, CANCEL_OWNER, epoch, deadline=0, result=None)
    return revoked, sink._replace(fence=epoch)


def backoff_ms(attempts: int) -> int:
    """Return the delay after that many failed attempts: 1 s, 4 s, 16 s and so on."""
    exponent = min(max(0, attempts - 1), MAX_BACKOFF_EXPONENT)
    return min(int(FIRST_BACKOFF_MS * BACKOFF_FACTOR**exponent), MAX_BACKOFF_MS)


def _was_ended_by_reconcile(job: JobRecord) -> bool:
    """Distinguish `reconcile`, which zeroes the deadline, from a crash, which lets it pass."""
    return job.worker == job.lease.owner and job.lease.deadline == 0


def _next_or_last_epoch(lease: LeaseRow, sink: SinkRow) -> int:
    """Return an epoch with which to end a lease. The last one is safe, because none can follow."""
    try:
        return next_epoch(lease.resource, lease.epoch, sink.fence)
    except OverflowError:
        return LARGEST


def _set_state(job: JobRecord, state: str) -> JobRecord:
    """Set the state, and clear the details of the latest attempt."""
    return job._replace(state=state, worker=None, staging_dir=None, reason=None)

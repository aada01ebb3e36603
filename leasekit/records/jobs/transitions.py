"""The state transitions of a job, as pure functions.

This module does not access the database. `leasekit.records.jobs.store` reads a job, applies one of
these functions, and saves the result in one transaction. `leasekit.records.jobs.endings` chooses
among them when an attempt ends. All times are in milliseconds.
"""

from collections.abc import Callable, Sequence
from enum import IntEnum, StrEnum, auto
from typing import Final, NamedTuple

from leasekit.records.jobs.outcomes import NO_REASON, WORKER_DIED, Reason, ReasonKind
from leasekit.records.leases import rules
from leases import Lease, LeaseRow, SinkRow

FIRST_BACKOFF_MS: Final = 1000
BACKOFF_FACTOR: Final = 4
MAX_BACKOFF_MS: Final = 3_600_000
MAX_BACKOFF_EXPONENT: Final = 8  # already exceeds the maximum; avoids computing a huge power
OPEN_INTENT_REASON: Final = "it returned while the outcome of an effect was unknown"
FENCED_REASON: Final = "another client raised its fence in the sink"
NO_ATTEMPTS: Final = Reason("it has no attempts left")


class AttemptState(StrEnum):
    """The state of a job's latest attempt. It is stored in lower case."""

    ENDED = auto()  # its outcome is recorded, or there has been no attempt
    COUNTED = auto()  # it has no outcome yet, and is included in `attempts`
    UNCOUNTED = auto()  # it has no outcome yet, but is excluded because its worker may be killed


class OpenIntent(IntEnum):
    """Whether a job has started an effect that has no result and must not be repeated."""

    NONE = 0
    OWED = 1  # no call is open, but a step waits for one
    NEW = 2  # another attempt may be able to confirm it
    REPORTED = 3  # a later attempt reached the step, and raised EffectUnknown
    BYPASSED = 4  # a later attempt made another unrepeatable call, which may be a duplicate


class Origin(StrEnum):
    """Why the library has generated a job's name. It is stored in lower case."""

    GENERATED = auto()  # by `Task.add` or by a schedule
    HOOK = auto()  # for the task that `on_give_up` names


class TaskColumns(NamedTuple):
    """What a job of a task stores besides its payload. No transition changes it."""

    name: str | None = None
    lock: str | None = None
    origin: str | None = None  # an Origin, or None if the program has named the job
    queue: str = ""
    unique_key: str | None = None  # equal for the jobs that can share a run


NO_TASK: Final = TaskColumns()


class JobRecord(NamedTuple):
    """A job's rows in the queue table, the lease table and the sink."""

    name: str
    state: str  # "open", "done", "given up", "cancelled" or "unknown"
    due: int  # earliest time of the next attempt, or 0 if the job is ready; see also `complete`
    attempts: int
    epoch: int  # the initial epoch of the latest attempt, or 0
    attempt: AttemptState
    worker: str | None  # runs the latest attempt; None unless that is COUNTED
    staging_dir: str | None  # where that attempt writes its output file
    reason: Reason
    lease: LeaseRow  # has epoch 0 if there is no row
    sink: SinkRow  # has fence 0 if there is no row
    ready_at: int = 0  # when a ready job became due; orders the jobs of one priority
    open_intent: int = OpenIntent.NONE  # derived from the effect table
    task: TaskColumns = NO_TASK
    floor: int = 0  # see `rules.grant`; only a claim reads it

    def is_held_by(self, lease: Lease) -> bool:
        """Return whether `lease` is the job's latest lease. It may have expired."""
        return rules.is_same_grant(self.lease, lease)

    def awaits_outcome(self) -> bool:
        """Return whether the job is open, and its latest attempt has no recorded outcome."""
        return self.state == "open" and self.attempt is not AttemptState.ENDED

    def was_presumed_dead(self) -> bool:
        """Return whether a claim ended the latest attempt, whose lease has not been released.

        The job is then given up, or is open again because `reopen` followed.
        """
        was_reopened = self.state == "open" and self.reason.kind is ReasonKind.WORKER_DIED
        return self.state == "given up" or was_reopened

    def has_orphaned_lease(self, lease: Lease) -> bool:
        """Return whether the attempt claimed `lease` again, but the reply was lost.

        A takeover would have raised the fence. This is a reason to requeue the job, but not to
        complete it: a `hold` in the same process looks the same until it has sealed the sink.
        """
        return (
            (self.worker == lease.owner or self.attempt is AttemptState.UNCOUNTED)
            and self.lease.owner == lease.owner
            and self.is_open()
            and self.lease.epoch == lease.epoch + 1
            and self.sink.fence <= lease.epoch
        )

    def obstacle(self) -> str:
        """Return why the latest attempt cannot succeed, or the empty string if it can."""
        if self.open_intent:
            return OPEN_INTENT_REASON
        return FENCED_REASON if rules.is_fenced_off(self.lease, self.sink) else ""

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
    delays_ms: Sequence[int] = (),
) -> JobRecord:
    """Count an attempt, lease the job and seal the sink, unless the job must not run again.

    Return `job` itself if another worker holds it.
    """
    if job.is_done():
        return _set_state(job, "done")
    if job.worker == job.lease.owner and job.lease.deadline == 0:
        job = uncount(job)  # `reconcile` zeroes the deadline, whereas a crash lets it pass
    has_crashed = job.attempt is AttemptState.COUNTED and job.attempts > 0
    reason = WORKER_DIED if has_crashed else job.reason
    if job.attempts >= max_attempts or (has_crashed and job.open_intent == OpenIntent.BYPASSED):
        # The worker may only be stalled. `cancel` then needs to find its staging directory, and
        # its attempt must not be uncounted twice.
        attempt = AttemptState.ENDED if job.attempt is AttemptState.COUNTED else job.attempt
        given_up = give_up(job, now, reason if reason.text else NO_ATTEMPTS)
        return given_up._replace(attempt=attempt, staging_dir=job.staging_dir)
    is_generated = job.task.origin is not None
    try:
        granted = rules.grant(
            job.lease, job.sink, worker, now, ttl_ms, job.floor, is_generated=is_generated
        )
    except OverflowError as error:
        return give_up(job, now, Reason(str(error)))
    if granted is None:
        return job
    lease, sink = granted
    attempts = job.attempts + 1
    # Store the backoff now, in case the job kills its worker. The lease itself covers a short one.
    delay_ms = backoff_ms(attempts, delays_ms)
    return JobRecord(  # here and in `complete`, which run for every job, `_replace` is too slow
        name=job.name,
        state=job.state,
        due=now + delay_ms if delay_ms > ttl_ms else job.due,
        attempts=attempts,
        epoch=lease.epoch,
        attempt=AttemptState.COUNTED,
        worker=worker,
        staging_dir=staging_dir,
        reason=reason,
        lease=lease,
        sink=sink,
        ready_at=job.ready_at,
        open_intent=job.open_intent,
        task=job.task,
    )


def complete(job: JobRecord, lease: Lease, now: int) -> JobRecord:
    """Record the job as done, with the value that its handler wrote to the sink, if any.

    A task's job keeps the time in `due`, as any job does that is given up.
    """
    completed, sink = rules.write_and_complete(job.lease, job.sink, lease, job.epoch, now)
    return JobRecord(
        name=job.name,
        state="done",
        due=now if job.task.name else job.due,
        attempts=job.attempts,
        epoch=job.epoch,
        attempt=AttemptState.ENDED,
        worker=None,
        staging_dir=None,
        reason=NO_REASON,
        lease=completed,
        sink=sink,
        ready_at=job.ready_at,
        task=job.task,
    )


def cancel(job: JobRecord, now: int) -> JobRecord:
    """Fence off the job's worker, and prevent further attempts until `retry`.

    The staging directory stays in the record, so that cancelling again retries its removal.
    """
    if job.is_done():
        return _set_state(job, "done")
    if job.attempt is AttemptState.COUNTED:
        job = uncount(job)
    is_revoked = job.state == "cancelled" and job.lease.owner == rules.CANCEL_OWNER
    if job.lease.epoch > 0 and not is_revoked:
        lease, sink = rules.revoke(job.lease, job.sink)
        job = job._replace(lease=lease, sink=sink)
    return job._replace(state="cancelled", attempt=AttemptState.ENDED, worker=None)


def retry(job: JobRecord, now: int) -> JobRecord:
    """Make the job due now and reset its attempt count. A running attempt counts as the first."""
    if job.is_done():
        return _set_state(job, "done")
    if job.state == "unknown" and job.open_intent:
        return job
    if job.awaits_outcome() and job.lease.deadline > now:
        attempts = 0 if job.attempt is AttemptState.UNCOUNTED else min(job.attempts, 1)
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
    if job.awaits_outcome():
        return count(job)._replace(attempts=0, due=0)  # so that its ending does not count it
    return retry(job, now)


def reopen(job: JobRecord, now: int) -> JobRecord:
    """Let an unknown job that has no open intent use its remaining attempts, if it has any."""
    if job.state != "unknown":
        return job
    return job._replace(state="open", due=0, ready_at=now)


def revive(job: JobRecord) -> JobRecord:
    """Undo the claim that presumed the latest attempt's worker dead, if there was one."""
    if job.attempt is AttemptState.ENDED:
        job = job._replace(attempt=AttemptState.COUNTED, worker=job.lease.owner, reason=NO_REASON)
    return job._replace(state="open")


def uncount(job: JobRecord) -> JobRecord:
    """Take the running attempt out of the count, unless that is done or `resume` has reset it."""
    if job.attempt is AttemptState.UNCOUNTED or job.attempts == 0:
        return job
    return job._replace(attempts=job.attempts - 1, attempt=AttemptState.UNCOUNTED, worker=None)


def count(job: JobRecord) -> JobRecord:
    """Undo `uncount`, if it was applied."""
    if job.attempt is not AttemptState.UNCOUNTED:
        return job
    attempts, worker = job.attempts + 1, job.lease.owner
    return job._replace(attempts=attempts, attempt=AttemptState.COUNTED, worker=worker)


def release(job: JobRecord, lease: Lease) -> JobRecord:
    """End the running attempt and its lease."""
    return _end_attempt(job)._replace(lease=rules.release(job.lease, lease))


def give_up(job: JobRecord, now: int, reason: Reason) -> JobRecord:
    """Prevent further attempts. With an open intent, the job becomes unknown."""
    state = "unknown" if job.open_intent else "given up"
    if job.task.lock and job.lease.deadline:  # a stalled worker must not continue without the lock
        lease, sink = rules.revoke(job.lease, job.sink, rules.LOCK_OWNER)
        job = job._replace(lease=lease, sink=sink)
    return _set_state(job, state)._replace(due=now, reason=reason)


def backoff_ms(attempts: int, delays_ms: Sequence[int] = ()) -> int:
    """Return the delay after that many failed attempts: 1 s, 4 s, 16 s and so on by default.

    The last of `delays_ms` repeats.
    """
    retries = max(0, attempts - 1)
    if delays_ms:
        return delays_ms[min(retries, len(delays_ms) - 1)]
    exponent = min(retries, MAX_BACKOFF_EXPONENT)
    return min(int(FIRST_BACKOFF_MS * BACKOFF_FACTOR**exponent), MAX_BACKOFF_MS)


def _set_state(job: JobRecord, state: str) -> JobRecord:
    """Set the state, and clear the details of the latest attempt."""
    return _end_attempt(job)._replace(state=state, reason=NO_REASON)


def _end_attempt(job: JobRecord) -> JobRecord:
    return job._replace(attempt=AttemptState.ENDED, worker=None, staging_dir=None)

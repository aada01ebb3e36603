"""The state transitions of a job, as pure functions.

This module does not access the database. `leasekit.queue.store` reads a job, applies one of these
functions, and saves the result in one transaction. All times are in milliseconds.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from leasekit.lease.keeper import CANCEL_OWNER, result_of
from leases import Lease, LeaseRow, SinkRow

LONGEST: Final = 3_600_000  # between two attempts


class Job(NamedTuple):
    """A row of the queue, and what lease table and sink say of its name.

    `begun` is the epoch of the newest attempt. Its `worker` is there until that has been settled,
    and `place` is the folder in which it writes its file.
    """

    name: str
    state: str  # "open", "done", "given up" or "cancelled"
    due: int  # when it may be tried; 0 until it has been: what is new needs no right clock
    attempts: int
    begun: int
    worker: str | None
    place: str | None
    reason: str | None
    lease: LeaseRow  # with the epoch 0 where there is none
    sink: SinkRow  # with the fence 0, likewise

    def is_held_by(self, lease: Lease) -> bool:
        """Tell whether nobody has come since; the lease may have run out."""
        return self.lease[:3] == lease[:3]

    def can_be_finished_by(self, lease: Lease) -> bool:
        """Return whether to record the success of the attempt that holds `lease`.

        This includes a stalled attempt whose job was given up in the meantime. It may have
        published its file before it stalled, and only "done" agrees with that.
        """
        was_started = self.begun > 0  # not so if the job was forgotten and added again
        return was_started and self.is_held_by(lease) and not self.is_done()

    def is_done(self) -> bool:
        """Tell whether its work is done; `hold` records that without the queue."""
        return self.state == "done" or self.lease.result is not None

    def is_over(self) -> bool:
        """Tell whether nobody is to work on it any more."""
        return self.state != "open" or self.is_done()


def begin(job: Job, worker: str, *, now: int, most: int, ttl: int, place: str | None = None) -> Job:
    """Count an attempt and lease the job, unless it is over: done, or tried `most` times."""
    if job.is_done():
        return _close(job, "done", job.attempts)
    # An attempt that was never settled ended in one of two ways. Its worker died: then the lease
    # has run out. Or it was shut out by `reconcile`, which leaves its name and no deadline.
    shut_out = job.worker is not None and (job.lease.owner, job.lease.deadline) == (job.worker, 0)
    attempts = job.attempts - shut_out
    if attempts >= most:
        # The worker may only be stalled, so `cancel` still needs to find its staging directory.
        return _give_up(job, attempts, "its worker died", now)._replace(place=job.place)
    epoch, wait = 1 + max(job.lease.epoch, job.sink.fence), delay(attempts + 1)
    # Its lease keeps it from others; if it kills its workers, they wait for longer than that.
    return job._replace(
        due=now + wait if wait > ttl else job.due,
        attempts=attempts + 1,
        begun=epoch,
        worker=worker,
        place=place,
        lease=LeaseRow(job.name, worker, epoch, now + ttl, None),
        sink=job.sink._replace(fence=epoch),
    )


def finish(job: Job, now: int) -> Job:
    """Record the work as done for ever, with the value that it has written itself, if it has.

    A lease that has run out without a rival is claimed once more for it, in an epoch of its own.
    """
    ran_out = job.lease.deadline <= now
    epoch = job.lease.epoch + ran_out
    result = result_of(job.sink, job.begun)
    written = job.sink.epoch == epoch  # by the work
    return _close(job, "done", job.attempts)._replace(
        lease=job.lease._replace(
            epoch=epoch, deadline=now + 1 if ran_out else job.lease.deadline, result=result
        ),
        sink=job.sink if written else SinkRow(job.name, epoch, epoch, 0, result),
    )


def fail(job: Job, reason: str, *, now: int, most: int) -> Job:
    """Say why an attempt failed: others may try later, or nobody after `most` of them.

    With 0, it could not even begin, here or anywhere, and was none.
    """
    if job.attempts >= most:
        return _free(_give_up(job, job.attempts - (most == 0), reason, now))
    return _free(job)._replace(due=now + delay(job.attempts), reason=reason)


def give_back(job: Job, _: int = 0, *, due: int = 0) -> Job:
    """Count an attempt no more that was ended by its worker, and let others have the job."""
    return _free(job)._replace(due=due, attempts=job.attempts - 1)


def cancel(job: Job, _: int = 0) -> Job:
    """Shut out whoever works on it, and let nobody begin until `retry`.

    Its place stays on record, so that to cancel again tries again to take it away.
    """
    if job.is_done():  # its worker was faster, and that is for ever
        return _close(job, "done", job.attempts)
    job = job._replace(
        state="cancelled", attempts=job.attempts - (job.worker is not None), worker=None
    )
    return take_away(job) if job.lease.epoch else job


def skip(job: Job, reason: str) -> Job:
    """Cancel a claimed job that cannot have an output file, without counting the attempt."""
    return give_back(job)._replace(state="cancelled", reason=reason)


def take_away(job: Job) -> Job:
    """Take a name from whoever has it, and leave it free."""
    epoch = 1 + max(job.lease.epoch, job.sink.fence)
    return job._replace(
        lease=LeaseRow(job.name, CANCEL_OWNER, epoch, 0, None), sink=job.sink._replace(fence=epoch)
    )


def retry(job: Job, now: int) -> Job:
    """Let a job be tried at once, as if it never had been.

    While somebody works on it, theirs is the first attempt, and the next comes as soon as it ends.
    """
    if job.is_done():
        return _close(job, "done", job.attempts)
    if job.state == "open" and job.worker is not None and job.lease.deadline > now:
        return job._replace(attempts=1, due=0)
    return _close(job, "open", 0)._replace(due=0)


def delay(attempts: int) -> int:
    """Return for how long the next attempt waits after that many: 1 s, 4 s, 16 s and so on."""
    return min(250 << 2 * min(attempts, 9), LONGEST)


def _give_up(job: Job, attempts: int, reason: str, now: int) -> Job:
    """Let nobody try any more until `retry`."""
    return _close(job, "given up", attempts)._replace(due=now, reason=reason)


def _close(job: Job, state: str, attempts: int) -> Job:
    """Settle the newest attempt."""
    return job._replace(state=state, attempts=attempts, worker=None, place=None, reason=None)


def _free(job: Job) -> Job:
    """Settle the newest attempt, and let others have the name."""
    return job._replace(worker=None, place=None, lease=job.lease._replace(deadline=0))

"""Uncount an attempt while its handler is still running.

A claim counts the attempt, so that a crash is counted. A worker that is shutting down, or whose
lease has expired in an outage, may never get to requeue the job: it can be killed, or another
worker can claim the job first. It therefore lowers the count as soon as it can. The count is
restored when the attempt records how it ended.
"""

from __future__ import annotations

from leasekit.jobs import transitions
from leasekit.jobs.transitions import JobRecord
from leases import Lease


class Discount:
    """The progress of uncounting one attempt.

    Attributes:
        full_count: The job's attempts including this one, once a transaction has tried to lower
            them. With it, a transaction whose reply was lost can be repeated.
        is_stored: Whether that transaction has committed.
    """

    def __init__(self, claimed: JobRecord) -> None:
        self.full_count: int | None = None
        self.is_stored = False
        self._initial_epoch = claimed.epoch

    def apply(self, job: JobRecord, now: int, *, lease: Lease, after_outage: bool) -> JobRecord:
        """Uncount the attempt that holds `lease` or, `after_outage`, that was taken over."""
        if job.is_running_under(lease) or job.was_presumed_dead(lease):
            job = transitions.revive(job)
        elif not (after_outage and job.epoch > self._initial_epoch and job.attempts > 0):
            return job
        elif job.state == "given up" and self.full_count in (None, job.attempts):
            job = job._replace(state="open", due=0)  # it turns out to have one more attempt
        if self.full_count is None:
            self.full_count = job.attempts
        return job._replace(attempts=min(job.attempts, max(0, self.full_count - 1)))

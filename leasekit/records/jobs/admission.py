"""Keep a job that crashes its worker from using up the attempts of the jobs that run beside it.

A crash counts against every job that the worker was running, and nothing shows which one caused it.
A job has *crashed* if its latest counted attempt ended with the death of its worker. No worker runs
these pairs of jobs at the same time:

- Two crashed jobs that have each used SUSPECT_ATTEMPTS or more.
- A crashed job, and any job that is on its last attempt.

After a single death, such as a power failure, the jobs therefore still run concurrently.

A job that has to wait counts as running for those behind it, or they could keep it waiting forever.
"""

from typing import Final, NamedTuple

from leasekit.records.jobs.outcomes import ReasonKind
from leasekit.records.jobs.transitions import JobRecord
from leases import LARGEST

SUSPECT_ATTEMPTS: Final = 2


class Admission(NamedTuple):
    """Which jobs may start beside those that a worker is running. The default admits all."""

    spare_attempts: int = 0  # 1 if no job may start its last attempt
    crashed_attempts_below: int = LARGEST  # applies to those that it has used before its claim

    def admits_all(self) -> bool:
        """Return whether every job may start."""
        return not self.spare_attempts and self.crashed_attempts_below == LARGEST

    def admits(self, claimed: JobRecord, max_attempts: int) -> bool:
        """Return whether a job may start, given as its claim would store it."""
        if claimed.attempts + self.spare_attempts > max_attempts:
            return False
        return not _has_crashed(claimed) or claimed.attempts - 1 < self.crashed_attempts_below

    def beside(self, claimed: JobRecord, max_attempts: int) -> Admission:
        """Return the admission that applies while this job runs too."""
        if claimed.attempts == 1:  # or a worker with `attempts=1` would narrow every search
            return self
        spare_attempts, crashed_below = self
        if _has_crashed(claimed):
            spare_attempts = 1
            if claimed.attempts > SUSPECT_ATTEMPTS:
                crashed_below = min(crashed_below, SUSPECT_ATTEMPTS)
        if claimed.attempts >= max_attempts:
            crashed_below = 1  # a crashed job has used at least one
        return Admission(spare_attempts, crashed_below)


def _has_crashed(claimed: JobRecord) -> bool:
    return claimed.attempts > 1 and claimed.reason.kind is ReasonKind.WORKER_DIED

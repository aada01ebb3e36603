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
    """Which jobs may start beside those that a worker is running. The default admits all.

    The limits apply to the number of attempts that a job has used before its claim.
    """

    max_attempts: int = LARGEST
    attempts_below: int = LARGEST
    crashed_attempts_below: int = LARGEST

    def admits_all(self) -> bool:
        """Return whether every job may start."""
        return self.attempts_below == self.crashed_attempts_below == LARGEST

    def admits(self, claimed: JobRecord) -> bool:
        """Return whether a job may start, given as its claim would store it."""
        limit = self.crashed_attempts_below if _has_crashed(claimed) else self.attempts_below
        return claimed.attempts - 1 < limit

    def beside(self, claimed: JobRecord) -> Admission:
        """Return the admission that applies while this job runs too."""
        if claimed.attempts == 1:  # if this is the last one, a crashed job has none left either
            return self
        below, crashed_below = self.attempts_below, self.crashed_attempts_below
        if _has_crashed(claimed):
            below = self.max_attempts - 1
            if claimed.attempts > SUSPECT_ATTEMPTS:
                crashed_below = min(crashed_below, SUSPECT_ATTEMPTS)
        if claimed.attempts >= self.max_attempts:
            crashed_below = 1  # a crashed job has used at least one
        return Admission(self.max_attempts, below, min(below, crashed_below))


def _has_crashed(claimed: JobRecord) -> bool:
    return claimed.attempts > 1 and claimed.reason.kind is ReasonKind.WORKER_DIED

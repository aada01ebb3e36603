"""Decide at which locks a worker looks for jobs to bring back; see `leasekit.records.tasks.locks`.

Any number of locks can have waiting jobs, so a worker usually looks only at those that it releases,
and once more at one that it has found held, whose holder may not have seen the job that waits. A
lock also becomes free when its holder dies, or when a worker releases it that cannot run the next
job. From time to time, a claim or a poll therefore *walks* all of them.
"""

from collections.abc import Iterable
from functools import cache
from typing import Final

from leasekit.backends.base import Query, clock
from leasekit.records.jobs.sql import WAITING_LANE, fill_in
from leasekit.records.jobs.transitions import JobRecord
from leasekit.records.tasks import sql
from leasekit.records.tasks.locks import MIN_PATIENCE_MS

CLAIM_PAUSE_MS: Final = 100  # the least between a walk and that of a claim
PAUSE_FACTOR: Final = 20  # slow walks then take little of the worker's time
MAX_PAUSE_MS: Final = MIN_PATIENCE_MS // 2  # so that it finds a lock that is kept for it
RESERVE_MS: Final = 500  # between the looks for locks to reserve; each handover waits for a poll


class LockWatch:
    """One worker's looks at the lanes of locks. Call `finish` after each that it has begun."""

    def __init__(self) -> None:
        self._locks: set[str] = set()  # for the next look
        self._is_walking = False
        self._walked_ms = 0  # when the latest walk ended; 0 if the next is due
        self._pause_ms = 0
        self._reserved_ms = 0

    def note_jobs(self, jobs: Iterable[JobRecord]) -> None:
        """Include the locks of these jobs in the next look."""
        self._locks.update(job.task.lock for job in jobs if job.task.lock)

    def note_reservation(self) -> None:
        """Look for no other lock to reserve for a while."""
        self._reserved_ms = clock()

    def begin_claim(self, now: int) -> Query | None:
        """Return the form of BRING_BACK for the next claim, if it needs one."""
        return self._begin(sql.BRING_BACK, now, max(self._pause_ms, CLAIM_PAUSE_MS))

    def begin_poll(self, now: int) -> Query:
        """Return the form of HAS_JOB_BEHIND_FREE_LOCK for the next poll."""
        return self._begin(sql.HAS_JOB_BEHIND_FREE_LOCK, now, self._pause_ms) or ("NULL", {})

    def _begin(self, template: str, now: int, pause_ms: int) -> Query | None:
        is_due = abs(now - self._walked_ms) >= pause_ms
        self._is_walking = is_due or len(self._locks) > sql.MAX_LISTED_LOCKS
        if not (self._is_walking or self._locks):
            return None
        reserves = int(abs(now - self._reserved_ms) >= RESERVE_MS)
        if self._is_walking:
            return fill_in(template, "waiting_lanes", sql.ALL_WAITING_LANES), {"reserves": reserves}
        return _look_at(template, list(self._locks), reserves)

    def take_released(self) -> Query:
        """Return the form of BRING_BACK for the end of the transaction that releases the locks.

        Until the worker's next claim, newer jobs could otherwise pass those that are waiting.
        """
        locks, self._locks = list(self._locks), set()
        return _look_at(sql.BRING_BACK, locks, reserves=0)

    def finish(self, started_ms: int, *, must_repeat: bool = False) -> None:
        """End a look. With `must_repeat`, a poll has found a job that a claim must bring back."""
        if self._is_walking:
            now, self._is_walking = clock(), False
            self._pause_ms = min(PAUSE_FACTOR * (now - started_ms), MAX_PAUSE_MS)
            self._walked_ms = 0 if must_repeat else now
        if not must_repeat:
            self._locks.clear()


def _look_at(template: str, locks: list[str], reserves: int) -> Query:
    count = 1 << (len(locks) - 1).bit_length()  # so that a server prepares few statements
    lanes = {f"lane{n}": WAITING_LANE + locks[n % len(locks)] for n in range(count)}
    return fill_in(template, "waiting_lanes", _list_lanes(count)), {**lanes, "reserves": reserves}


@cache
def _list_lanes(count: int) -> str:
    rows = ", ".join(f"({{lane{n}}})" for n in range(count))
    return fill_in(sql.LISTED_WAITING_LANES, "rows", rows)

"""What a worker's search for jobs carries from one transaction to the next."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple

from leasekit.jobs.transitions import JobRecord
from leases import LeaseRow


class SearchAction(Enum):
    """What a transaction does with the jobs that it has found."""

    CLAIM = auto()
    PROMOTE = auto()  # make the delayed jobs that are due ready, so that they take their turn
    # Commit without a takeover. While the standbys are away, no holder can renew, but reads succeed
    # and a takeover would be stored. This commit fails in such an outage.
    CHECK_STANDBYS = auto()


class Search(NamedTuple):
    """The state of the search. It advances only when a transaction has been committed."""

    action: SearchAction = SearchAction.CLAIM  # of the latest transaction
    # From a promotion until the next claim, the search ignores jobs that become due after this
    # time. A steady stream of delayed jobs would otherwise prevent all claims.
    due_by: int | None = None
    expired: frozenset[LeaseRow] = frozenset()  # the leases that CHECK_STANDBYS has seen expired
    skipped_count: int = 0  # of the jobs that the latest claim found; the next reads as many more
    refused: frozenset[str] = frozenset()  # the jobs for which the worker last made room

    def postpone(
        self, found: Sequence[JobRecord], now: int, *, has_standbys: bool
    ) -> Search | None:
        """Return the state after a transaction that must not claim these jobs yet, or else None."""
        if any(job.due for job in found):
            return self._replace(action=SearchAction.PROMOTE, due_by=now, expired=frozenset())
        if has_standbys:
            expired = frozenset(job.lease for job in found if job.lease.deadline)
            if not expired <= self.expired:
                # Keep `due_by`, or this action and PROMOTE could alternate without a claim.
                return self._replace(action=SearchAction.CHECK_STANDBYS, expired=expired)
        return None

"""The reason of a job that has waited for a lock in the application's database.

The reason also counts the attempts that ended in this way, which `attempts` leaves out.
"""

from __future__ import annotations

import re
from functools import partial
from typing import Final

from leasekit.backends.base import Parameters, Session
from leasekit.backends.shared_session import SharedSession
from leasekit.events.model import BLOCKED_DETAIL
from leasekit.jobs import sql
from leasekit.jobs.lock_waits import Blockage
from leasekit.jobs.transitions import JobRecord
from leasekit.text import storable_text

MAX_WAITS: Final = 100  # for a lock that may be the job's own; their delays add up to 70 minutes
MAX_DELAY_MS: Final = 60_000
_PATTERN: Final = rf"{BLOCKED_DETAIL} \(wait (\d{{1,9}})\)"


def count_waits(reason: str | None) -> int:
    """Return how many attempts in a row have ended because of a lock."""
    found = re.match(_PATTERN, reason) if reason else None
    return int(found[1]) if found else 0


def is_blocked(reason: str | None) -> bool:
    """Return whether a job with this reason has yet to get its lock."""
    return count_waits(reason) > 0


def describe_wait(number: int, detail: str) -> str:
    """Return the reason of a job that is blocked."""
    return f"{BLOCKED_DETAIL} (wait {number}): {detail}"


def delay_ms(number: int) -> int:
    """Return the delay after that many waits: 1 s, 2 s, 3 s and so on."""
    return min(number * 1000, MAX_DELAY_MS)


class ReasonWriter:
    """Keeps the reason of a running job up to date, for `leases status --check`."""

    def __init__(self, claimed: JobRecord, session: SharedSession) -> None:
        self._claimed = claimed
        self._session = session
        self._is_blocked = is_blocked(claimed.reason)

    def report(self, blockage: Blockage | None) -> None:
        """Store a change in the background, because the caller's transaction is open."""
        if self._is_blocked != (blockage is not None):
            self._is_blocked = blockage is not None
            self._session.submit(partial(self._store, blockage))

    def _store(self, blockage: Blockage | None, session: Session) -> None:
        number = count_waits(self._claimed.reason)
        reason = None if number else self._claimed.reason  # the attempt still knows the number
        if blockage:
            reason = describe_wait(number + 1, storable_text(blockage.detail))
        attempt: Parameters = {"name": self._claimed.name, "epoch": self._claimed.epoch}
        with session.transaction() as transaction:
            reason = reason and transaction.make_storable(reason)
            transaction.execute(sql.SET_REASON, {**attempt, "reason": reason})

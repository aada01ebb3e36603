"""Delay a job that waits for a lock in the application's database, and report that wait."""

from functools import partial
from typing import Final

from leasekit.backends.base import Parameters, Session
from leasekit.backends.shared_session import SharedSession
from leasekit.records.events.model import BLOCKED_DETAIL
from leasekit.records.jobs import sql
from leasekit.records.jobs.lock_waits import BlockedFence
from leasekit.records.jobs.outcomes import NO_REASON, Reason, ReasonKind
from leasekit.records.jobs.transitions import JobRecord
from leasekit.util.text import storable_text

MAX_WAITS: Final = 100  # for a lock that may be the job's own; their delays add up to 70 minutes
MAX_DELAY_MS: Final = 60_000


def describe_wait(number: int, detail: str) -> str:
    """Return the reason of a job that is blocked for that many times in a row."""
    return f"{BLOCKED_DETAIL} (wait {number}): {detail}"


def delay_ms(number: int) -> int:
    """Return the delay after that many waits: 1 s, 2 s, 3 s and so on."""
    return min(number * 1000, MAX_DELAY_MS)


class ReasonWriter:
    """Keeps the reason of a running job up to date, for `leases status --check`."""

    def __init__(self, claimed: JobRecord, session: SharedSession) -> None:
        self._claimed = claimed
        self._session = session
        self._is_blocked = claimed.reason.kind is ReasonKind.BLOCKED

    def report(self, blocked_fence: BlockedFence | None) -> None:
        """Store a change in the background, because the caller's transaction is open."""
        if self._is_blocked != (blocked_fence is not None):
            self._is_blocked = blocked_fence is not None
            self._session.submit(partial(self._store, blocked_fence))

    def _store(self, blocked_fence: BlockedFence | None, session: Session) -> None:
        job = self._claimed
        number = job.reason.lock_waits
        reason = NO_REASON if number else job.reason  # the attempt still knows the number
        if blocked_fence:
            text = describe_wait(number + 1, storable_text(blocked_fence.detail))
            reason = Reason(text, ReasonKind.BLOCKED, number + 1)
        with session.transaction() as transaction:
            parameters: Parameters = {
                "name": job.name,
                "epoch": job.epoch,
                "reason": reason.text and transaction.make_storable(reason.text),
                "reason_kind": reason.kind.value,
                "lock_waits": reason.lock_waits,
                "error_type": reason.error_type,
            }
            transaction.execute(sql.SET_REASON, parameters)

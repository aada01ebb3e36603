"""Notify running work that it should stop."""

import threading
from typing import Final

LIMIT_ATTRIBUTE: Final = "_leases_is_limit"  # of a TimeoutError


def new_limit_error(message: str) -> TimeoutError:
    """Return the error for work that has exceeded its `limit`. Users expect exactly this type."""
    error = TimeoutError(message)
    vars(error)[LIMIT_ATTRIBUTE] = True
    return error


def is_limit_error(error: BaseException) -> bool:
    """Return whether `error` comes from `new_limit_error`, and not from the user's code."""
    return LIMIT_ATTRIBUTE in vars(error)


class Cancellation:
    """The stop request for one `hold` block or queue attempt, shared by all its leases.

    The leases of cancelled work are no longer renewed, so other workers can take over even if the
    work hangs. Cancellation only saves effort: safety comes from the checks on publishing and
    completion.

    Attributes:
        lost: The event that the work sees as `held.lost`.
        reason: The first cause: `LeaseLost`, `TimeoutError`, or the error that prevented renewal.
        is_interrupted: Whether a stopping worker has set `lost`. It still renews the leases.
        is_database_unavailable: Whether the latest try to finish the work, or to recover an expired
            lease, met a transient error. The leases are then left to expire, because releasing
            them would wait for the database once more.
    """

    def __init__(self) -> None:
        self.lost = threading.Event()
        self.reason: Exception | None = None
        self.is_interrupted = self.is_database_unavailable = False

    def cancel(self, reason: Exception) -> None:
        """Request that the work stops. Any thread can call this method."""
        self.reason = self.reason or reason
        self.lost.set()

    def raise_if_cancelled(self) -> None:
        """Raise `reason`, if there is one."""
        if self.reason:
            raise self.reason

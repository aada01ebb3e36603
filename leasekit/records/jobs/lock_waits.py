"""Tell a queue attempt that it waits for a lock of the application, or has failed to get it."""

import sqlite3
from typing import Final, NamedTuple

from leasekit.records.events.exceptions import walk_exceptions
from leases import result_code

MIN_WAIT_SECONDS: Final = 0.1  # a call that has taken this long is waiting for the database
BLOCKED_FENCE_MARK: Final = "_leases_blocked_fence"


class BlockedFence(NamedTuple):
    """Why the work did not get a lock in the application's database."""

    detail: str  # names the holder of the lock, and the remedy
    may_be_own: bool  # whether the work itself could be that holder

    def attach_to(self, error: Exception) -> None:
        """Mark the driver's exception, whose type the caller relies on."""
        setattr(error, BLOCKED_FENCE_MARK, self)


def find_blocked_fence(error: BaseException | None) -> BlockedFence | None:
    """Return what `attach_to` has put on an exception, or on any that it replaced or contains."""
    marks = (vars(each).get(BLOCKED_FENCE_MARK) for each in walk_exceptions(error))
    return next((mark for mark in marks if isinstance(mark, BlockedFence)), None)


def is_locked_file(error: BaseException | None) -> bool:
    """Return whether SQLite has failed to get a lock that another connection has."""
    return result_code(error) == sqlite3.SQLITE_BUSY

"""Tell a queue attempt that `fence` is waiting for its lock, or has failed to get it."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from leasekit.events.exceptions import list_members

MIN_WAIT_SECONDS: Final = 0.1  # a call that has taken this long is waiting for the database
BLOCKAGE_MARK: Final = "_leases_blockage"


class Blockage(NamedTuple):
    """Why `fence` did not get its lock in the application's database."""

    detail: str  # names the holder of the lock, and the remedy
    may_be_own: bool  # whether the work itself could be that holder

    def attach_to(self, error: Exception) -> None:
        """Mark the driver's exception, whose type the caller relies on."""
        setattr(error, BLOCKAGE_MARK, self)


def find_blockage(error: BaseException | None) -> Blockage | None:
    """Return the blockage of an exception, or of any that it has replaced or contains."""
    pending, seen = [error], set()
    while pending:
        each = pending.pop()
        if isinstance(each, BaseException) and id(each) not in seen:
            seen.add(id(each))
            if isinstance(blockage := vars(each).get(BLOCKAGE_MARK), Blockage):
                return blockage
            pending += each.__cause__, each.__context__
            pending += list_members(each)
    return None


class Waits:
    """The calls of one holder that a database may be holding up. Any thread can use it."""

    def __init__(self) -> None:
        self._starts: list[float] = []

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Mark a block that only calls the database, or sleeps before it tries again."""
        started = time.monotonic()
        self._starts.append(started)
        try:
            yield
        finally:
            self._starts.remove(started)

    def is_waiting(self) -> bool:
        """Return whether any such block has lasted too long for a call that is not held up."""
        return any(time.monotonic() - each >= MIN_WAIT_SECONDS for each in self._starts.copy())


class LockWaits(Waits):
    """The waits of `fence`.

    Attributes:
        report: Receives the blockage for which `fence` keeps waiting, or None once it has a lock.
    """

    report: Callable[[Blockage | None], None] = staticmethod(lambda blockage: None)

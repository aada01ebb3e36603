"""End a deadlock of AnyIO's thread pool, in which FastAPI and Starlette run synchronous code.

A dependency acquires a lease in one call of the pool, and its endpoint needs another. If waiters
for that lease have all the threads by then, none of them can ever get it. More threads would not
do, because each waiter has a database connection. The waiters cannot see what the holder needs, so
they give way once they have stopped the whole pool for a long time.

This module does not import AnyIO. A program that has not imported it has no such pool.
"""

from __future__ import annotations

import math
import sys
import time
from typing import Any, ClassVar, Final

FROZEN_SECONDS: Final = 30.0


class PoolWaiter:
    """One wait for a holder in this process. It does nothing outside the pool."""

    _stalled: ClassVar[set[PoolWaiter]] = set()
    # The calls that are queued ahead of the holder's would otherwise fill the pool again.
    _give_way_until: ClassVar[float] = -math.inf

    def __init__(self) -> None:
        self._borrowers: set[object] = set()  # the tasks that had the threads at `_frozen_at`
        self._frozen_at = math.inf

    def note_stall(self) -> None:
        """Record that the wait has been long enough to suggest a deadlock."""
        if _read_pool():
            self._stalled.add(self)

    def must_give_way(self) -> bool:
        """Return whether other calls need this thread."""
        now = time.monotonic()
        is_recovering = now < self._give_way_until
        pool = _read_pool() if is_recovering or self in self._stalled else None
        if not (pool and pool.tasks_waiting):
            return False
        if is_recovering:
            return True
        if len(self._stalled) < pool.total_tokens or set(pool.borrowers) != self._borrowers:
            self._borrowers, self._frozen_at = set(pool.borrowers), now
        if now - self._frozen_at < FROZEN_SECONDS:
            return False
        PoolWaiter._give_way_until = now + FROZEN_SECONDS
        return True

    def close(self) -> None:
        """End the wait."""
        self._stalled.discard(self)


def _read_pool() -> Any:
    """Return the `CapacityLimiterStatistics` of the pool, or None on any other thread."""
    if "anyio.to_thread" not in sys.modules:
        return None
    anyio = sys.modules["anyio"]

    async def read() -> object:  # AnyIO finds the limiter only from within a task
        return anyio.to_thread.current_default_thread_limiter().statistics()

    try:
        return anyio.from_thread.run(read)
    except Exception:  # its type depends on the release, also for a loop that has ended
        return None

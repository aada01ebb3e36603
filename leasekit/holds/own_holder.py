"""Watch a thread that waits for a lease that its own process holds, because that can deadlock."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Final

from leasekit.backends.base import worker_id
from leasekit.errors import Taken
from leasekit.events.logger import get_logger
from leasekit.holds.thread_pool import PoolWaiter
from leases import LeaseRow

FULL_POOL_WARNING: Final = (
    "stopped waiting for %r, because waiters took all the threads of AnyIO's pool, and the holder "
    "may need one; wait with leasekit.coroutines.hold"
)
OWN_HOLDER_WARNING: Final = (
    "a thread is waiting for %r, which this same process holds; the wait cannot end if that block "
    "encloses it, was never left, or needs a thread of the same pool; in an asyncio application, "
    "use leasekit.coroutines.hold"
)


class OwnHolderWatch:
    """One wait for a lease. It warns once, if the same block still holds the lease after `ttl`."""

    def __init__(self, read_lease: Callable[[], LeaseRow | None], ttl_seconds: float) -> None:
        self._read_lease = read_lease
        self._ttl_seconds = ttl_seconds
        self._waiter = PoolWaiter()
        self._epoch: int | None = None  # of the holder at the last check
        self._check_at = 0.0

    def check(self, taken: Taken) -> None:
        """Examine a refused claim. Raise it if the wait must end."""
        if taken.owner != worker_id():
            return
        if self._waiter.must_give_way():
            get_logger().warning(FULL_POOL_WARNING, taken.name)
            raise taken
        if time.monotonic() < self._check_at or (row := self._read_lease()) is None:
            return
        if row.epoch == self._epoch:
            get_logger().warning(OWN_HOLDER_WARNING, taken.name)
            self._waiter.note_stall()
            self._check_at = math.inf
        else:
            self._epoch, self._check_at = row.epoch, time.monotonic() + self._ttl_seconds

    def close(self) -> None:
        """End the wait."""
        self._waiter.close()

"""Adapters for fencekit: a lock with fencing tokens and a write gate on one Redis server."""

import os
from datetime import timedelta
from pathlib import Path
from typing import Any

import redis
from fencekit import (
    BeginOutcome,
    DistributedLock,
    FenceGate,
    IdempotencyGuard,
    LockHandle,
    LockNotAcquired,
    idempotency_key,
)

from . import Lock

DAY = timedelta(hours=24)


class Gated(Lock):
    """`DistributedLock.acquire`, `release` and `extend`, with writes through `FenceGate`.

    The protected resource is a Redis key, written with `set_if_fresh` and read with a plain GET.
    """

    title = "fencekit, lock and FenceGate"
    package = "fencekit"
    server = "redis"
    durable = ("--appendonly", "yes", "--appendfsync", "always")
    promise = (
        "Tokens increase monotonically, and the gate rejects a stale holder's write. Safety under"
        " Redis failover is not guaranteed."
    )
    page = "https://github.com/ahmed5145/fencekit/blob/main/DESIGN.md"
    promises = frozenset(
        {"number", "zombie", "with its number", "release", "extend", "extend untaken", "holder"}
    )

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.client: Any = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)
        self.locks = DistributedLock(self.client)
        self.gate = FenceGate(self.client)
        self.handle: LockHandle | None = None

    @property
    def lease(self) -> LockHandle:
        """The handle of the last take that was granted."""
        if self.handle is None:
            raise RuntimeError(f"lock {self.name!r} has not been acquired")
        return self.handle

    def take(self) -> bool:
        try:
            self.handle = self.locks.acquire(self.name, ttl=timedelta(seconds=self.ttl))
        except LockNotAcquired:
            return False
        return True

    def release(self) -> bool:
        self.locks.release(self.lease)
        return True

    @property
    def number(self) -> int | None:
        return self.lease.token.value

    def extend(self) -> bool:
        self.locks.extend(self.lease, ttl=timedelta(seconds=self.ttl))
        return True

    def write(self, value: str) -> bool:
        self.gate.set_if_fresh(self.lease.token, f"document:{self.name}", value)
        return True

    def read(self) -> str:
        return str(self.client.get(f"document:{self.name}"))

    def close(self) -> None:
        self.client.close()


class Guarded(Gated):
    """`Gated`, preceded by `IdempotencyGuard.try_begin_or_reclaim` as in fencekit's README.

    `mark_done` keeps the completion record for one day.
    """

    title = "fencekit, lock, FenceGate and IdempotencyGuard"
    promise = (
        "In addition to the guarantees of the lock and FenceGate, completed work is not started "
        "again until its record expires."
    )
    promises = Gated.promises | {"finished"}

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.guard = IdempotencyGuard(self.client)
        self.key = idempotency_key({"work": name}, namespace="field")

    def take(self) -> bool:
        begun = self.guard.try_begin_or_reclaim(
            self.key, lock=self.locks, lock_resource=self.name, ttl=DAY
        )
        return begun in (BeginOutcome.BEGUN, BeginOutcome.RECLAIMED) and super().take()

    def finish(self) -> bool:
        self.guard.mark_done(self.key, result="done", ttl=DAY)
        return True

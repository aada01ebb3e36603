"""Adapters for portalocker's `RedisLock`, which is implemented as a pub/sub subscription."""

import os
from pathlib import Path
from typing import Any, ClassVar

import portalocker
import redis

from . import Lock


class Subscribed(Lock):
    """`RedisLock(channel, connection, on_lost=..., interrupt_on_lost=False)`.

    The lock has no TTL. It is held until the subscription's connection closes. A contender kills
    that connection if the holder does not respond within `unavailable_timeout` (one second).
    `connection` has the settings that `RedisLock` would use. The lock stores no data, so it never
    survives a Redis restart. Eight simultaneous contenders rarely acquire it, because they yield to
    each other.
    """

    title = "portalocker RedisLock"
    package = "portalocker"
    server = "redis"
    expires = False
    promise = "The lock is freed when its connection is lost. A callback notifies the holder."
    page = "https://portalocker.readthedocs.io/en/latest/redis.html"
    promises = frozenset({"told", "holder", "two at once"})
    fencing: ClassVar[bool] = False

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.client: Any = redis.Redis.from_url(
            os.environ["REDIS_URL"], health_check_interval=10, decode_responses=True
        )
        self.told = ""
        self.lock = portalocker.RedisLock(
            name,
            connection=self.client,
            on_lost=self.lost,
            interrupt_on_lost=False,
            fencing=self.fencing,
        )

    def lost(self, _lock: object) -> None:
        """Be called by the library when the lock is lost."""
        self.told = "its on_lost callback"

    def take(self) -> bool:
        try:
            self.lock.acquire(timeout=0, fail_when_locked=True)
        except portalocker.AlreadyLocked:
            return False
        return True

    def release(self) -> bool:
        self.lock.release()
        return True

    def held(self) -> bool:
        self.lock.ensure_held()
        return True

    def heard(self) -> str:
        return self.told

    def close(self) -> None:
        self.client.close()


class Fencing(Subscribed):
    """`RedisLock` with `fencing=True`. The `fence_token` counter resets if Redis loses its data."""

    title = "portalocker RedisLock, fencing"
    durable = ("--appendonly", "yes", "--appendfsync", "always")
    promise = (
        "Each exclusive acquisition gets a larger token, which the protected resource must check."
    )
    promises = Subscribed.promises | {"number", "with its number"}
    fencing = True

    @property
    def number(self) -> int | None:
        return self.lock.fence_token

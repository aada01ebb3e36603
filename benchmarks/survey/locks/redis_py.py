"""Adapter for the lock included in redis-py."""

import os
from pathlib import Path
from typing import Any

import redis

from . import Lock


class RedisPy(Lock):
    """`Redis.lock(name, timeout=ttl)` with default settings. `extend` replaces the remaining TTL.

    The lock's token is random and cannot serve as a fencing token. The server compares it, so a
    stale release or renewal is rejected.
    """

    title = "redis-py Lock"
    package = "redis"
    server = "redis"
    durable = ("--appendonly", "yes", "--appendfsync", "always")
    promise = (
        "The timeout is the lock's maximum lifetime. Exiting the `with` block raises an exception"
        " if the lock is no longer owned."
    )
    page = "https://redis.readthedocs.io/en/latest/lock.html"
    promises = frozenset({"release", "holder"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.client: Any = redis.Redis.from_url(os.environ["REDIS_URL"])
        self.lock: Any = self.client.lock(name, timeout=ttl)

    def take(self) -> bool:
        return bool(self.lock.acquire(blocking=False))

    def release(self) -> bool:
        self.lock.release()
        return True

    def extend(self) -> bool:
        return bool(self.lock.extend(self.ttl, replace_ttl=True))

    def held(self) -> bool:
        return bool(self.lock.owned())

    def close(self) -> None:
        self.client.close()

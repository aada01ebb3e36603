"""Adapter for python-redis-lock."""

import os
from pathlib import Path
from typing import Any

import redis
import redis_lock  # type: ignore[import-untyped]

from . import Lock


class Renewed(Lock):
    """`redis_lock.Lock(client, name, expire=ttl, auto_renewal=True)`, as in the library's README.

    Each acquisition uses a new object, and `get_owner_id` checks ownership. The ID is random and
    cannot serve as a fencing token. A daemon thread renews the lock every two thirds of the TTL,
    and any error terminates that thread permanently. The results are the same without
    `auto_renewal`.
    """

    title = "python-redis-lock, auto_renewal"
    package = "python-redis-lock"
    server = "redis"
    durable = ("--appendonly", "yes", "--appendfsync", "always")
    promise = "The lock is renewed so that it is held as long as the Python process runs."
    page = "https://github.com/ionelmc/python-redis-lock"
    promises = frozenset({"holder"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.client = redis.Redis.from_url(os.environ["REDIS_URL"])
        self.lock: Any = None

    def take(self) -> bool:
        lock = redis_lock.Lock(self.client, self.name, expire=round(self.ttl), auto_renewal=True)
        taken = bool(lock.acquire(blocking=False))
        self.lock = lock if taken else self.lock
        return taken

    def release(self) -> bool:
        self.lock.release()
        return True

    def extend(self) -> bool:
        self.lock.extend()
        return True

    def held(self) -> bool:
        return bool(self.lock.get_owner_id() == self.lock.id)

    def close(self) -> None:
        self.client.close()

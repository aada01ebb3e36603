"""Adapters for huey's task lock, on SQLite and on Redis."""

import os
from pathlib import Path
from typing import Any

from huey import RedisExpireHuey, SqliteHuey  # type: ignore[import-untyped]
from huey.exceptions import TaskLockedException  # type: ignore[import-untyped]

from . import Lock


class OnSQLite(Lock):
    """`SqliteHuey.lock_task(name)`, using `acquire` and `release`.

    This storage has no TTL. The adapter does not use `is_locked`, which does not identify the
    holder. A killed worker's lock remains until it is flushed (the consumer's `-f` option). The
    consumer closes the database before it forks workers. A program that forks after enqueueing a
    task must do the same, with `huey.storage.close()`.
    """

    title = "huey lock_task, SQLite"
    package = "huey"
    on_file = True
    expires = False
    limit = 4.0
    promise = "A task does not run concurrently with itself. A consumer can flush old locks."
    page = "https://huey.readthedocs.io/en/latest/guide.html"
    promises = frozenset({"two at once"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.lock = self.made()

    def made(self) -> Any:
        """Make the lock object."""
        self.huey = SqliteHuey("field", filename=str(self.place / "huey.db"))
        return self.huey.lock_task(self.name)

    def take(self) -> bool:
        try:
            return bool(self.lock.acquire())
        except TaskLockedException:
            return False

    def release(self) -> bool:
        return bool(self.lock.release())

    def close(self) -> None:
        self.huey.storage.close()


class OnRedis(OnSQLite):
    """`RedisExpireHuey.lock_task(name, ttl=ttl)`, the storage whose TTL works on any Redis server.

    All holders store the same value, and a release does not check ownership.
    """

    title = "huey lock_task, Redis, ttl"
    server = "redis"
    on_file = False
    durable = ("--appendonly", "yes", "--appendfsync", "always")
    expires = True
    limit = 8.0
    promise = "A task does not run concurrently with itself. The lock is freed after its TTL."
    promises = frozenset({"two at once", "holder"})

    def made(self) -> Any:
        self.huey = RedisExpireHuey("field", url=os.environ["REDIS_URL"])
        return self.huey.lock_task(self.name, ttl=round(self.ttl))

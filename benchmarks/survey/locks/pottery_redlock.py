"""Adapter for pottery's `Redlock`."""

import os
from pathlib import Path

import redis
from pottery import Redlock

from . import Lock


class Pottery(Lock):
    """`Redlock` with `auto_release_time=ttl` on three servers, with a new object per acquisition.

    pottery recommends five servers in production. `raise_on_redis_errors` distinguishes server
    errors from a refused acquisition. Other settings are the defaults, including the limit of three
    extensions. The lock's value is random and cannot serve as a fencing token. The recorded crash
    test kills all three servers; when only one was restarted without its data, the lock survived.
    """

    title = "pottery Redlock, three Redis servers"
    package = "pottery"
    server = "redis3"
    durable = ("--appendonly", "yes", "--appendfsync", "always")
    promise = "The lock is safe and reliable, without a single point of failure."
    page = "https://github.com/brainix/pottery"
    promises = frozenset({"holder", "two at once"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        urls = os.environ["REDIS_URL"].split(",")
        self.masters = frozenset(redis.Redis.from_url(url) for url in urls)
        self.lock = self.fresh()

    def fresh(self) -> Redlock:
        """Make a lock object, as the documentation says, for one take."""
        return Redlock(
            key=self.name,
            masters=self.masters,
            auto_release_time=self.ttl,
            raise_on_redis_errors=True,
        )

    def take(self) -> bool:
        lock = self.fresh()
        taken = lock.acquire(blocking=False)
        self.lock = lock if taken else self.lock
        return taken

    def release(self) -> bool:
        self.lock.release()
        return True

    def extend(self) -> bool:
        self.lock.extend()
        return True

    def held(self) -> bool:
        return self.lock.locked() > 0

    def close(self) -> None:
        for master in self.masters:
            master.close()

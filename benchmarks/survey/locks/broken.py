"""Deliberately broken locks that show that the tests can detect failures. Do not use them."""

import os
from pathlib import Path

import redis

from . import Lock


class Careless(Lock):
    """A Redis key with a non-atomic check and set, no owner check and a decreasing token."""

    title = "control: unsafe Redis lock"
    package = "redis"
    server = "redis"
    durable = ("--save", "")
    promise = "None. This control is deliberately broken."
    page = "locks/broken.py"

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.server_side = redis.Redis.from_url(os.environ["REDIS_URL"])
        self.counted: int | None = None

    def take(self) -> bool:
        if self.server_side.get(self.name) is not None:
            return False
        self.extend()
        number = self.place / f"number-{self.name}"
        before = int(number.read_text(encoding="utf-8")) if number.exists() else 1_000_000
        self.counted = before - 1
        number.write_text(str(self.counted), encoding="utf-8")
        return True

    def release(self) -> bool:
        self.server_side.delete(self.name)
        return True

    @property
    def number(self) -> int | None:
        return self.counted

    def extend(self) -> bool:
        self.server_side.set(self.name, "taken", px=round(self.ttl * 1000))
        return True

    def finish(self) -> bool:
        return self.release()

    def close(self) -> None:
        self.server_side.close()


class Everlasting(Lock):
    """A lock file that never expires, even if its holder dies."""

    title = "control: lock file without expiry"
    expires = False
    limit = 4.0
    promise = Careless.promise
    page = Careless.page

    def take(self) -> bool:
        try:
            (self.place / self.name).touch(exist_ok=False)
        except FileExistsError:
            return False
        return True

    def release(self) -> bool:
        (self.place / self.name).unlink()
        return True

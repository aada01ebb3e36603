"""Adapters for mithril-locks, on Redis and on SQLite."""

import os
from pathlib import Path
from typing import Any, ClassVar

import redis
import sqlalchemy
from mithril import Lock as MithrilLock
from mithril import LockHooks, LockState, LockTimeoutError, LockToken
from mithril.backends import RedisBackend, SQLiteBackend  # type: ignore[attr-defined]

from . import Lock


class OnRedis(Lock):
    """`Lock(name, backend=RedisBackend(client), ttl=ttl)`, with a new object per acquisition.

    `renew` extends the lock, `state` reports ownership, and the `on_expired` hook notifies the
    holder. `state` relies on the holder's clock: after a Redis crash it still reported ownership
    while another worker held the lock.
    """

    title = "mithril-locks, Redis"
    package = "mithril-locks"
    server = "redis"
    durable: ClassVar[tuple[str, ...]] = ("--appendonly", "yes", "--appendfsync", "always")
    promise = (
        "The lock issues tokens, which the protected resource must check. The token counter must "
        "be made durable."
    )
    page = "https://github.com/RohanDalton/mithril"
    promises = frozenset({"number", "with its number", "holder"})
    auto_renewal: ClassVar[bool] = False

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.backend = self.connected()
        self.told = ""
        self.lock: Any = None
        self.token: LockToken | None = None

    def connected(self) -> Any:
        """Make the backend as the README shows it."""
        client = redis.Redis.from_url(
            os.environ["REDIS_URL"], socket_timeout=5, socket_connect_timeout=5
        )
        return RedisBackend(client)

    def expired(self, _event: object) -> None:
        """Be called by the library when the lock has expired."""
        self.told = "its on_expired hook"

    def take(self) -> bool:
        lock = MithrilLock(
            self.name,
            backend=self.backend,
            ttl=self.ttl,
            auto_renewal=self.auto_renewal,
            hooks=LockHooks(on_expired=self.expired),
        )
        try:
            self.token = lock.acquire(blocking=False)
        except LockTimeoutError:
            return False
        self.lock = lock
        return True

    def release(self) -> bool:
        self.lock.release()
        return True

    @property
    def number(self) -> int | None:
        return None if self.token is None else self.token.fencing_token

    def extend(self) -> bool:
        self.lock.renew()
        return True

    def held(self) -> bool:
        return bool(self.lock.state == LockState.ACQUIRED)

    def heard(self) -> str:
        return self.told


class Renewed(OnRedis):
    """`OnRedis` with `auto_renewal=True`, which renews the lock from a background thread."""

    title = "mithril-locks, Redis, auto_renewal"
    auto_renewal = True


class OnSQLite(OnRedis):
    """The lock on `SQLiteBackend`, with a database file shared by all processes."""

    title = "mithril-locks, SQLite"
    server = ""
    durable = ()
    on_file = True

    def connected(self) -> Any:
        self.engine = sqlalchemy.create_engine(f"sqlite:///{self.place / 'mithril.db'}")
        return SQLiteBackend(self.engine)

    def close(self) -> None:
        self.engine.dispose()

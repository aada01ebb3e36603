"""Adapters that give every tested lock the same interface, `Lock`.

`CATALOGUE` lists the adapters in table order. They are imported on demand, so a missing library
affects only the adapters that use it.
"""

import importlib
from pathlib import Path
from typing import ClassVar, Final

__all__ = ["CATALOGUE", "Lock", "NotOffered", "load"]


class NotOffered(Exception):
    """The library does not provide this operation."""


class Lock:
    """Base class for an adapter: one worker's handle on one lock.

    Each method calls the library's public API and adds no protection of its own. If the library
    rejects an operation, return False or let its exception propagate; both are recorded. Override
    only what the library supports: `release`, `extend`, `held`, `finish` and `recover` raise
    `NotOffered` by default.

    The constructor may connect to a server but must not acquire the lock. Connection settings are
    in the environment variables that `tools.servers` sets.

    Args:
        place: Directory shared by all workers.
        name: Name of the lock.
        ttl: Time to live in seconds, if the lock supports one.

    Attributes:
        place: The `place` argument.
        name: The `name` argument.
        ttl: The `ttl` argument.
        taken: The item acquired last. Defaults to `name`; a queue adapter sets it to the job's ID.
        title: Row label in the tables.
        package: Distribution whose version is recorded, or "" for this project.
        server: Server to start, as a key of `KINDS` in `tools.servers`, or "" for none.
        durable: Server arguments for maximum durability. If set, the server crash tests are
            repeated with them.
        on_file: Whether the lock is stored in a SQLite file. Enables `sqlite_scenarios.py`.
        stopped: Whether to run the tests in `scenarios.py`. False for the SQLite file controls.
        expires: Whether the lock has a TTL.
        agreed: Whether all workers must use the same TTL, because a contender applies its own TTL
            to the current holder.
        limit: How long a contender tries to take over, as a multiple of the TTL.
        promise: Summary of what the library's documentation guarantees.
        page: URL of that documentation, or a path relative to `benchmarks/survey/`.
        promises: The tests that the documented guarantees cover, as result keys in `recorded.json`.

    """

    title: ClassVar[str]
    package: ClassVar[str] = ""
    server: ClassVar[str] = ""
    durable: ClassVar[tuple[str, ...]] = ()
    on_file: ClassVar[bool] = False
    stopped: ClassVar[bool] = True
    expires: ClassVar[bool] = True
    agreed: ClassVar[bool] = False
    limit: ClassVar[float] = 8.0
    promise: ClassVar[str]
    page: ClassVar[str]
    promises: ClassVar[frozenset[str]] = frozenset()

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        self.place, self.name, self.ttl = place, name, ttl
        self.taken = name  # what was taken last; a queue hands out one of several

    @classmethod
    def prepare(cls, place: Path, name: str, count: int) -> None:
        """Enqueue `count` jobs under `name`, using the shared directory `place` (queues only)."""

    def take(self) -> bool:
        """Try once to acquire the lock, without blocking. Return True on success."""
        raise NotImplementedError

    def release(self) -> bool:
        """Release the lock without completing the work. Return True on success."""
        raise NotOffered

    @property
    def number(self) -> int | None:
        """The integer from the last acquisition that can serve as a fencing token, or None."""
        return None

    def extend(self) -> bool:
        """Renew the lock for `ttl` seconds from now. Return True if the library reports success."""
        raise NotOffered

    def held(self) -> bool:
        """Return whether the library reports that this worker still holds the lock."""
        raise NotOffered

    def heard(self) -> str:
        """Describe the library's notification that the lock was lost, or return "" if none came."""
        return ""

    def write(self, value: str) -> bool:
        """Write `value` to the protected resource. Return True if the write was accepted.

        The default writes a plain file with no check. Override this method and `read` if the
        library can check writes.
        """
        (self.place / f"document-{self.name}").write_text(value, encoding="utf-8")
        return True

    def read(self) -> str:
        """Return the value stored in the protected resource."""
        return (self.place / f"document-{self.name}").read_text(encoding="utf-8")

    def finish(self) -> bool:
        """Record the work as completed. Return True on success."""
        raise NotOffered

    @classmethod
    def recover(cls, place: Path) -> None:
        """Run the documented recovery procedure after `place` and the servers are restored."""
        raise NotOffered

    def close(self) -> None:
        """Close connections without explicitly releasing the lock."""


CATALOGUE: Final[dict[str, str]] = {  # name on the command line: module:class
    "redis-py": "redis_py:RedisPy",
    "python-redis-lock": "python_redis_lock:Renewed",
    "portalocker-redis": "portalocker_redis:Subscribed",
    "portalocker-redis-fencing": "portalocker_redis:Fencing",
    "pottery-redlock": "pottery_redlock:Pottery",
    "fencekit": "fencekit_redis:Gated",
    "fencekit-guard": "fencekit_redis:Guarded",
    "mithril-redis": "mithril_locks:OnRedis",
    "mithril-redis-renewed": "mithril_locks:Renewed",
    "mithril-sqlite": "mithril_locks:OnSQLite",
    "huey-sqlite": "huey_lock:OnSQLite",
    "huey-redis": "huey_lock:OnRedis",
    "postgres-session": "postgres:Session",
    "postgres-session-timeout": "postgres:SessionTimeout",
    "postgres-transaction": "postgres:Transaction",
    "postgres-transaction-timeout": "postgres:TransactionTimeout",
    "postgres-skip-locked": "postgres:SkipLocked",
    "postgres-skip-locked-timeout": "postgres:SkipLockedTimeout",
    "procrastinate": "procrastinate:Procrastinate",
    "etcd-key": "etcd:Key",
    "etcd-lock-service": "etcd:Service",
    "etcd3gw-lock": "etcd:Client",
    "kazoo-lock": "zookeeper:KazooLock",
    "kazoo-lock-check": "zookeeper:KazooLockCheck",
    "filelock": "filelock:Native",
    "filelock-soft": "filelock:Soft",
    "filelock-soft-lifetime": "filelock:Lifetime",
    "filelock-lease": "filelock:Lease",
    "filelock-strict": "filelock:Strict",
    "filelock-rw": "filelock:ReadWrite",
    "diskcache": "diskcache:Plain",
    "diskcache-expire": "diskcache:Expire",
    "litequeue": "litequeue:Queue",
    "persist-queue": "persist_queue:Resume",
    "persist-queue-no-resume": "persist_queue:NoResume",
    "aiq": "aiq:Dispatcher",
    "aiq-store": "aiq:Store",
    "fleetwright": "fleetwright:Fleet",
    "leases-claim": "this_project:Claim",
    "leases-take-over": "this_project:TakeOver",
    "leases-postgres": "this_project:Postgres",
    "leases-etcd": "this_project:Etcd",
    "leases-mixed": "this_project:Mixed",
    "broken-careless": "broken:Careless",
    "broken-everlasting": "broken:Everlasting",
    "control-open": "sqlite_controls:KeptOpen",
    "control-anew": "sqlite_controls:OpenedAnew",
}


def load(name: str) -> type[Lock]:
    """Import the adapter class for `name`. Raise ImportError if its library is not installed."""
    module, _, kind = CATALOGUE[name].partition(":")
    found = getattr(importlib.import_module(f"{__name__}.{module}"), kind)
    if not (isinstance(found, type) and issubclass(found, Lock)):
        raise TypeError(f"{CATALOGUE[name]} is not a subclass of Lock")
    return found

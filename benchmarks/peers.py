"""Compare a claim and release with an uncontended cycle of other locks."""

import importlib
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Final, NamedTuple
from unittest import mock

from benchmarks.tables import Results
from benchmarks.timing import (
    HOUR_MS,
    WARMUP_COMMITS,
    BenchmarkSettings,
    Operation,
    check_result,
    compare_times,
    time_calls,
)
from leases import Leases, LeaseTable
from tools import servers

# What a power failure does to an acquired lock. These values appear in the JSON results.
DURABLE: Final = "kept"
MAY_BE_LOST: Final = "may be lost"
NOT_STORED: Final = "not stored"

MAX_WARMUP_SECONDS: Final = 1.0
SYNCHRONOUS_FULL: Final = 2  # a value of SQLite's PRAGMA synchronous


class Peer(NamedTuple):
    """A function that acquires and releases a lock, and the durability of that lock."""

    cycle: Operation
    durability: str


def measure_peers(directory: Path, settings: BenchmarkSettings) -> Results:
    """Time all installed locks in alternating rounds, relative to leases.py."""
    with ExitStack() as stack:
        peers: dict[str, Peer] = {}
        skipped: dict[str, str] = {}
        # The servers keep their data in temporary directories, which must be on the same disk.
        stack.enter_context(mock.patch.object(tempfile, "tempdir", str(directory.parent)))
        for name, context in peer_contexts(directory).items():
            try:
                peers[name] = stack.enter_context(context)
            except (ImportError, servers.ServerError) as error:
                skipped[name] = f"left out: {error}"
        for peer in peers.values():
            deadline = time.perf_counter() + MAX_WARMUP_SECONDS
            for iteration in range(WARMUP_COMMITS):
                if time.perf_counter() >= deadline:
                    break
                peer.cycle(iteration)
        times: dict[str, list[float]] = {name: [] for name in peers}
        order = list(peers)
        iterations = range(settings.peer_cycles_per_round)
        for _ in range(settings.peer_rounds):
            order.reverse()
            for name in order:
                times[name].append(time_calls(peers[name].cycle, iterations))
    library_times = times.pop("leases.py")
    results: Results = {}
    for name, peer_times in times.items():
        results[name] = compare_times(peer_times, library_times)
        results[name]["after a power cut"] = peers[name].durability
    return results | skipped


def peer_contexts(directory: Path) -> dict[str, AbstractContextManager[Peer]]:
    """Return a context manager for each lock. Nothing starts until it is entered."""
    return {
        "leases.py": library_peer(directory / "peer.db"),
        "diskcache.Lock": diskcache_peer(directory / "default", MAY_BE_LOST),
        "diskcache.Lock, sqlite_synchronous=2": diskcache_peer(
            directory / "synchronous", DURABLE, sqlite_synchronous=SYNCHRONOUS_FULL
        ),
        "filelock.FileLock": filelock_peer(directory, "FileLock", NOT_STORED),
        "filelock.SoftFileLease": filelock_peer(directory, "SoftFileLease", MAY_BE_LOST),
        "huey.lock_task": huey_peer(directory / "huey.db"),
        "huey.lock_task, fsync=False": huey_peer(directory / "huey-fast.db", fsync=False),
        "PostgreSQL": server_peer("leasekit.postgres", servers.postgres),
        "etcd": server_peer("leasekit.etcd", servers.etcd),
        "redis-py Lock, memory": redis_peer(NOT_STORED),
        "redis-py Lock, appendfsync always": redis_peer(
            DURABLE, "--appendonly", "yes", "--appendfsync", "always"
        ),
    }


def lease_cycle(table: Leases) -> Operation:
    """Return an operation that claims and releases a lease."""

    def cycle(iteration: int) -> None:
        lease = table.claim("peer", "A", now=0, ttl=HOUR_MS)
        check_result("release", lease is not None and table.release(lease, now=0), True)

    return cycle


def lock_cycle(lock: AbstractContextManager[object]) -> Operation:
    """Return an operation that acquires and releases a lock."""

    def cycle(iteration: int) -> None:
        with lock:
            pass

    return cycle


@contextmanager
def library_peer(path: Path) -> Iterator[Peer]:
    """Set up leases.py, the baseline of the comparison."""
    with LeaseTable(path) as table:
        yield Peer(lease_cycle(table), DURABLE)


@contextmanager
def diskcache_peer(path: Path, durability: str, **settings: int) -> Iterator[Peer]:
    """Set up diskcache.Lock."""
    diskcache = importlib.import_module("diskcache")
    with diskcache.Cache(str(path), **settings) as cache:
        yield Peer(lock_cycle(diskcache.Lock(cache, "peer")), durability)


@contextmanager
def filelock_peer(directory: Path, class_name: str, durability: str) -> Iterator[Peer]:
    """Set up one of the lock classes of filelock."""
    filelock = importlib.import_module("filelock")
    if not hasattr(filelock, class_name):
        raise ImportError(f"this filelock has no {class_name}")
    lock = getattr(filelock, class_name)(str(directory / f"{class_name}.lock"))
    yield Peer(lock_cycle(lock), durability)


@contextmanager
def huey_peer(path: Path, **settings: bool) -> Iterator[Peer]:
    """Set up huey's lock_task. Unless `fsync` is given, durability depends on SQLite's default."""
    huey = importlib.import_module("huey").SqliteHuey(filename=str(path), **settings)
    try:
        (synchronous,) = huey.storage.conn.execute("PRAGMA synchronous").fetchone()
        durability = DURABLE if synchronous >= SYNCHRONOUS_FULL else MAY_BE_LOST
        yield Peer(lock_cycle(huey.lock_task("peer")), durability)
    finally:
        huey.storage.close()


@contextmanager
def server_peer(
    module_name: str, start_server: Callable[[], AbstractContextManager[servers.Server]]
) -> Iterator[Peer]:
    """Set up a store of leasekit on a temporary server."""
    with start_server() as server, mock.patch.dict(os.environ, server.environment):
        store = importlib.import_module(module_name)
        with store.fresh() as (location, _), store.LeaseTable(location) as table:
            yield Peer(lease_cycle(table), DURABLE)


@contextmanager
def redis_peer(durability: str, *server_options: str) -> Iterator[Peer]:
    """Set up the Lock of redis-py on a temporary server."""
    redis = importlib.import_module("redis")
    with servers.redis(1, "--save", "", *server_options) as server:
        client = redis.Redis.from_url(server.environment["REDIS_URL"])
        yield Peer(lock_cycle(client.lock("peer", timeout=HOUR_MS // 1000)), durability)
        client.close()

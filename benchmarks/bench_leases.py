#!/usr/bin/env python3
# /// script
# requires-python = ">=3.10"
# dependencies = ["diskcache", "filelock>=3.29", "huey", "psycopg[binary]>=3.1", "redis"]
# ///
"""Benchmark leases.py against plain SQL and other locks, under contention and on large tables.

    python3 benchmarks/bench_leases.py [--quick] [--json FILE]
    python3 benchmarks/bench_leases.py --table FILE
    python3 benchmarks/bench_leases.py --check FILE

The benchmarks run on a RAM disk (/dev/shm), if available, and in the temporary directory (TMPDIR).
Only Python is required; other locks that are not installed are reported and skipped.

Implementations are timed in alternating rounds, and the result is the median time ratio with its
quartiles. The contention benchmark instead runs each implementation once. See benchmarks/README.md
for the full method.

Timings do not affect the exit status. It is 1 if a call returns an incorrect result or `--check`
finds an outdated table.
"""

from __future__ import annotations

import argparse
import importlib
import itertools
import json
import multiprocessing
import os
import platform
import random
import shutil
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from multiprocessing.queues import Queue
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import Final, NamedTuple
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "examples"))
sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import serve

import leases
from benchmarks.tables import DURABILITY, Results, blocks, format_value
from experiment.report.markdown import put
from leases import FencedSink, Lease, LeaseRow, Leases, LeaseTable, take_over
from run_experiment import text

# ---- timing: Settings, timing and statistics shared by the parts of bench_leases.py.

Operation = Callable[[int], object]  # takes the number of the iteration

HOUR_MS: Final = 3_600_000
# SQLite starts to reuse its WAL after this many commits. Until then, a commit takes twice as long.
WARMUP_COMMITS: Final = 1_000


class BenchmarkSettings(NamedTuple):
    """The size of a benchmark run."""

    rounds: int
    calls_per_round: int
    peer_rounds: int
    peer_cycles_per_round: int
    contention_seconds: float
    table_sizes: tuple[int, ...]
    startup_rounds: int


def check_result(description: str, actual: object, expected: object) -> None:
    """Exit if a measured operation had the wrong result."""
    if actual != expected:
        raise SystemExit(f"bench_leases.py: {description}: expected {expected!r}, got {actual!r}")


def time_calls(operation: Operation, iterations: range) -> float:
    """Return the total time in seconds. The loop adds equal overhead to every implementation."""
    started = time.perf_counter()
    for iteration in iterations:
        operation(iteration)
    return time.perf_counter() - started


def compare_times(times: list[float], baseline_times: list[float]) -> Results:
    """Divide each round's time by its baseline, and return the median ratio and the quartiles."""
    ratios = [seconds / baseline for seconds, baseline in zip(times, baseline_times, strict=True)]
    lower, _, upper = statistics.quantiles(ratios, n=4, method="inclusive")
    return {
        "ratio": rounded(statistics.median(ratios)),
        "quartiles": [rounded(lower), rounded(upper)],
    }


def rounded(value: float) -> float:
    """Round to five significant digits, two more than the tables show."""
    return float(f"{value:.5g}")


# ---- overhead: Compare each library call with equivalent hand-written SQL.

BEGIN: Final = "BEGIN IMMEDIATE"
SELECT_EPOCH: Final = "SELECT epoch, deadline <= ? AND result IS NULL FROM lease WHERE resource = ?"
SELECT_LEASE: Final = (
    "SELECT resource, owner, epoch, deadline, result FROM lease WHERE resource = ?"
)
SELECT_SINK: Final = "SELECT resource, fence, epoch, seq, value FROM sink WHERE resource = ?"
GRANT: Final = """
INSERT INTO lease (resource, owner, epoch, deadline) VALUES (?, ?, ?, ?)
ON CONFLICT (resource) DO UPDATE
SET owner = excluded.owner, epoch = excluded.epoch, deadline = excluded.deadline
"""
STORE: Final = """
INSERT INTO sink (resource, fence, epoch, seq, value) VALUES (?, ?, ?, ?, ?)
ON CONFLICT (resource) DO UPDATE
SET fence = excluded.fence, epoch = excluded.epoch, seq = excluded.seq, value = excluded.value
"""
RAISE_FENCE: Final = """
INSERT INTO sink (resource, fence, epoch, seq) VALUES (?, ?, 0, 0)
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence
"""


class CallComparison(NamedTuple):
    """A library call, its SQL baseline, its expected result, and optional untimed setup."""

    library: Operation
    baseline: Operation
    expected: Callable[[int], object]
    setup: Callable[[range], None] = lambda iterations: None


def measure_overhead(directory: Path, settings: BenchmarkSettings) -> Results:
    """Time each call and its baseline, which uses separate database files."""
    with (
        LeaseTable(directory / "lease.db") as table,
        FencedSink(directory / "sink.db") as sink,
        closing(open_baseline(directory / "baseline-lease.db", leases.CREATE_LEASE)) as lease_db,
        closing(open_baseline(directory / "baseline-sink.db", leases.CREATE_SINK)) as sink_db,
    ):
        for iteration in range(WARMUP_COMMITS):
            table.claim("warm", "A", now=iteration, ttl=1)
            sink.write("warm", iteration + 1, "value")
            sql_claim(lease_db, "warm", iteration)
            sql_write(sink_db, "warm", iteration + 1)
        results = {
            name: measure_call(name, comparison, settings)
            for name, comparison in build_comparisons(table, sink, lease_db, sink_db).items()
        }
        # The comparison is fair only if both sides made the same changes.
        for name in ("lease", "sink"):
            check_result(
                f"final rows of the baseline's {name} table",
                read_table(directory / f"baseline-{name}.db", name),
                read_table(directory / f"{name}.db", name),
            )
        return results


def measure_call(name: str, comparison: CallComparison, settings: BenchmarkSettings) -> Results:
    """Time both sides in alternating order, and then check the result of the library call."""
    library_times = []
    baseline_times = []
    start = 0
    for round_number in range(settings.rounds + 1):
        iterations = range(start, start + settings.calls_per_round)
        start = iterations.stop
        comparison.setup(iterations)
        if round_number % 2:
            library_times.append(time_calls(comparison.library, iterations))
            baseline_times.append(time_calls(comparison.baseline, iterations))
        else:
            baseline_times.append(time_calls(comparison.baseline, iterations))
            library_times.append(time_calls(comparison.library, iterations))
    comparison.setup(range(start, start + 1))
    comparison.baseline(start)
    check_result(name, comparison.library(start), comparison.expected(start))
    return compare_times(library_times[1:], baseline_times[1:])  # the first round warms caches


def open_baseline(path: Path, create_table: str) -> sqlite3.Connection:
    """Open a plain connection with the library's schema and durability settings."""
    connection = sqlite3.connect(path, timeout=0, isolation_level=None)
    connection.execute(leases.DURABLE)
    connection.execute(leases.WRITE_AHEAD)
    connection.execute(create_table)
    return connection


def read_table(path: Path, table_name: str) -> list[tuple[object, ...]]:
    """Read all rows of a table through a new connection."""
    with closing(sqlite3.connect(path)) as connection:
        return connection.execute(f"SELECT * FROM {table_name} ORDER BY resource").fetchall()


def sql_claim(connection: sqlite3.Connection, resource: str, now: int) -> None:
    """Run the SQL equivalent of a claim with a TTL of 1."""
    execute = connection.execute
    execute(BEGIN)
    row = execute(SELECT_EPOCH, (now, resource)).fetchone()
    epoch = row[0] if row else 0
    execute(GRANT, (resource, "A", epoch + 1, now + 1))
    execute("COMMIT")


def sql_write(connection: sqlite3.Connection, resource: str, epoch: int) -> None:
    """Run the SQL equivalent of an accepted write."""
    execute = connection.execute
    execute(BEGIN)
    execute(SELECT_SINK, (resource,)).fetchone()
    execute(STORE, (resource, epoch, epoch, 0, "value"))
    execute("COMMIT")


def sql_renew(connection: sqlite3.Connection, lease: Lease, deadline: int) -> None:
    """Run the SQL equivalent of a renewal."""
    resource, owner, epoch, _ = lease
    execute = connection.execute
    execute(BEGIN)
    execute(leases.RENEW, (deadline, resource, owner, epoch, 0))
    execute(SELECT_LEASE, (resource,)).fetchone()
    execute("COMMIT")


def sql_complete(connection: sqlite3.Connection, lease: Lease, result: str) -> None:
    """Run the SQL equivalent of a completion."""
    resource, owner, epoch, _ = lease
    execute = connection.execute
    execute(BEGIN)
    execute(leases.COMPLETE, (result, resource, owner, epoch, 0))
    execute("COMMIT")


def sql_take_over(lease_db: sqlite3.Connection, sink_db: sqlite3.Connection, epoch: int) -> None:
    """Run the SQL equivalent of `take_over` at time `epoch - 1`, with a TTL of 1."""
    execute = sink_db.execute
    execute(SELECT_SINK, ("taken",)).fetchone()
    sql_claim(lease_db, "taken", epoch - 1)
    execute(BEGIN)
    execute(SELECT_SINK, ("taken",)).fetchone()
    execute(RAISE_FENCE, ("taken", epoch))
    execute("COMMIT")


def sql_refuse(connection: sqlite3.Connection, sql: str, *values: str | int) -> None:
    """Run the SQL equivalent of a refused call: a transaction that only reads."""
    execute = connection.execute
    execute(BEGIN)
    execute(sql, values).fetchone()
    execute("COMMIT")


def build_comparisons(
    table: LeaseTable,
    sink: FencedSink,
    lease_db: sqlite3.Connection,
    sink_db: sqlite3.Connection,
) -> dict[str, CallComparison]:
    """Create the rows that the calls need, and return the comparisons by name."""
    execute = lease_db.execute
    renewable = table.claim("renewed", "A", now=0, ttl=1)
    held = table.claim("held", "A", now=0, ttl=HOUR_MS)
    if renewable is None or held is None:
        raise SystemExit("bench_leases.py: the claim of a new resource was refused")
    execute(GRANT, ("renewed", "A", 1, 1))
    execute(GRANT, ("held", "A", 1, HOUR_MS))
    sink.write("high", 2, "value")
    sql_write(sink_db, "high", 2)
    to_complete: dict[int, Lease] = {}

    def claim_batch(iterations: range) -> None:
        for iteration in iterations:  # one commit per side, so that both WALs grow equally
            to_complete[iteration] = Lease(f"work {iteration}", "A", 1, HOUR_MS)
            execute(GRANT, to_complete[iteration])
            table.claim(f"work {iteration}", "A", now=0, ttl=HOUR_MS)

    return {
        "claim": CallComparison(
            library=lambda n: table.claim("claimed", "A", now=n, ttl=1),
            baseline=lambda n: sql_claim(lease_db, "claimed", n),
            expected=lambda n: Lease("claimed", "A", n + 1, n + 1),
        ),
        "renew": CallComparison(
            library=lambda n: table.renew(renewable, now=0, ttl=n + 2),
            baseline=lambda n: sql_renew(lease_db, renewable, n + 2),
            expected=lambda n: renewable._replace(deadline=n + 2),
        ),
        "complete": CallComparison(
            library=lambda n: table.complete(to_complete[n], "done", now=0),
            baseline=lambda n: sql_complete(lease_db, to_complete[n], "done"),
            expected=lambda n: True,
            setup=claim_batch,
        ),
        "write": CallComparison(
            library=lambda n: sink.write("written", n + 1, "value"),
            baseline=lambda n: sql_write(sink_db, "written", n + 1),
            expected=lambda n: "written",
        ),
        "take_over": CallComparison(
            library=lambda n: take_over(table, sink, "taken", "A", now=n, ttl=1),
            baseline=lambda n: sql_take_over(lease_db, sink_db, n + 1),
            expected=lambda n: Lease("taken", "A", n + 1, n + 1),
        ),
        "claim, refused": CallComparison(
            library=lambda n: table.claim("held", "B", now=0, ttl=1),
            baseline=lambda n: sql_refuse(lease_db, SELECT_EPOCH, 0, "held"),
            expected=lambda n: None,
        ),
        "write, refused": CallComparison(
            library=lambda n: sink.write("high", 1, "value"),
            baseline=lambda n: sql_refuse(sink_db, SELECT_SINK, "high"),
            expected=lambda n: "stale",
        ),
        "get": CallComparison(
            library=lambda n: table.get("held"),
            baseline=lambda n: execute(SELECT_LEASE, ("held",)).fetchone(),
            expected=lambda n: LeaseRow("held", "A", 1, HOUR_MS, None),
        ),
    }


# ---- peers: Compare a claim and release with an uncontended cycle of other locks.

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
            except (ImportError, serve.ServerError) as error:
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
        "PostgreSQL": server_peer("postgres_leases", serve.postgres),
        "etcd": server_peer("etcd_leases", serve.etcd),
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
    module_name: str, start_server: Callable[[], AbstractContextManager[serve.Server]]
) -> Iterator[Peer]:
    """Set up a store from examples/ on a temporary server."""
    with start_server() as server, mock.patch.dict(os.environ, server.environment):
        store = importlib.import_module(module_name)
        with store.fresh() as (location, _), store.LeaseTable(location) as table:
            yield Peer(lease_cycle(table), DURABLE)


@contextmanager
def redis_peer(durability: str, *server_options: str) -> Iterator[Peer]:
    """Set up the Lock of redis-py on a temporary server."""
    redis = importlib.import_module("redis")
    with serve.redis(1, "--save", "", *server_options) as server:
        client = redis.Redis.from_url(server.environment["REDIS_URL"])
        yield Peer(lock_cycle(client.lock("peer", timeout=HOUR_MS // 1000)), durability)
        client.close()


# ---- contention: Compare the library's retry loop with SQLite's busy handler under contention.

PROCESSES: Final = 8
RENEWAL_INTERVAL_SECONDS: Final = 0.1
SIMULATED_TTL_SECONDS: Final = 0.3
TIMEOUT_SECONDS: Final = 60.0  # for each wait, in addition to the duration of the run


class ContentionRun(NamedTuple):
    """The parameters that all processes of a run share."""

    path: Path
    workload: str
    strategy: str
    seconds: float


class ProcessStats(NamedTuple):
    """The measurements of one process."""

    slowest_call_seconds: float = 0
    cycles: int = 0
    granted: int = 0
    late_renewals: int = 0


def measure_contention(directory: Path, settings: BenchmarkSettings) -> Results:
    """Run each workload once with each waiting strategy."""
    results = {}
    for workload in ("own resources", "one resource", "heartbeat"):
        for strategy in ("leases.py", "busy handler"):
            path = directory / f"{workload} {strategy}.db"
            run = ContentionRun(path, workload, strategy, settings.contention_seconds)
            results[f"{workload}, {strategy}"] = summarize(run, run_processes(run))
    return results


def summarize(run: ContentionRun, processes: list[ProcessStats]) -> Results:
    """Return totals and worst cases. Pooled percentiles would hide a starved process."""
    if run.workload == "heartbeat":
        return {"late": sum(stats.late_renewals for stats in processes)}
    cycles = [stats.cycles for stats in processes]
    fewest_cycles = max(min(cycles), 1)  # a starved process may have completed none
    return {
        "cycles a second": rounded(sum(cycles) / run.seconds),
        "granted a second": rounded(sum(stats.granted for stats in processes) / run.seconds),
        "worst ms": rounded(max(stats.slowest_call_seconds for stats in processes) * 1000),
        "most over fewest cycles": rounded(max(cycles) / fewest_cycles),
    }


def run_processes(run: ContentionRun) -> list[ProcessStats]:
    """Start the competing processes, and collect their measurements."""
    with LeaseTable(run.path) as table:
        for iteration in range(WARMUP_COMMITS):
            table.claim("warm", "A", now=iteration, ttl=1)
    context = multiprocessing.get_context("spawn")
    barrier = context.Barrier(PROCESSES)
    results: Queue[ProcessStats] = context.Queue()
    processes = [
        context.Process(target=run_worker, args=(run, index, barrier, results), daemon=True)
        for index in range(PROCESSES)
    ]
    for process in processes:
        process.start()
    try:
        stats = [results.get(timeout=run.seconds + TIMEOUT_SECONDS) for _ in processes]
        for process in processes:
            process.join(TIMEOUT_SECONDS)
            check_result("exit status of a contention worker", process.exitcode, 0)
    finally:
        for process in processes:
            process.kill()
    return stats


def run_worker(
    run: ContentionRun, index: int, barrier: Barrier, results: Queue[ProcessStats]
) -> None:
    """Run one process. In the heartbeat workload, process 0 only renews a lease."""
    timeout = TIMEOUT_SECONDS
    if run.strategy == "busy handler":
        timeout = 0  # disables the library's retry loop
        # Replace a pragma that runs on every new connection and matters only on macOS.
        leases.FULL_FSYNC = "PRAGMA busy_timeout = 5000"
    with LeaseTable(run.path, timeout=timeout) as table:
        resource = "one" if run.workload == "one resource" else f"own {index}"
        lease = None
        if run.workload == "heartbeat" and index == 0:
            lease = table.claim(resource, "A", now=0, ttl=HOUR_MS)
        barrier.wait(TIMEOUT_SECONDS)
        if lease is None:
            results.put(run_cycles(table, resource, run.seconds))
        else:
            results.put(run_renewals(table, lease, run.seconds))


def run_cycles(table: LeaseTable, resource: str, seconds: float) -> ProcessStats:
    """Run cycles as fast as possible. A cycle is a refused claim, or a claim and a release."""
    cycles = 0
    granted = 0
    slowest_call_seconds = 0.0
    lease: Lease | None = None
    end = time.perf_counter() + seconds
    while (call_started := time.perf_counter()) < end:
        with suppress(sqlite3.OperationalError):  # the database is busy
            if lease is None:
                lease = table.claim(resource, "A", now=0, ttl=HOUR_MS)
                if lease is None:
                    cycles += 1
                else:
                    granted += 1
            else:
                check_result("release", table.release(lease, now=0), True)
                lease = None
                cycles += 1
        slowest_call_seconds = max(slowest_call_seconds, time.perf_counter() - call_started)
    return ProcessStats(slowest_call_seconds, cycles, granted)


def run_renewals(table: LeaseTable, lease: Lease, seconds: float) -> ProcessStats:
    """Renew periodically, and count the renewals that return after a short lease would expire.

    The stored deadline is far in the future, so that a late renewal does not end the run.
    """
    late_renewals = 0
    started = time.perf_counter()
    simulated_deadline = started + SIMULATED_TTL_SECONDS
    ttl_ms = HOUR_MS
    for due in itertools.count(started + RENEWAL_INTERVAL_SECONDS, RENEWAL_INTERVAL_SECONDS):
        if due >= started + seconds:
            break
        ttl_ms += 1  # a renewal that does not change the deadline would write nothing
        time.sleep(max(0.0, due - time.perf_counter()))
        call_started = time.perf_counter()
        with suppress(sqlite3.OperationalError):  # the database is busy
            renewed = table.renew(lease, now=0, ttl=ttl_ms)
            check_result("renew", renewed, lease._replace(deadline=ttl_ms))
            if time.perf_counter() >= simulated_deadline:
                late_renewals += 1
            simulated_deadline = call_started + SIMULATED_TTL_SECONDS
    return ProcessStats(late_renewals=late_renewals)


# ---- table_size: Measure the effect of table size on call times, and the storage overhead per row.

REQUIRED_BYTES_PER_RESOURCE: Final = 8_000  # includes a safety margin
SINK_VALUES: Final = {"a few bytes": "value", "3 KB": "v" * 3000}
NAME_LENGTH: Final = 8
OWNER: Final = "A"
INITIAL_EPOCH: Final = 2
START_MS: Final = 1_764_000_000_000  # a realistic time, because small integers take less space
STRIDE: Final = 7919  # a prime, which spreads consecutive calls across the table
INSERT_LEASE: Final = f"INSERT INTO lease VALUES (?, '{OWNER}', {INITIAL_EPOCH}, ?, NULL)"
INSERT_SINK: Final = f"INSERT INTO sink VALUES (?, {INITIAL_EPOCH}, {INITIAL_EPOCH}, 0, ?)"


def measure_table_size(
    directory: Path, settings: BenchmarkSettings
) -> tuple[Results, dict[str, float]]:
    """Return the call times relative to the smallest table, and the overhead in bytes per row."""
    results: Results = {}
    overhead = {}
    largest = max(settings.table_sizes)
    for label, value in SINK_VALUES.items():
        with tempfile.TemporaryDirectory(dir=directory) as scratch, ExitStack() as stack:
            if largest * REQUIRED_BYTES_PER_RESOURCE > shutil.disk_usage(scratch).free:
                results[f"{label}, {largest} resources"] = "left out: there is no room for them"
                continue
            stores = {}
            for size in settings.table_sizes:
                stem = Path(scratch, str(size))
                populate(stem, size, value)
                stores[size] = (
                    stack.enter_context(LeaseTable(f"{stem}.lease")),
                    stack.enter_context(FencedSink(f"{stem}.sink")),
                )
            for name, ratio in compare_sizes(stores, value, settings).items():
                results[f"{label}, {name}"] = ratio
            stem = Path(scratch, str(largest))
            overhead["lease, none"] = row_overhead(stem, "lease", NAME_LENGTH + len(OWNER))
            overhead[f"sink, {label}"] = row_overhead(stem, "sink", NAME_LENGTH + len(value))
    return results, overhead


def resource_name(number: int) -> str:
    """Return a resource name of fixed length."""
    return str(number).zfill(NAME_LENGTH)


def populate(stem: Path, size: int, value: str) -> None:
    """Create STEM.lease and STEM.sink with `size` rows each, using bulk inserts."""
    names = [resource_name(number) for number in range(size)]
    random.Random(size).shuffle(names)  # sorted inserts would pack the pages unrealistically well
    for table_name, create, insert, rows in (
        ("lease", leases.CREATE_LEASE, INSERT_LEASE, ((name, START_MS) for name in names)),
        ("sink", leases.CREATE_SINK, INSERT_SINK, ((name, value) for name in names)),
    ):
        with closing(sqlite3.connect(f"{stem}.{table_name}", isolation_level=None)) as connection:
            connection.execute("PRAGMA journal_mode = OFF")
            connection.execute("PRAGMA synchronous = OFF")
            connection.execute("PRAGMA cache_size = -1000000")
            connection.execute(create)
            connection.execute("BEGIN")
            connection.executemany(insert, rows)
            connection.execute("COMMIT")


def compare_sizes(
    stores: dict[int, tuple[LeaseTable, FencedSink]], value: str, settings: BenchmarkSettings
) -> Results:
    """Time the stores of each size in alternating rounds, relative to the smallest."""
    times: dict[tuple[str, int], list[float]] = {}
    warmup_rounds = 3 + WARMUP_COMMITS // settings.calls_per_round
    for round_number in range(warmup_rounds + settings.rounds):
        start = round_number * settings.calls_per_round + 1
        iterations = range(start, start + settings.calls_per_round)
        for size, (table, sink) in stores.items():
            names = [resource_name(STRIDE * iteration % size) for iteration in iterations]
            for call, seconds in time_round(table, sink, names, value, round_number).items():
                if round_number >= warmup_rounds:
                    times.setdefault((call, size), []).append(seconds)
    smallest = min(stores)
    return {
        f"{call} at {size}": compare_times(times[call, size], times[call, smallest])
        for call, size in times
        if size != smallest
    }


def time_round(
    table: LeaseTable, sink: FencedSink, names: list[str], value: str, round_number: int
) -> dict[str, float]:
    """Claim, renew and write each resource, and return the total seconds for each kind of call."""
    now = START_MS + 10 * round_number  # the leases of earlier rounds have expired
    epoch = INITIAL_EPOCH + 1 + round_number
    held: dict[int, Lease] = {}

    def claim(index: int) -> None:
        lease = table.claim(names[index], OWNER, now=now, ttl=1)
        if lease is not None:
            held[index] = lease

    def renew(index: int) -> None:
        table.renew(held[index], now=now, ttl=5)

    def write(index: int) -> None:
        sink.write(names[index], epoch, value)

    indexes = range(len(names))
    seconds = {
        "claim": time_calls(claim, indexes),
        "renew": time_calls(renew, indexes),
        "write": time_calls(write, indexes),
    }
    check_result("claims", len(held), len(set(names)))
    return seconds


def row_overhead(stem: Path, table_name: str, payload_bytes: int) -> float:
    """Return the database size per row, minus the bytes of the caller's own data."""
    with closing(sqlite3.connect(f"{stem}.{table_name}")) as connection:
        (page_count,) = connection.execute("PRAGMA page_count").fetchone()
        (page_size,) = connection.execute("PRAGMA page_size").fetchone()
        (row_count,) = connection.execute(f"SELECT count(*) FROM {table_name}").fetchone()
    return rounded(page_count * page_size / row_count - payload_bytes)


# ---- machine: Find and describe the machine and the storage that the benchmarks run on.

REQUIRED_RAM_DISK_BYTES: Final = 10**9  # mostly for space that the servers preallocate
FSYNC_SAMPLES: Final = 100
PAGE_BYTES: Final = 4096


def describe_machine() -> Results:
    """Return the software versions and the number of cores."""
    return {
        "python": platform.python_version(),
        "sqlite": sqlite3.sqlite_version,
        "system": f"{platform.system()} {platform.machine()}",
        "cores": os.cpu_count(),
    }


def find_disks() -> dict[str, Path]:
    """Return the RAM disk, if it is usable, and the temporary directory."""
    disks = {}
    ram_disk = Path("/dev/shm")
    if file_system_type(ram_disk) != "tmpfs" or not os.access(ram_disk, os.W_OK):
        print("skipped the RAM disk: /dev/shm is not a writable tmpfs")
    elif shutil.disk_usage(ram_disk).free < REQUIRED_RAM_DISK_BYTES:
        print("skipped the RAM disk: /dev/shm has less than 1 GB free")
    else:
        disks["RAM disk"] = ram_disk
    disks["disk"] = Path(tempfile.gettempdir())
    if file_system_type(disks["disk"]) == "tmpfs":
        print("the temporary directory is on a RAM disk; set TMPDIR to measure a real disk")
    return disks


def file_system_type(directory: Path) -> str:
    """Return the type of the innermost mount that contains `directory`, according to /proc."""
    mounts = Path("/proc/mounts")
    candidates = []
    if mounts.exists():
        for line in mounts.read_text().splitlines():
            _, mount_point, file_system, *_ = line.split()
            if directory.resolve().is_relative_to(mount_point):
                candidates.append((len(mount_point), file_system))
    _, file_system = max(candidates, default=(0, "not known"))
    return file_system


def describe_storage(directory: Path) -> Results:
    """Return the file system type and the median time to sync one appended page."""
    microseconds = []
    with (directory / "page").open("wb", buffering=0) as file:
        for _ in range(FSYNC_SAMPLES):
            file.write(bytes(PAGE_BYTES))
            started = time.perf_counter()
            os.fsync(file.fileno())
            microseconds.append((time.perf_counter() - started) * 1e6)
    return {
        "file system": file_system_type(directory),
        "fsync, microseconds": rounded(statistics.median(microseconds)),
    }


# ---- main: The command line.

PROJECT: Final = Path(__file__).resolve().parent.parent
FULL: Final = BenchmarkSettings(
    rounds=161,
    calls_per_round=50,
    peer_rounds=25,
    peer_cycles_per_round=50,
    contention_seconds=10.0,
    table_sizes=(1_000, 1_000_000),
    startup_rounds=15,
)
QUICK: Final = BenchmarkSettings(
    rounds=3,
    calls_per_round=50,
    peer_rounds=2,
    peer_cycles_per_round=10,
    contention_seconds=0.5,
    table_sizes=(1_000, 10_000),
    startup_rounds=2,
)
# Console labels for the keys and values of the JSON results.
LABELS: Final = {
    **DURABILITY,
    "ratio": "median ratio",
    "after a power cut": "state after a power failure",
    "cycles a second": "cycles/s",
    "granted a second": "leases granted/s",
    "worst ms": "slowest call (ms)",
    "most over fewest cycles": "max/min cycles per process",
    "late": "late renewals",
    "own resources, leases.py": "one resource per process, leases.py",
    "own resources, busy handler": "one resource per process, busy handler",
    "left out: there is no room for them": "skipped: not enough free disk space",
}


def main() -> int:
    """Run the benchmarks or process saved results, and return the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--quick",
        action="store_true",
        help="run a smoke test in under a minute; timings are unreliable",
    )
    parser.add_argument("--json", metavar="FILE", help="save the results to FILE as JSON")
    parser.add_argument("--table", metavar="FILE", help="print saved results as Markdown tables")
    parser.add_argument("--check", metavar="FILE", help="check the READMEs against saved results")
    options = parser.parse_args()
    if options.table:
        print_tables(options.table)
    if options.check:
        return check_readmes(options.check)
    if not options.table:
        results = run_benchmarks(options.quick)
        if options.json:
            Path(options.json).write_text(text(results) + "\n", encoding="utf-8")
    return 0


def run_benchmarks(quick: bool) -> Results:
    """Run all benchmarks, printing each result as soon as it is available."""
    settings = QUICK if quick else FULL
    started = time.monotonic()
    machine = describe_machine()
    print_section("machine", machine)
    disks = {}
    bytes_per_row: dict[str, float] = {}
    for name, root in find_disks().items():
        with tempfile.TemporaryDirectory(prefix="leases-bench-", dir=root) as directory:
            disks[name], overhead = measure_disk(name, Path(directory), settings)
        bytes_per_row.update(overhead)  # empty if the disk has too little free space
    print_section("storage overhead in bytes per row, by table and value size", bytes_per_row)
    startup = measure_startup(settings)
    print_section("process startup time (lower is better)", startup)
    machine["minutes"] = round((time.monotonic() - started) / 60)
    return {
        "quick": quick,
        "sizes": settings.table_sizes,
        "disks": disks,
        "bytes a row": bytes_per_row,
        "machine": machine,
        "startup": startup,
    }


def measure_disk(
    name: str, directory: Path, settings: BenchmarkSettings
) -> tuple[Results, dict[str, float]]:
    """Return the results for one disk, and the storage overhead per row."""
    results = {"about": describe_storage(directory)}
    print_section(f"{name}: storage", results["about"])

    results["calls"] = measure_overhead(directory, settings)
    title = f"{name}: call time divided by that of hand-written SQL (lower is better)"
    print_section(title, results["calls"])

    results["peers"] = measure_peers(directory, settings)
    title = f"{name}: time of other locks divided by that of leases.py (above 1 is slower)"
    print_section(title, results["peers"])

    results["contention"] = measure_contention(directory, settings)
    title = f"{name}: contention among {PROCESSES} processes for {settings.contention_seconds:g} s"
    print_section(title, results["contention"])

    results["growth"], overhead = measure_table_size(directory, settings)
    title = f"{name}: large-table time divided by small-table time (lower is better)"
    print_section(title, results["growth"])
    return results, overhead


def measure_startup(settings: BenchmarkSettings) -> Results:
    """Compare the time to import leases.py with the time to import sqlite3, which it requires."""
    times: dict[str, list[float]] = {"leases": [], "sqlite3": []}
    with tempfile.TemporaryDirectory(prefix="leases-bench-") as cache:
        environment = {**os.environ, "PYTHONPYCACHEPREFIX": cache, "PYTHONDONTWRITEBYTECODE": ""}
        for round_number in range(settings.startup_rounds + 1):
            for module in times:
                command = [sys.executable, "-c", f"import {module}"]
                started = time.perf_counter()
                subprocess.run(command, cwd=PROJECT, env=environment, check=True)
                if round_number > 0:  # the first round fills the bytecode cache
                    times[module].append(time.perf_counter() - started)
    ratio = compare_times(times["leases"], times["sqlite3"])
    return {"import leases, relative to import sqlite3": ratio}


def print_tables(path: str) -> None:
    """Print saved results as the Markdown blocks of the READMEs."""
    results = json.loads(Path(path).read_text(encoding="utf-8"))
    for file_blocks in blocks(results).values():
        for name, block in file_blocks.items():
            print(f"<!-- begin {name} -->\n{block}\n<!-- end {name} -->\n")


def check_readmes(path: str) -> int:
    """Compare the READMEs with saved results, and return the exit status."""
    results = json.loads(Path(path).read_text(encoding="utf-8"))
    if outdated := put(blocks(results), write=False):
        for block in outdated:
            print(f"out of date: {block}")
        return 1
    print(f"the READMEs match {path}")
    return 0


def print_section(title: str, results: Results) -> None:
    """Print a title, followed by one line per result."""
    print(f"\n{title}")
    for name, result in results.items():
        if isinstance(result, dict):
            line = ", ".join(f"{display(key)} = {display(value)}" for key, value in result.items())
        else:
            line = display(result)
        print(f"  {display(name)}: {line}", flush=True)


def display(value: object) -> str:
    """Format a key or value of the JSON results for the console."""
    formatted = format_value(value)
    return LABELS.get(formatted, formatted).replace("left out:", "skipped:")


if __name__ == "__main__":
    sys.exit(main())

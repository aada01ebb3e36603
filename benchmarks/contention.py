"""Compare the library's retry loop with SQLite's busy handler under contention."""

import itertools
import multiprocessing
import sqlite3
import time
from contextlib import suppress
from multiprocessing.queues import Queue
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import Final, NamedTuple
from unittest import mock

import leases
from benchmarks.tables import Results
from benchmarks.timing import HOUR_MS, WARMUP_COMMITS, BenchmarkSettings, check_result, rounded
from leases import Lease, LeaseTable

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
        mock.patch.object(leases, "FULL_FSYNC", "PRAGMA busy_timeout = 5000").start()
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

"""Measure the effect of table size on call times, and the storage overhead per row."""

import random
import shutil
import sqlite3
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

import leases
from benchmarks.tables import Results
from benchmarks.timing import (
    WARMUP_COMMITS,
    BenchmarkSettings,
    check_result,
    compare_times,
    rounded,
    time_calls,
)
from leases import FencedSink, Lease, LeaseTable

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

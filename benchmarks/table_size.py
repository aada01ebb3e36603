"""Measure the effect of table size on the time of a claim."""

import random
import sqlite3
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
    time_calls,
)
from leases import LeaseTable

NAME_LENGTH: Final = 8
OWNER: Final = "A"
INITIAL_EPOCH: Final = 2
START_MS: Final = 1_764_000_000_000  # a realistic time, because small integers take less space
STRIDE: Final = 7919  # a prime, which spreads consecutive calls across the table
INSERT_LEASE: Final = f"INSERT INTO lease VALUES (?, '{OWNER}', {INITIAL_EPOCH}, ?, NULL)"


def measure_table_size(directory: Path, settings: BenchmarkSettings) -> Results:
    """Time claims in alternating rounds, in the large table relative to the small one."""
    times: dict[int, list[float]] = {size: [] for size in settings.table_sizes}
    warmup_rounds = 3 + WARMUP_COMMITS // settings.calls_per_round
    with ExitStack() as stack:
        tables = {}
        for size in settings.table_sizes:
            path = directory / f"{size}.db"
            populate(path, size)
            tables[size] = stack.enter_context(LeaseTable(path))
        for round_number in range(warmup_rounds + settings.rounds):
            start = round_number * settings.calls_per_round + 1
            iterations = range(start, start + settings.calls_per_round)
            for size, table in tables.items():
                names = [resource_name(STRIDE * iteration % size) for iteration in iterations]
                seconds = time_claims(table, names, round_number)
                if round_number >= warmup_rounds:
                    times[size].append(seconds)
    small, large = settings.table_sizes
    return {"claim": compare_times(times[large], times[small])}


def resource_name(number: int) -> str:
    """Return a resource name of fixed length."""
    return str(number).zfill(NAME_LENGTH)


def populate(path: Path, size: int) -> None:
    """Create a lease table with `size` rows, using a bulk insert."""
    names = [resource_name(number) for number in range(size)]
    random.Random(size).shuffle(names)  # sorted inserts would pack the pages unrealistically well
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute("PRAGMA journal_mode = OFF")
        connection.execute("PRAGMA synchronous = OFF")
        connection.execute("PRAGMA cache_size = -1000000")
        connection.execute(leases.CREATE_LEASE)
        connection.execute("BEGIN")
        connection.executemany(INSERT_LEASE, ((name, START_MS) for name in names))
        connection.execute("COMMIT")


def time_claims(table: LeaseTable, names: list[str], round_number: int) -> float:
    """Claim each resource, and return the total seconds."""
    now = START_MS + 10 * round_number  # the leases of earlier rounds have expired
    claimed = []

    def claim(index: int) -> None:
        claimed.append(table.claim(names[index], OWNER, now=now, ttl=1))

    seconds = time_calls(claim, range(len(names)))
    check_result("refused claims", claimed.count(None), 0)
    return seconds

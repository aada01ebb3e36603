"""Compare each library call with equivalent hand-written SQL."""

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

import leases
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
from leases import FencedSink, Lease, LeaseRow, LeaseTable, take_over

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

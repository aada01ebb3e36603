# /// script
# requires-python = ">=3.15"
# dependencies = ["django>=6.1", "psycopg[binary]>=3.3.6", "sqlalchemy>=2"]
# ///
"""Measure what `fence` and `record_once` add to a transaction that inserts one row.

    python3 benchmarks/bench_fence.py [--quick]

The three variants run in alternating rounds on one connection, and the output is a Markdown table
of their medians. Measurements whose requirements are missing are reported and skipped.

Timings do not affect the exit status. It is 1 if a transaction does not commit its row.
"""

import argparse
import itertools
import statistics
import sys
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.fence_drivers import Connect, count_items, create_items, drivers_for
from benchmarks.machine import describe_machine
from benchmarks.queue_databases import BACKENDS, DatabaseFactory
from benchmarks.queue_rounds import alternate, ratios, skip_if_unavailable
from benchmarks.tables import TIMES, markdown_table
from benchmarks.timing import WARMUP_COMMITS, Operation, time_calls
from leasekit import hold
from leasekit.sql import create_tables, fence, record_once, seal
from leases import is_connection_string


class FenceSettings(NamedTuple):
    """The size of a benchmark run."""

    rounds: int
    transactions_per_round: int
    wal_warmup_transactions: int  # unfenced, and only on SQLite


UNFENCED: Final = "Unfenced"
FENCED: Final = "With `fence`"
RECORDED: Final = "With `fence` and `record_once`"
HEADER: Final = ["Database", "Driver", UNFENCED, FENCED, RECORDED]
FULL: Final = FenceSettings(
    rounds=21, transactions_per_round=10, wal_warmup_transactions=WARMUP_COMMITS
)
QUICK: Final = FenceSettings(rounds=2, transactions_per_round=3, wal_warmup_transactions=1)

Timings = dict[str, list[float]]  # for each variant, the seconds per transaction in each round


def main() -> None:
    """Measure each driver on each database, and print the table."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="use small sizes, to test the script")
    is_quick = parser.parse_args().quick
    if is_quick:
        print("quick run: the sizes are too small for meaningful results")
    rows = []
    for backend, databases in BACKENDS.items():
        with skip_if_unavailable(backend), databases() as create_database:
            for driver, connect in drivers_for(backend).items():
                with skip_if_unavailable(f"{driver} on {backend}"):
                    timings = measure_driver(connect, create_database, QUICK if is_quick else FULL)
                    rows.append([backend, driver, *format_timings(timings)])
    machine = "Python {python}, SQLite {sqlite}, {system}, {cores} cores"
    print(machine.format_map(describe_machine()), markdown_table(HEADER, rows), sep="\n\n")


def measure_driver(
    connect: Connect, create_database: DatabaseFactory, settings: FenceSettings
) -> Timings:
    """Time the three variants, with new databases for the application and for the leases."""
    address = create_database().address
    create_items(address)
    wal_warmup = 0 if is_connection_string(address) else settings.wal_warmup_transactions
    with (
        hold("benchmark", once=True, db=create_database().address) as held,
        connect(address) as (connection, transaction, insert_item),
    ):
        create_tables(connection)
        seal(connection, held)

        def run_unfenced(_: int) -> None:
            with transaction():
                insert_item()

        def run_fenced(_: int) -> None:
            with transaction():
                fence(connection, held)
                insert_item()

        def run_recorded(_: int) -> None:
            with transaction():
                fence(connection, held)
                if record_once(connection, held, f"item/{next(item_numbers)}"):
                    insert_item()

        def time_round(operation: Operation) -> float:
            count = settings.transactions_per_round
            return time_calls(operation, range(count)) / count

        item_numbers = itertools.count()
        variants = {UNFENCED: run_unfenced, FENCED: run_fenced, RECORDED: run_recorded}
        candidates = {name: partial(time_round, run) for name, run in variants.items()}
        time_calls(run_unfenced, range(wal_warmup))
        alternate(candidates, 1)  # fills the statement caches
        timings = alternate(candidates, settings.rounds)
    expected = wal_warmup + len(variants) * (1 + settings.rounds) * settings.transactions_per_round
    if (actual := count_items(address)) != expected:
        raise SystemExit(f"bench_fence.py: expected {expected} rows, got {actual}")
    return timings


def format_timings(timings: Timings) -> list[str]:
    """Return the cells of the three variants. Each round is compared with its own baseline."""
    baseline = timings[UNFENCED]
    cells = [f"{statistics.median(baseline) * 1e6:,.0f} µs"]
    for times in timings[FENCED], timings[RECORDED]:
        ratio = statistics.median(ratios(times, baseline))
        cells.append(f"{ratio:.2f}{TIMES}")
    return cells


if __name__ == "__main__":
    main()

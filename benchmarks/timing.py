"""Settings, timing and statistics shared by the parts of bench_leases.py."""

import statistics
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from benchmarks.tables import Results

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
    table_sizes: tuple[int, int]  # the baseline first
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

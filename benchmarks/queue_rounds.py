"""Settings, alternating rounds and reporting shared by the parts of bench_queue.py."""

import importlib.util
import statistics
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple


class QueueSettings(NamedTuple):
    """The size of a benchmark run."""

    rounds: int
    limit_rounds: int  # many, because the difference is small
    throughput_jobs: int
    scaling_jobs: int
    latency_samples: int  # per worker
    idle_round_seconds: float
    folder_files: int
    backlog_sizes: tuple[int, int]  # the baseline first
    effect_counts: tuple[int, int]  # in one job; the baseline first
    history_rounds: int
    history_sizes: tuple[int, int]  # events; the baseline first
    peer_rounds: int  # against pgqueuer and DBOS
    steps: int  # effects, transactions or single adds in each of those rounds
    idle_load_seconds: float
    call_rounds: int
    call_round_seconds: float


class MissingRequirement(Exception):
    """A measurement needs a package, program or platform feature that is not available."""


def require_package(name: str) -> None:
    """Raise `MissingRequirement` unless the package is installed."""
    if importlib.util.find_spec(name) is None:
        raise MissingRequirement(f"{name} is not installed")


@contextmanager
def skip_if_unavailable(description: str) -> Iterator[None]:
    """Report a `MissingRequirement` from the block, and continue after the block."""
    try:
        yield
    except MissingRequirement as error:
        print(f"skipped {description}: {error}", flush=True)


def alternate[Name, Result](
    candidates: Mapping[Name, Callable[[], Result]], rounds: int
) -> dict[Name, list[Result]]:
    """Run each candidate once per round, so that background load affects all of them equally."""
    results: dict[Name, list[Result]] = {name: [] for name in candidates}
    order = list(candidates)
    for _ in range(rounds):
        for name in order:
            results[name].append(candidates[name]())
        order.reverse()
    return results


def ratios(values: Sequence[float], baseline: Sequence[float]) -> list[float]:
    """Divide each round's value by the baseline of the same round."""
    return [value / base for value, base in zip(values, baseline, strict=True)]


def print_result(label: str, values: Sequence[float], unit: str = "", *, digits: int = 2) -> None:
    """Print the median and the range of `values`."""
    median = f"{statistics.median(values):.{digits}f}"
    spread = f"({min(values):.{digits}f} to {max(values):.{digits}f})"
    print(f"  {label:42} {median:>7} {unit:6} {spread}", flush=True)


def print_times(label: str, seconds: Mapping[str, Sequence[float]]) -> None:
    """Print the times of leasekit and of one peer, in that order, and the ratio of their rates."""
    for name, values in seconds.items():
        print_result(f"{label}, {name}", [each * 1e6 for each in values], "µs", digits=0)
    ours, peer = seconds
    print_result(f"  rate / {peer}", ratios(seconds[peer], seconds[ours]))

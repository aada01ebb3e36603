"""Measure event loop lag while another process repeatedly holds the database's write lock."""

import asyncio
import multiprocessing
import signal
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from io import FileIO
from pathlib import Path
from statistics import median

from tests.faults.chaos.config import TIMEOUT_SECONDS, ChaosConfig, now
from tests.faults.chaos.events import (
    Fault,
    complete_lines,
)

LOCKED_SECONDS = 2.0
UNLOCKED_SECONDS = 5.0
MAX_LAG_MS = 1500  # a loop that blocked on the lock would lag by LOCKED_SECONDS
SLEEP_SECONDS = 0.001
SLEEPS_PER_SAMPLE = 50
LOCK_LOG = "locks"


@contextmanager
def lock_contention(config: ChaosConfig) -> Iterator[None]:
    """Run `lock_repeatedly` in another process for the duration of the block."""
    process = multiprocessing.get_context("spawn").Process(
        target=lock_repeatedly,
        args=(config.lease_location, config.directory / LOCK_LOG),
        daemon=True,
    )
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join(TIMEOUT_SECONDS)


def lock_repeatedly(database: str, log_path: Path) -> None:
    """Repeatedly hold the write lock, and log each start and end time to `log_path`."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    parent = multiprocessing.parent_process()
    with (
        open(log_path, "xb", buffering=0) as log,
        closing(
            sqlite3.connect(database, timeout=TIMEOUT_SECONDS, isolation_level=None)
        ) as connection,
    ):
        while parent and parent.is_alive():
            time.sleep(UNLOCKED_SECONDS)
            connection.execute("BEGIN IMMEDIATE")
            log.write(b"%d " % now())
            time.sleep(LOCKED_SECONDS)
            connection.execute("ROLLBACK")
            log.write(b"%d\n" % now())


async def monitor_lag(log: FileIO) -> None:
    """Log the start time, end time and worst lag of each sample, in milliseconds."""
    while True:
        start_ms = now()
        worst_seconds = 0.0
        for _ in range(SLEEPS_PER_SAMPLE):
            wake_at = time.perf_counter() + SLEEP_SECONDS
            await asyncio.sleep(SLEEP_SECONDS)
            worst_seconds = max(worst_seconds, time.perf_counter() - wake_at)
        log.write(b"%d %d %f\n" % (start_ms, now(), worst_seconds * 1000))


def check_lag(directory: Path, faults: list[Fault]) -> list[str]:
    """Print the event loop lag, and return a failure message if it exceeded the limit."""
    lock_periods = read_numbers(directory / LOCK_LOG)
    # The zeros keep the median and maximum defined if there are no samples.
    locked_lags = [0.0]
    unlocked_lags = [0.0]
    for path in directory.glob("*.lag"):
        worker_faults = [fault for fault in faults if fault.worker == path.stem]
        for start_ms, end_ms, lag_ms in read_numbers(path):
            if any(fault.overlaps(start_ms, end_ms) for fault in worker_faults):
                continue
            if any(locked <= end_ms and start_ms <= unlocked for locked, unlocked in lock_periods):
                locked_lags.append(lag_ms)
            else:
                unlocked_lags.append(lag_ms)
    periods = f"{len(lock_periods)} x {LOCKED_SECONDS:g} s"
    print(f"event loop lag with the write lock held ({periods}): {summarize(locked_lags)}")
    print(f"event loop lag at other times: {summarize(unlocked_lags)}")
    worst_ms = max(locked_lags + unlocked_lags)
    return [f"an event loop was blocked for {worst_ms:.0f} ms"] if worst_ms > MAX_LAG_MS else []


def summarize(lags_ms: list[float]) -> str:
    """Format the median and maximum of the samples."""
    return f"median {median(lags_ms):.1f} ms, maximum {max(lags_ms):.1f} ms"


def read_numbers(path: Path) -> list[list[float]]:
    """Parse a log with space-separated numbers on each line."""
    return [list(map(float, line.split())) for line in complete_lines(path).splitlines()]

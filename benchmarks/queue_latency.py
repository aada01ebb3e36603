"""Measure how soon an idle worker starts a new job, and how much CPU time it uses while idle.

Each backend has one worker, whose handler prints its job's name. The latency lasts from the call of
`add` until that line arrives. The producer has no handle, so this includes opening the database.
CPU usage is a percentage of one core, and excludes the PostgreSQL server.
"""

import ctypes
import queue
import random
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

from benchmarks.queue_databases import BACKENDS
from benchmarks.queue_programs import FOREVER_WORKER
from benchmarks.queue_rounds import (
    MissingRequirement,
    QueueSettings,
    alternate,
    print_result,
    skip_if_unavailable,
)
from benchmarks.queue_runs import python_process
from leasekit import add, status

# Random pauses keep the jobs out of phase with a worker's polling.
PAUSE_RANGE_SECONDS: Final = (0.05, 0.3)
JOB_TIMEOUT_SECONDS: Final = 30
STATUS_POLL_SECONDS: Final = 0.01


class IdleWorker:
    """A worker process that waits for jobs and prints the name of each."""

    def __init__(self, process: subprocess.Popen[str], db: str) -> None:
        self._process = process
        self._db = db
        self._job_count = 0
        self._lines: queue.Queue[tuple[str, float]] = queue.Queue()
        # A handler can start before `add` returns, so another thread notes the time.
        threading.Thread(target=self._read_lines, daemon=True).start()

    def measure_latency_ms(self) -> float:
        """Add a job after a random pause, wait until it is done, and return its latency."""
        time.sleep(random.uniform(*PAUSE_RANGE_SECONDS))
        self._job_count += 1
        name = f"job-{self._job_count}"
        added_at = time.monotonic()
        add(name, db=self._db)
        try:
            started_name, started_at = self._lines.get(timeout=JOB_TIMEOUT_SECONDS)
        except queue.Empty:
            raise SystemExit(f"{name} did not start within {JOB_TIMEOUT_SECONDS} s") from None
        if started_name != name:
            raise SystemExit(f"expected {name} to start, got {started_name or 'end of output'}")
        while not status(name, db=self._db).counts["done"]:
            if time.monotonic() > started_at + JOB_TIMEOUT_SECONDS:
                raise SystemExit(f"{name} was not stored as done within {JOB_TIMEOUT_SECONDS} s")
            time.sleep(STATUS_POLL_SECONDS)
        return (started_at - added_at) * 1000

    def cpu_seconds(self) -> float:
        """Return the CPU time that the worker's threads have used so far."""
        if self._process.poll() is not None:
            raise SystemExit("an idle worker exited")
        return process_cpu_seconds(self._process.pid)

    def _read_lines(self) -> None:
        with suppress(ValueError):  # the main thread closes the pipe when it stops the worker
            for line in self._process.stdout or ():
                self._lines.put((line.strip(), time.monotonic()))
        self._lines.put(("", time.monotonic()))


def process_cpu_seconds(pid: int) -> float:
    """Return the CPU time that a process has used so far. This requires Linux."""
    # /proc counts ticks of 10 ms, which is too coarse for a process that is nearly idle.
    clock_id = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock_id)):
        raise SystemExit(f"process {pid} exited during a measurement")
    return time.clock_gettime(clock_id.value)


def measure_latency(settings: QueueSettings) -> None:
    """Print the latency and the idle CPU usage of a worker on each backend."""
    with _idle_workers() as workers:
        candidates = {label: worker.measure_latency_ms for label, worker in workers.items()}
        alternate(candidates, rounds=1)  # the first job includes the worker's startup
        print("latency: time from add() without a handle to the start of the handler")
        for label, latencies in alternate(candidates, settings.latency_samples).items():
            print_result(label, latencies, "ms", digits=1)

        with skip_if_unavailable("idle CPU usage"):
            if sys.platform != "linux":
                raise MissingRequirement("requires Linux")
            print("latency: CPU usage of an idle worker")
            rounds = [
                _idle_cpu_percent(workers, settings.idle_round_seconds)
                for _ in range(settings.rounds)
            ]
            for label in workers:
                print_result(label, [usage[label] for usage in rounds], "%")


@contextmanager
def _idle_workers() -> Iterator[dict[str, IdleWorker]]:
    """Run a worker on each available backend."""
    with ExitStack() as stack:
        workers: dict[str, IdleWorker] = {}
        for backend, open_databases in BACKENDS.items():
            with skip_if_unavailable(f"latency on {backend}"):
                new_database = stack.enter_context(open_databases())
                db = new_database().address
                process = stack.enter_context(python_process("-c", FOREVER_WORKER, db))
                workers[backend] = IdleWorker(process, db)
        yield workers


def _idle_cpu_percent(workers: Mapping[str, IdleWorker], seconds: float) -> dict[str, float]:
    """Return each worker's CPU usage during the next `seconds`."""
    started = time.monotonic()
    before = {label: worker.cpu_seconds() for label, worker in workers.items()}
    time.sleep(seconds)
    used = {label: worker.cpu_seconds() - before[label] for label, worker in workers.items()}
    elapsed = time.monotonic() - started
    return {label: 100 * cpu_seconds / elapsed for label, cpu_seconds in used.items()}

"""Measure how soon an idle worker starts a new job, and how much CPU time it uses while idle.

Each case has its own database and worker process, whose handler prints its job's name. The latency
lasts from the call of `add` until that line arrives. Without a handle, this includes opening the
database. huey's worker is its consumer, with the default polling.

A worker may poll less often the longer it is idle. Each round therefore gives one worker a series
of jobs, of which the first is not timed. CPU usage is a percentage of one core, and excludes the
PostgreSQL server.
"""

import ctypes
import importlib
import itertools
import math
import queue
import random
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import (
    AbstractContextManager,
    ExitStack,
    closing,
    contextmanager,
    nullcontext,
    suppress,
)
from functools import partial
from typing import Final, NamedTuple

from benchmarks.queue_databases import BACKENDS
from benchmarks.queue_programs import FOREVER_WORKER, HUEY_CONSUMER
from benchmarks.queue_rounds import (
    MissingRequirement,
    QueueSettings,
    alternate,
    print_result,
    require_package,
    skip_if_unavailable,
)
from benchmarks.queue_runs import job_names, python_process
from leasekit import add, connect, status

# Random pauses keep the jobs out of phase with a worker's polling.
PAUSE_RANGE_SECONDS: Final = (0.05, 0.3)
JOB_TIMEOUT_SECONDS: Final = 30
STATUS_POLL_SECONDS: Final = 0.01
HUEY: Final = "SQLite, huey"


class IdleWorker:
    """A worker process that waits for jobs and prints the name of each."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self._lines: queue.Queue[tuple[str, float]] = queue.Queue()
        # A handler can start before `add` returns, so another thread notes the time.
        threading.Thread(target=self._read_lines, daemon=True).start()

    def next_start(self) -> tuple[str, float]:
        """Wait for the next job to start, and return its name and the time."""
        try:
            name, started_at = self._lines.get(timeout=JOB_TIMEOUT_SECONDS)
        except queue.Empty:
            raise SystemExit(f"no job started within {JOB_TIMEOUT_SECONDS} s") from None
        if not name:
            raise SystemExit("a worker exited")
        return name, started_at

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


class Case(NamedTuple):
    """A worker, and the functions of its producer. Each takes the name of a job."""

    worker: IdleWorker
    add: Callable[[str], object]
    is_done: Callable[[str], bool]

    def measure_latencies_ms(self, count: int) -> list[float]:
        """Return the latencies of `count` jobs, each after a random pause."""
        first, *names = job_names(count + 1)
        self._run_job(first)
        latencies = []
        for name in names:
            time.sleep(random.uniform(*PAUSE_RANGE_SECONDS))
            latencies.append(self._run_job(name) * 1000)
        return latencies

    def _run_job(self, name: str) -> float:
        """Add a job, wait until it is done, and return the seconds until it started."""
        added_at = time.monotonic()
        self.add(name)
        started_name, started_at = self.worker.next_start()
        if started_name != name:
            raise SystemExit(f"expected {name} to start, got {started_name}")
        deadline = time.monotonic() + JOB_TIMEOUT_SECONDS
        while not self.is_done(name):
            if time.monotonic() > deadline:
                raise SystemExit(f"{name} was not stored as done within {JOB_TIMEOUT_SECONDS} s")
            time.sleep(STATUS_POLL_SECONDS)
        return started_at - added_at


def measure_latency(settings: QueueSettings) -> None:
    """Print the latency and the idle CPU usage of each worker."""
    with _open_cases(settings) as cases:
        print("latency: time from add() to the start of the handler")
        count = math.ceil(settings.latency_samples / settings.rounds)
        series = {label: partial(case.measure_latencies_ms, count) for label, case in cases.items()}
        latencies = {
            label: list(itertools.chain.from_iterable(rounds))
            for label, rounds in alternate(series, settings.rounds).items()
        }
        for label, values in latencies.items():
            print_result(label, values, "ms", digits=1)
            if HUEY in latencies and label != HUEY and label.startswith("SQLite"):
                ratio = statistics.median(latencies[HUEY]) / statistics.median(values)
                print_result("  huey's median / this median", [ratio])

        with skip_if_unavailable("idle CPU usage"):
            if sys.platform != "linux":
                raise MissingRequirement("requires Linux")
            print("latency: CPU usage of an idle worker")
            for case in cases.values():
                case.measure_latencies_ms(0)  # so that all have been idle for equally long
            workers = {label: case.worker for label, case in cases.items()}
            rounds = [
                _idle_cpu_percent(workers, settings.idle_round_seconds)
                for _ in range(settings.rounds)
            ]
            for label in workers:
                print_result(label, [usage[label] for usage in rounds], "%")


@contextmanager
def _open_cases(settings: QueueSettings) -> Iterator[dict[str, Case]]:
    """Run the workers of each available backend."""
    with ExitStack() as stack:
        cases: dict[str, Case] = {}
        for backend in BACKENDS:
            with skip_if_unavailable(f"latency on {backend}"):
                new_database = stack.enter_context(BACKENDS[backend]())
                openers: dict[str, Callable[[str], AbstractContextManager[Case]]] = {
                    "no handle": partial(_leasekit_case, has_handle=False),
                    "handle": _leasekit_case,
                }
                for label, open_case in openers.items():
                    case = stack.enter_context(open_case(new_database().address))
                    cases[f"{backend}, {label}"] = case
                if backend == "SQLite":
                    require_package("huey")
                    cases[HUEY] = stack.enter_context(_huey_case(new_database().address))
        yield cases


@contextmanager
def _leasekit_case(address: str, *, has_handle: bool = True) -> Iterator[Case]:
    with (
        python_process("-c", FOREVER_WORKER, address) as process,
        connect(address) if has_handle else nullcontext(address) as db,
    ):
        worker = IdleWorker(process)
        yield Case(worker, partial(add, db=db), lambda name: status(name, db=db).counts["done"] > 0)


@contextmanager
def _huey_case(path: str) -> Iterator[Case]:
    huey = importlib.import_module("huey").SqliteHuey(filename=path, fsync=True)
    enqueue = partial(huey.task()(print), flush=True)
    with closing(huey.storage), python_process("-c", HUEY_CONSUMER, path) as process:
        yield Case(IdleWorker(process), enqueue, lambda name: not huey.pending_count())


def _idle_cpu_percent(workers: Mapping[str, IdleWorker], seconds: float) -> dict[str, float]:
    """Return each worker's CPU usage during the next `seconds`."""
    started = time.monotonic()
    before = {label: worker.cpu_seconds() for label, worker in workers.items()}
    time.sleep(seconds)
    used = {label: worker.cpu_seconds() - before[label] for label, worker in workers.items()}
    elapsed = time.monotonic() - started
    return {label: 100 * cpu_seconds / elapsed for label, cpu_seconds in used.items()}

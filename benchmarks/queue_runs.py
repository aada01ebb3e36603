"""Fill a queue, drain it in worker processes, and verify that every job is done."""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest.mock import patch

from benchmarks.queue_databases import Database
from benchmarks.queue_programs import (
    EPILOGUE,
    LEASEKIT,
    LEASEKIT_ASYNCIO,
    LEASEKIT_WITHOUT_HISTORY,
    PROLOGUE,
)
from leasekit import add, cancel, status

PROJECT: Final = Path(__file__).resolve().parent.parent
TIMEOUT_SECONDS: Final = 600


class Run(NamedTuple):
    """The measurements of one run."""

    seconds_per_job: float  # from the start signal until the last handler runs
    first_to_last_seconds: float  # from the first handler to the last, so without startup
    cpu_seconds_per_job: float  # of all workers, excluding a database server
    peak_kib: int  # resident memory of the largest worker; 0 if the platform is not Linux


def job_names(count: int) -> list[str]:
    """Return names that no earlier run has used, so that runs can share a database."""
    prefix = os.urandom(4).hex()
    return [f"{prefix}-{number}" for number in range(count)]


def run_jobs(
    program: str,
    database: Database,
    names: Sequence[str],
    *,
    options: Mapping[str, object] | None = None,
    processes: int = 1,
    job_seconds: float = 0,
    has_delayed_jobs: bool = False,
) -> Run:
    """Add and run the jobs `names`. Exit unless each ran once and is stored as done.

    Args:
        program: The queue's program from `queue_programs`.
        database: The database of the queue.
        names: The jobs to add.
        options: Keyword arguments for the queue's worker.
        processes: The number of worker processes.
        job_seconds: How long each job sleeps.
        has_delayed_jobs: Whether a single leasekit worker must be stopped, because it would wait
            for delayed jobs. It exits in an extra job, by which time it has completed the others.
    """
    stop_name = f"{names[-1]}-stop" if has_delayed_jobs else None
    request = json.dumps(
        {
            "db": database.address,
            "names": names,
            "options": options or {},
            "job_seconds": job_seconds,
            "stop_name": stop_name,
        }
    )
    is_leasekit = program in (LEASEKIT, LEASEKIT_ASYNCIO, LEASEKIT_WITHOUT_HISTORY)
    if is_leasekit:
        add(*names, db=database.address)
    else:
        _call(program, "enqueue", request)
    if stop_name:
        add(stop_name, db=database.address)
    database.analyze_new_tables()
    started, reports = _drain(program, request, processes)
    if stop_name:
        cancel(stop_name, db=database.address)  # or a later run would take it over

    handled = [job for report in reports for job in report["handled"]]
    if sorted(name for name, _ in handled) != sorted(names):
        raise SystemExit(f"expected {len(names)} jobs to run once each; {len(handled)} ran")
    if is_leasekit:
        done = status(*names, db=database.address).counts["done"]
    else:
        done = int(_call(program, "count_done", request))
    if done != len(names):
        raise SystemExit(f"expected {len(names)} jobs to be stored as done, found {done}")
    # The workers' exit is not timed, because an idle worker polls until the others have finished.
    times = [handled_at for _, handled_at in handled]
    return Run(
        seconds_per_job=(max(times) - started) / len(names),
        first_to_last_seconds=max(times) - min(times),
        cpu_seconds_per_job=sum(report["cpu_seconds"] for report in reports) / len(names),
        peak_kib=max(report["peak_kib"] or 0 for report in reports),
    )


@contextmanager
def cached_bytecode() -> Iterator[None]:
    """Let the child processes share a temporary cache, if Python is set to write no bytecode.

    Otherwise each would compile its modules again, which takes longer than most runs.
    """
    if not os.environ.get("PYTHONDONTWRITEBYTECODE"):
        yield
        return
    with (
        tempfile.TemporaryDirectory(prefix="leases-bench-") as cache,
        patch.dict(os.environ, PYTHONDONTWRITEBYTECODE="", PYTHONPYCACHEPREFIX=cache),
    ):
        yield


@contextmanager
def python_process(*arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Run Python with pipes for standard input and output. Kill it if it outlives the block."""
    with subprocess.Popen(
        [sys.executable, *arguments],
        cwd=PROJECT,
        env={**os.environ, "PYTHONPATH": str(PROJECT)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def _call(program: str, function: str, request: str) -> str:
    """Call one of a program's functions in a new process, and return its output."""
    with python_process("-c", PROLOGUE + program + EPILOGUE, function) as process:
        send_line(process, request)
        return read_output(process)


def _drain(program: str, request: str, processes: int) -> tuple[float, list[dict[str, Any]]]:
    """Start the workers simultaneously, and return the start time and their reports."""
    with ExitStack() as stack:
        workers = [
            stack.enter_context(python_process("-c", PROLOGUE + program + EPILOGUE, "drain"))
            for _ in range(processes)
        ]
        for worker in workers:
            send_line(worker, request)
        for worker in workers:
            if not (worker.stdout and worker.stdout.readline()):
                raise SystemExit("a worker exited before it was ready")
        started = time.monotonic()
        for worker in workers:
            send_line(worker, "start")
        return started, [json.loads(read_output(worker)) for worker in workers]


def send_line(process: subprocess.Popen[str], line: str) -> None:
    """Write a line to a process's standard input."""
    print(line, file=process.stdin, flush=True)


def read_output(process: subprocess.Popen[str]) -> str:
    """Wait for a process, and return its output. Exit if it fails or does not finish."""
    try:
        output, _ = process.communicate(timeout=TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        raise SystemExit(f"a child process did not exit within {TIMEOUT_SECONDS} s") from None
    if process.returncode:
        raise SystemExit(f"a child process exited with status {process.returncode}")
    return output

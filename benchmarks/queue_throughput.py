"""Compare the throughput of leasekit with huey, litequeue and procrastinate.

The handlers return nothing, so huey commits only once per job. `queue_service` measures jobs with
a result. procrastinate opens its connection pool before timing starts.
"""

from collections.abc import Mapping
from functools import partial
from typing import Final

from benchmarks import queue_programs as programs
from benchmarks.queue_databases import DatabaseFactory, postgres_databases, sqlite_databases
from benchmarks.queue_rounds import (
    QueueSettings,
    alternate,
    print_result,
    ratios,
    require_package,
    skip_if_unavailable,
)
from benchmarks.queue_runs import job_names, run_jobs

CONCURRENCY: Final = 8
JOB_MILLISECONDS: Final = 0, 5, 50  # how long the concurrent jobs sleep


def compare_processes(settings: QueueSettings) -> None:
    """Compare workers that run one job at a time on SQLite."""
    peers = {}
    for name, program in (("huey", programs.HUEY), ("litequeue", programs.LITEQUEUE)):
        with skip_if_unavailable(name):
            require_package(name)
            peers[name] = program
    queues = {"leasekit": programs.LEASEKIT, **peers}
    for processes in 1, CONCURRENCY:
        print(f"huey: throughput on SQLite with {processes} worker process(es)")
        with sqlite_databases() as new_database:
            rates = _measure_rates(queues, new_database, settings, processes=processes)
        for name in peers:
            print_result(f"leasekit / {name}", ratios(rates["leasekit"], rates[name]))


def compare_threads(settings: QueueSettings) -> None:
    """Compare one multithreaded worker on SQLite with huey."""
    require_package("huey")
    print(f"threads: throughput on SQLite with {CONCURRENCY} threads in one process")
    queues = {"leasekit": programs.LEASEKIT, "huey": programs.HUEY}
    with sqlite_databases() as new_database:
        _compare_concurrent(queues, new_database, settings)


def compare_procrastinate(settings: QueueSettings) -> None:
    """Compare the threaded and the asyncio worker on PostgreSQL with procrastinate."""
    require_package("procrastinate")
    queues = {
        "leasekit threads": programs.LEASEKIT,
        "leasekit asyncio": programs.LEASEKIT_ASYNCIO,
        "procrastinate": programs.PROCRASTINATE,
    }
    with postgres_databases() as new_database:
        print(f"procrastinate: throughput on PostgreSQL at concurrency {CONCURRENCY}")
        _compare_concurrent(queues, new_database, settings)


def _compare_concurrent(
    queues: Mapping[str, str], new_database: DatabaseFactory, settings: QueueSettings
) -> None:
    """Compare one concurrent worker of each queue with the last queue's, for each length of job."""
    *ours, peer = queues
    options = {"concurrency": CONCURRENCY}
    for milliseconds in JOB_MILLISECONDS:
        print(f" jobs of {milliseconds} ms")
        rates = _measure_rates(
            queues, new_database, settings, options=options, job_seconds=milliseconds / 1000
        )
        for name in ours:
            print_result(f"{name} / {peer}", ratios(rates[name], rates[peer]))


def _measure_rates(
    queues: Mapping[str, str],
    new_database: DatabaseFactory,
    settings: QueueSettings,
    *,
    options: Mapping[str, object] | None = None,
    processes: int = 1,
    job_seconds: float = 0,
) -> dict[str, list[float]]:
    """Print and return the jobs per second of each queue's program, on a new database per run."""

    def measure_rate(program: str) -> float:
        names = job_names(settings.throughput_jobs)
        run = run_jobs(
            program,
            new_database(),
            names,
            options=options,
            processes=processes,
            job_seconds=job_seconds,
        )
        return 1 / run.seconds_per_job

    candidates = {name: partial(measure_rate, program) for name, program in queues.items()}
    rates = alternate(candidates, settings.rounds)
    for name, values in rates.items():
        print_result(name, values, "jobs/s", digits=0)
    return rates

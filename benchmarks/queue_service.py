"""Compare what a service pays per job with huey and procrastinate: `add`, `work` and `result`.

Each job has a payload, and is added and looked up by its own call, as in a web request. The worker
runs one job at a time, and its time includes starting and stopping. procrastinate stores no
results, so its lookup reads the job's status.

The handlers return a result, which huey stores in a second commit. `queue_throughput` measures
jobs without one.
"""

import importlib
import logging
import time
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import leasekit
from benchmarks.queue_databases import BACKENDS, DatabaseFactory
from benchmarks.queue_rounds import (
    QueueSettings,
    alternate,
    print_result,
    ratios,
    require_package,
    skip_if_unavailable,
)

LIMIT_SECONDS: Final = 60


class Times(NamedTuple):
    """The seconds that one round spent in each step."""

    add: float
    work: float
    result: float

    @property
    def total(self) -> float:
        """The sum of the three steps."""
        return sum(self)


Service = Callable[[str, int], Times]  # takes a new database and a number of jobs


def compare_services(settings: QueueSettings) -> None:
    """Measure a job's whole path on both databases."""
    cases = ("SQLite", "huey", _run_huey), ("PostgreSQL", "procrastinate", _run_procrastinate)
    for backend, peer, run_peer in cases:
        with skip_if_unavailable(f"service on {backend}"), BACKENDS[backend]() as new_database:
            _compare(peer, run_peer, new_database, settings)


def _compare(
    peer: str, run_peer: Service, new_database: DatabaseFactory, settings: QueueSettings
) -> None:
    require_package(peer)
    count = settings.throughput_jobs
    print(f"service: add, work and result for {count} jobs, compared with {peer}")

    def measure(service: Service) -> Times:
        return service(new_database().address, count)

    services = {"leasekit": _run_leasekit, peer: run_peer}
    candidates = {name: partial(measure, service) for name, service in services.items()}
    rounds = alternate(candidates, settings.rounds)
    for step in (*Times._fields, "total"):
        seconds = {name: [getattr(each, step) for each in rounds[name]] for name in services}
        for name, values in seconds.items():
            print_result(f"{step}: {name}", [1e6 * each / count for each in values], "µs", digits=0)
        print_result(f"{step}: rate / {peer}", ratios(seconds[peer], seconds["leasekit"]))


def measure_limit(settings: QueueSettings) -> None:
    """Measure the same worker with and without a `limit` that no job reaches."""
    for name, databases in BACKENDS.items():
        with skip_if_unavailable(f"limit on {name}"), databases() as new_database:
            print(f"limit: {settings.scaling_jobs} jobs on {name}")
            _compare_limits(new_database, settings)


def _compare_limits(new_database: DatabaseFactory, settings: QueueSettings) -> None:
    def measure(limit: float | None) -> float:
        return _run_leasekit(new_database().address, settings.scaling_jobs, limit).work

    candidates = {"without": partial(measure, None), "with": partial(measure, LIMIT_SECONDS)}
    seconds = alternate(candidates, settings.limit_rounds)
    print_result("work: rate with / without", ratios(seconds["without"], seconds["with"]))


def _time_steps(
    count: int,
    add: Callable[[int], object],
    work: Callable[[], object],
    is_done: Callable[[int], bool],
) -> Times:
    """Time the steps for the jobs 1 to `count`, after job 0 has opened the connections."""
    add(0)
    work()
    is_done(0)
    numbers = range(1, count + 1)
    started = time.perf_counter()
    for number in numbers:
        add(number)
    added = time.perf_counter()
    work()
    worked = time.perf_counter()
    if not all(map(is_done, numbers)):
        raise SystemExit("service: a job has the wrong result")
    return Times(added - started, worked - added, time.perf_counter() - worked)


def _run_leasekit(address: str, count: int, limit: float | None = None) -> Times:
    with leasekit.connect(address) as db:
        return _time_steps(
            count,
            lambda number: leasekit.add(f"job/{number}", payload=number, db=db),
            lambda: leasekit.work(lambda held: held.payload + 1, db=db, limit=limit),
            lambda number: leasekit.result(f"job/{number}", db=db) == number + 1,
        )


def _run_huey(address: str, count: int) -> Times:
    huey = importlib.import_module("huey").SqliteHuey(filename=address, fsync=True)
    increment = huey.task(name="increment")(lambda number: number + 1)
    results = []

    def work() -> None:
        while task := huey.dequeue():
            huey.execute(task)

    try:
        return _time_steps(
            count,
            lambda number: results.append(increment(number)),
            work,
            lambda number: results[number].get(preserve=True) == number + 1,
        )
    finally:
        huey.storage.close()


def _run_procrastinate(address: str, count: int) -> Times:
    import procrastinate  # optional

    logging.getLogger("procrastinate").setLevel(logging.ERROR)
    # A worker closes its application's connections when it ends, so it gets its own.
    app, worker = (
        procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=address))
        for _ in range(2)
    )
    worker.task(name="increment")(lambda number: number + 1)
    increment = app.configure_task("increment")
    ids = []
    with app.open():
        app.schema_manager.apply_schema()
        return _time_steps(
            count,
            lambda number: ids.append(increment.defer(number=number)),
            lambda: worker.run_worker(wait=False, install_signal_handlers=False),
            lambda number: app.job_manager.get_job_status(ids[number]).value == "succeeded",
        )

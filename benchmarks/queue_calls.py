"""Time single calls and concurrent producers, beside other libraries and another checkout.

Each checkout has its own long-lived processes, which run `queue_caller`, and its own databases.
A round repeats one call for a fixed time. The rounds are short and many, because the speed of a
machine drifts.
"""

import json
import sqlite3
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.queue_databases import (
    BACKENDS,
    DatabaseFactory,
    postgres_databases,
    sqlite_databases,
)
from benchmarks.queue_latency import IdleWorker, leasekit_worker
from benchmarks.queue_rounds import (
    QueueSettings,
    alternate,
    print_result,
    ratios,
    require_package,
    skip_if_unavailable,
)
from benchmarks.queue_runs import PROJECT, python_process, send_line

CALLER: Final = PROJECT / "benchmarks" / "queue_caller.py"
OURS: Final = "leasekit"
BASELINE: Final = "baseline"
# This is long enough for SQLite to start reusing its WAL, which halves the time of a commit.
CALL_WARMUP_ROUNDS: Final = 15
PRODUCER_WARMUP_ROUNDS: Final = 2
WORKER_SLOTS: Final = 8


class Case(NamedTuple):
    """One way to make a call."""

    name: str  # a key of `queue_caller.CASES`
    relative_to: str = ""  # a peer, or the label of another case
    is_kept_open: bool = False  # by another process
    is_on_other_thread: bool = False


PEERS: Final = "filelock", "huey"
SQLITE_CASES: Final = {
    "hold, idle file": Case("hold", "filelock"),
    "hold, file kept open": Case("hold", "filelock", is_kept_open=True),
    "hold, handle": Case("hold, handle", "filelock"),
    "add, idle file": Case("add", "huey"),
    "add, file kept open": Case("add", "huey", is_kept_open=True),
    "add, handle": Case("add, handle", "huey"),
    "add, handle, other thread": Case("add, handle", "add, handle", is_on_other_thread=True),
    "result, handle": Case("result, handle"),
    "result, handle, other thread": Case(
        "result, handle", "result, handle", is_on_other_thread=True
    ),
    "effect": Case("effect"),
}
POSTGRES_CASES: Final = {"effect": Case("effect")}


class Callers(NamedTuple):
    """Processes that make the same call at the same time."""

    processes: Sequence[subprocess.Popen[str]]

    def run_round(self, case: Case, db: str, seconds: float) -> tuple[int, float]:
        """Repeat and verify a call. Return the number of calls, and their total rate."""
        self._ask(json.dumps([case.name, db, seconds, case.is_on_other_thread]))
        counts, starts, ends = zip(*self._ask("start"), strict=True)
        self._ask("verify")
        return sum(counts), sum(counts) / (max(ends) - min(starts))

    def _ask(self, line: str) -> list[Any]:
        for process in self.processes:
            send_line(process, line)
        answers = [
            process.stdout.readline() if process.stdout else "" for process in self.processes
        ]
        if not all(answers):
            raise SystemExit("a calling process exited during a round")
        return [json.loads(answer) for answer in answers]


def compare_calls(settings: QueueSettings) -> None:
    """Print the time of each call, and its rate relative to a peer and to the baseline."""
    with _start_callers(settings, 1) as callers:
        print("calls: one call on SQLite")
        peers = {}
        for peer in PEERS:
            with skip_if_unavailable(peer):
                require_package(peer)
                peers[peer] = Case(peer)
        with sqlite_databases() as new_database:
            _compare_cases(peers | SQLITE_CASES, callers, new_database, settings)
        if settings.baseline and not settings.is_first_case_only:
            with skip_if_unavailable("calls on PostgreSQL"), postgres_databases() as new_database:
                print("calls: one call on PostgreSQL")
                _compare_cases(POSTGRES_CASES, callers, new_database, settings)


def _compare_cases(
    cases: Mapping[str, Case],
    callers: Mapping[str, Callers],
    new_database: DatabaseFactory,
    settings: QueueSettings,
) -> None:
    def measure_rate(checkout: str, case: Case, db: str) -> float:
        return callers[checkout].run_round(case, db, settings.call_round_seconds)[1]

    with ExitStack() as stack:
        candidates = {}
        for label, case in cases.items():
            for checkout in [OURS] if label in PEERS else callers:
                db = new_database().address
                run = candidates[label, checkout] = partial(measure_rate, checkout, case, db)
                run()  # creates the tables
                if case.is_kept_open:
                    connection = stack.enter_context(closing(sqlite3.connect(db)))
                    connection.execute("SELECT count(*) FROM sqlite_master").fetchall()
        alternate(candidates, min(CALL_WARMUP_ROUNDS, settings.call_rounds - 1))
        rates = alternate(candidates, settings.call_rounds)
    for label, case in cases.items():
        ours = rates[label, OURS]
        print_result(label, [1e6 / rate for rate in ours], "µs", digits=0)
        for name, key in (
            (case.relative_to, (case.relative_to, OURS)),
            (BASELINE, (label, BASELINE)),
        ):
            if key in rates:
                print_result(f"  rate / {name}", ratios(ours, rates[key]), digits=3)


def compare_producers(settings: QueueSettings) -> None:
    """Print the total rate of concurrent producers, with a worker and without one."""
    with _start_callers(settings, settings.producers) as callers:
        for backend in settings.select(list(reversed(BACKENDS))):
            with skip_if_unavailable(f"producers on {backend}"), BACKENDS[backend]() as databases:
                print(f"producers: {settings.producers} processes add single jobs on {backend}")
                for has_worker in False, True:
                    _compare_producers(callers, databases, settings, has_worker=has_worker)


def _compare_producers(
    callers: Mapping[str, Callers],
    new_database: DatabaseFactory,
    settings: QueueSettings,
    *,
    has_worker: bool,
) -> None:
    # With a worker, a round ends when its jobs are done, so that they do not slow down the next.
    case = Case("add for a worker, handle" if has_worker else "add, handle")

    def measure_rate(checkout: str, db: str, worker: IdleWorker | None) -> float:
        count, rate = callers[checkout].run_round(case, db, settings.producer_round_seconds)
        if worker and len({worker.next_start()[0] for _ in range(count)}) != count:
            raise SystemExit("producers: a job ran twice")
        return rate

    with ExitStack() as stack:
        candidates = {}
        for checkout, project in _checkouts(settings).items():
            database, worker = new_database(), None
            if has_worker:
                worker = stack.enter_context(
                    leasekit_worker(database.address, WORKER_SLOTS, project)
                )
            run = candidates[checkout] = partial(measure_rate, checkout, database.address, worker)
            run()  # creates the tables
            database.analyze_new_tables()
        alternate(candidates, min(PRODUCER_WARMUP_ROUNDS, settings.producer_rounds - 1))
        rates = alternate(candidates, settings.producer_rounds)
    print_result("one worker" if has_worker else "no worker", rates[OURS], "jobs/s", digits=0)
    if BASELINE in rates:
        print_result(f"  rate / {BASELINE}", ratios(rates[OURS], rates[BASELINE]))


def _checkouts(settings: QueueSettings) -> dict[str, Path]:
    return {OURS: PROJECT, BASELINE: settings.baseline} if settings.baseline else {OURS: PROJECT}


@contextmanager
def _start_callers(settings: QueueSettings, count: int) -> Iterator[dict[str, Callers]]:
    """Run `count` processes for each checkout."""
    with ExitStack() as stack:

        def start(project: Path) -> subprocess.Popen[str]:
            return stack.enter_context(python_process("-P", str(CALLER), project=project))

        yield {
            checkout: Callers([start(project) for _ in range(count)])
            for checkout, project in _checkouts(settings).items()
        }

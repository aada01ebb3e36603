"""Time single calls, beside other libraries and another checkout.

Each checkout has its own long-lived process, which runs `queue_caller`, and its own databases.
A round repeats one call for a fixed time. The rounds are short and many, because the speed of a
machine drifts.
"""

import json
import sqlite3
import subprocess
from collections.abc import Mapping
from contextlib import ExitStack, closing
from functools import partial
from typing import Final, NamedTuple

from benchmarks.queue_databases import DatabaseFactory, postgres_databases, sqlite_databases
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


class Case(NamedTuple):
    """One way to make a call."""

    name: str  # a key of `queue_caller.CASES`
    peer: str = ""
    is_kept_open: bool = False  # by another process


PEERS: Final = "filelock", "huey"
SQLITE_CASES: Final = {
    "hold, idle file": Case("hold", "filelock"),
    "hold, file kept open": Case("hold", "filelock", is_kept_open=True),
    "hold, handle": Case("hold, handle", "filelock"),
    "add, idle file": Case("add", "huey"),
    "add, file kept open": Case("add", "huey", is_kept_open=True),
    "add, handle": Case("add, handle", "huey"),
}
EFFECT_CASES: Final = {"effect": Case("effect")}  # they have no peer, so only with a baseline


class Caller(NamedTuple):
    """A process that runs `queue_caller`."""

    process: subprocess.Popen[str]

    def measure_rate(self, case: Case, db: str, seconds: float) -> float:
        """Repeat and verify a call, and return the calls per second."""
        send_line(self.process, json.dumps([case.name, db, seconds]))
        if not (answer := self.process.stdout and self.process.stdout.readline()):
            raise SystemExit("a calling process exited during a round")
        return float(answer)


def compare_calls(settings: QueueSettings) -> None:
    """Print the time of each call, and its rate relative to a peer and to the baseline."""
    with ExitStack() as stack:
        callers = {
            checkout: Caller(stack.enter_context(python_process("-P", str(CALLER), project=path)))
            for checkout, path in {OURS: PROJECT, BASELINE: settings.baseline}.items()
            if path
        }
        print("calls: one call on SQLite")
        cases = {}
        for peer in PEERS:
            with skip_if_unavailable(peer):
                require_package(peer)
                cases[peer] = Case(peer)
        cases |= SQLITE_CASES
        if settings.baseline:
            cases |= EFFECT_CASES
        with sqlite_databases() as new_database:
            _compare_cases(cases, callers, new_database, settings)
        if settings.baseline:
            with skip_if_unavailable("calls on PostgreSQL"), postgres_databases() as new_database:
                print("calls: one call on PostgreSQL")
                _compare_cases(EFFECT_CASES, callers, new_database, settings)


def _compare_cases(
    cases: Mapping[str, Case],
    callers: Mapping[str, Caller],
    new_database: DatabaseFactory,
    settings: QueueSettings,
) -> None:
    def measure_rate(checkout: str, case: Case, db: str) -> float:
        return callers[checkout].measure_rate(case, db, settings.call_round_seconds)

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
        for name, key in (case.peer, (case.peer, OURS)), (BASELINE, (label, BASELINE)):
            if key in rates:
                print_result(f"  rate / {name}", ratios(ours, rates[key]), digits=3)

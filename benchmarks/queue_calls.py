"""Time single calls, beside other libraries.

A long-lived process runs `queue_caller`. A round repeats one call for a fixed time. The rounds are
short and many, because the speed of a machine drifts.
"""

import json
import sqlite3
import subprocess
from contextlib import ExitStack, closing
from functools import partial
from typing import Final, NamedTuple

from benchmarks.queue_databases import sqlite_databases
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
    """Print the time of each call, and its rate relative to a peer."""
    print("calls: one call on SQLite")
    cases = {}
    for peer in PEERS:
        with skip_if_unavailable(peer):
            require_package(peer)
            cases[peer] = Case(peer)
    cases |= SQLITE_CASES
    with sqlite_databases() as new_database, ExitStack() as stack:
        caller = Caller(stack.enter_context(python_process("-P", str(CALLER))))
        candidates = {}
        for label, case in cases.items():
            db = new_database().address
            candidates[label] = partial(caller.measure_rate, case, db, settings.call_round_seconds)
            candidates[label]()  # creates the tables
            if case.is_kept_open:
                connection = stack.enter_context(closing(sqlite3.connect(db)))
                connection.execute("SELECT count(*) FROM sqlite_master").fetchall()
        alternate(candidates, min(CALL_WARMUP_ROUNDS, settings.call_rounds - 1))
        rates = alternate(candidates, settings.call_rounds)
    for label, case in cases.items():
        print_result(label, [1e6 / rate for rate in rates[label]], "µs", digits=0)
        if case.peer in rates:
            print_result(f"  rate / {case.peer}", ratios(rates[label], rates[case.peer]), digits=3)

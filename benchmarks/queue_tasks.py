"""Compare the jobs of a task with plain jobs, and a long queue behind one lock with a short one.

The candidates run in this process, each with its own database. A plain job has the payload that
the task's job stores. The registry has other tasks too, as an application's does.
"""

import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import count
from typing import Final

import leasekit
from benchmarks.queue_databases import BACKENDS, Database, DatabaseFactory
from benchmarks.queue_rounds import (
    QueueSettings,
    alternate,
    print_result,
    print_times,
    ratios,
    skip_if_unavailable,
)
from leasekit import Held
from leasekit.tasks import Tasks

OTHER_TASKS: Final = 20
LOCKED_SLOTS: Final = 8


def welcome(held: Held, user_id: int) -> int:
    """Do an empty job that has a result."""
    return user_id


class Candidate:
    """A queue of plain jobs, or of a task's."""

    def __init__(self, stack: ExitStack, database: Database, kind: str) -> None:
        self._database = database
        self._numbers = count()
        self._added_count = 0
        db = stack.enter_context(leasekit.connect(database.address))
        self._add: Callable[[int], object]
        self._work: Callable[..., object]
        if kind == "plain":
            self._add = lambda n: leasekit.add(f"welcome/{n:08}", payload={"user_id": n}, db=db)
            self._work = partial(leasekit.work, lambda held: held.payload["user_id"], db=db)
            return
        tasks = Tasks(db)
        for number in range(OTHER_TASKS):
            tasks.task(name=f"other_{number}")(welcome)
        self._add = tasks.task(lock="lock" if kind == "locked" else None)(welcome).add
        self._work = tasks.work

    def run_round(self, jobs: int, slots: int) -> float:
        """Add jobs, and return the seconds to run one."""
        for _ in range(jobs):
            self._add(next(self._numbers))
        self._database.analyze_new_tables()
        started = time.perf_counter()
        self._work(concurrency=slots)
        work_seconds = time.perf_counter() - started
        self._added_count += jobs
        done = "SELECT count(*) FROM leases_queue WHERE state = 'done' AND epoch = 1"
        if self._database.execute(done) != [(self._added_count,)]:
            raise SystemExit("a job did not run exactly once")
        return work_seconds / jobs


def measure_tasks(settings: QueueSettings) -> None:
    """Print a task's rate relative to a plain job's, and the time per job behind a lock."""
    for backend, databases in BACKENDS.items():
        with skip_if_unavailable(f"tasks on {backend}"), databases() as new_database:
            print(f"tasks: {settings.throughput_jobs} jobs on {backend}")
            _compare_with_plain_jobs(new_database, settings)
            _measure_lock(new_database, settings)


def _compare_with_plain_jobs(new_database: DatabaseFactory, settings: QueueSettings) -> None:
    with ExitStack() as stack:
        candidates = {kind: Candidate(stack, new_database(), kind) for kind in ("task", "plain")}
        rounds = {
            kind: partial(candidate.run_round, settings.throughput_jobs, slots=1)
            for kind, candidate in candidates.items()
        }
        alternate(rounds, 1)  # to warm up
        print_times("work", alternate(rounds, settings.history_rounds))


def _measure_lock(new_database: DatabaseFactory, settings: QueueSettings) -> None:
    def drain(jobs: int) -> float:
        with ExitStack() as stack:
            return Candidate(stack, new_database(), "locked").run_round(jobs, LOCKED_SLOTS)

    few, many = settings.effect_counts
    seconds = alternate({jobs: partial(drain, jobs) for jobs in (few, many)}, settings.rounds)
    for jobs, values in seconds.items():
        label = f"per job, {jobs} behind one lock"
        print_result(label, [each * 1e6 for each in values], "µs", digits=0)
    print_result(f"  time / that of {few}", ratios(seconds[many], seconds[few]))

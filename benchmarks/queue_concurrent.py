"""Compare tasks with huey and pgqueuer when the callers of one process are concurrent.

Each call adds one job, and each job stores a result. On SQLite, every round has a new database, and
each disk has a child process, which runs this module. huey has no asynchronous `add`, so its
coroutines use `asyncio.to_thread`.
"""

import asyncio
import importlib
import json
import sys
import time
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import partial
from typing import Final

import leasekit
from benchmarks.queue_databases import (
    Database,
    DatabaseFactory,
    postgres_databases,
    sqlite_databases,
)
from benchmarks.queue_rounds import (
    QueueSettings,
    alternate,
    print_times,
    require_package,
    skip_if_unavailable,
)
from benchmarks.queue_routes import require_rows
from benchmarks.queue_runs import python_process, read_output
from benchmarks.slow_disk import DELAY_MS, slow_syncs
from leasekit.tasks import Tasks

THREADS: Final = 8
COROUTINES: Final = 20
SLOTS: Final = 8
SLOW_TASK_MS: Final = 5
DISKS: Final[Mapping[str, Callable[[], AbstractContextManager[object]]]] = {
    "the normal disk": nullcontext,
    f"{DELAY_MS} ms added to each sync": slow_syncs,
}

AsyncAdd = Callable[[int], Awaitable[object]]
Times = dict[str, float]  # the seconds per job of each measure


class Job:
    """The function of both queues' task."""

    def __init__(self) -> None:
        self.seconds = 0.0
        self.numbers: list[int] = []  # that it was called with

    def run(self, number: int) -> int:
        """Sleep for `seconds`, and return a result."""
        if self.seconds:
            time.sleep(self.seconds)
        self.numbers.append(number)
        return number + 1


class LeasekitTask:
    """A task, and a handle that the stack closes."""

    def __init__(self, stack: ExitStack, database: Database, job: Job) -> None:
        self._database = database
        self._tasks = Tasks(stack.enter_context(leasekit.connect(database.address)))
        task = self._tasks.task(name="job")(job.run)
        self.add, self.add_async = task.add, task.add_async

    def work(self) -> None:
        """Run the waiting jobs."""
        self._tasks.work(concurrency=SLOTS)

    def count_stored(self) -> tuple[int, int]:
        """Return the number of waiting jobs, and of results."""
        ((waiting, results),) = self._database.execute(
            "SELECT count(*) FILTER (WHERE state = 'open'), count(result) FROM leases_queue"
        )
        return waiting, results


class HueyTask:
    """The same with huey."""

    def __init__(self, stack: ExitStack, database: Database, job: Job) -> None:
        self._huey = importlib.import_module("huey").SqliteHuey(
            filename=database.address, fsync=True, timeout=60
        )
        stack.callback(self._huey.storage.close)
        self.add: Callable[[int], object] = self._huey.task(name="job")(job.run)
        self.add_async: AsyncAdd = partial(asyncio.to_thread, self.add)

    def work(self) -> None:
        """Run the waiting jobs."""

        def consume(_: int) -> None:
            while task := self._huey.dequeue():
                self._huey.execute(task)

        _call_in_threads(consume, range(SLOTS), SLOTS)

    def count_stored(self) -> tuple[int, int]:
        """Return the number of waiting jobs, and of results."""
        return self._huey.pending_count(), self._huey.result_count()


def compare_concurrent_callers(settings: QueueSettings) -> None:
    """Print the time per job of each measure, and the rate relative to the peer's."""
    arguments = str(settings.scaling_jobs), str(settings.peer_rounds)
    for disk, use_disk in DISKS.items():
        with skip_if_unavailable(f"concurrent on SQLite, with {disk}"):
            require_package("huey")
            with use_disk(), python_process("-m", __name__, *arguments) as process:
                print(f"concurrent: {settings.scaling_jobs} jobs on SQLite, with {disk}")
                rounds: dict[str, list[Times]] = json.loads(read_output(process))
            for label in rounds["leasekit"][0]:
                print_times(
                    label, {name: [each[label] for each in rounds[name]] for name in rounds}
                )
    with skip_if_unavailable("concurrent on PostgreSQL"):
        require_package("pgqueuer")
        require_package("asyncpg")
        with postgres_databases() as new_database:
            print(f"concurrent: {COROUTINES} coroutines add on PostgreSQL")
            _compare_with_pgqueuer(new_database, settings)


def _run_sqlite_round(kind: type[LeasekitTask | HueyTask], jobs: int) -> Times:
    job, done_count = Job(), 0

    def add_and_work(add: Callable[[range], object], count: int) -> tuple[float, float]:
        nonlocal done_count
        job.numbers.clear()
        add_seconds = _time(partial(add, range(count)))
        _check_stored(task, count, done_count)
        work_seconds = _time(task.work)
        done_count += count
        _check_stored(task, 0, done_count)
        if sorted(job.numbers) != list(range(count)):
            raise SystemExit("concurrent: a job did not run exactly once")
        return add_seconds / count, work_seconds / count

    with sqlite_databases() as new_database, ExitStack() as stack:
        task = kind(stack, new_database(), job)
        in_threads = partial(_call_in_threads, task.add, count=THREADS)
        add_and_work(in_threads, 1)  # creates the tables
        threads, work = add_and_work(in_threads, jobs)
        coroutines, _ = add_and_work(lambda each: asyncio.run(_gather(task.add_async, each)), jobs)
        job.seconds = SLOW_TASK_MS / 1000
        alone, slow_work = add_and_work(lambda each: list(map(task.add, each)), jobs)
    return {
        f"{THREADS} threads add": threads,
        f"{COROUTINES} coroutines add": coroutines,
        f"{SLOTS} slots work": work,
        "threads add, then slots work": threads + work,
        "one caller adds": alone,
        f"{SLOTS} slots, tasks of {SLOW_TASK_MS} ms": slow_work,
    }


def _compare_with_pgqueuer(new_database: DatabaseFactory, settings: QueueSettings) -> None:
    """Give pgqueuer one connection, on which its calls take turns, and also asyncpg's pool."""
    asyncpg, pgqueuer = map(importlib.import_module, ("asyncpg", "pgqueuer"))
    jobs = settings.scaling_jobs

    def run_round(add: AsyncAdd, database: Database, table: str) -> float:
        ((old_count,),) = database.execute(f"SELECT count(*) FROM {table}")
        seconds = _time(lambda: runner.run(_gather(add, range(jobs))))
        require_rows(database.address, table, old_count + jobs)
        database.analyze_new_tables()
        return seconds / jobs

    async def open_peer(*, has_pool: bool) -> Callable[[], float]:
        database = new_database()
        if has_pool:
            client = await asyncpg.create_pool(database.address)
            queries = pgqueuer.Queries(pgqueuer.AsyncpgPoolDriver(client))
        else:
            client = await asyncpg.connect(database.address)
            queries = pgqueuer.Queries(pgqueuer.AsyncpgDriver(client))
        stack.callback(lambda: runner.run(client.close()))
        await queries.install()
        return partial(run_round, lambda n: queries.enqueue("job", b"%d" % n), database, "pgqueuer")

    with asyncio.Runner() as runner, ExitStack() as stack:
        database = new_database()
        task = LeasekitTask(stack, database, Job())
        task.add(0)  # creates the tables
        candidates: dict[str, Callable[[], float]] = {
            "leasekit": partial(run_round, task.add_async, database, "leases_queue"),
            "pgqueuer": runner.run(open_peer(has_pool=False)),
            "pgqueuer with a pool": runner.run(open_peer(has_pool=True)),
        }
        alternate(candidates, 1)  # to warm up
        seconds = alternate(candidates, settings.peer_rounds)
    for peer in list(candidates)[1:]:
        print_times("one job", {name: seconds[name] for name in ("leasekit", peer)})


def _call_in_threads(call: Callable[[int], object], numbers: range, count: int) -> None:
    """Let `count` threads each make their share of the calls, one after another."""
    with ThreadPoolExecutor(count) as pool:
        list(pool.map(list, [map(call, numbers[index::count]) for index in range(count)]))


async def _gather(add: AsyncAdd, numbers: range) -> None:
    """Like `_call_in_threads`, for coroutines."""

    async def add_share(index: int) -> None:
        for number in numbers[index::COROUTINES]:
            await add(number)

    await asyncio.gather(*map(add_share, range(COROUTINES)))


def _time(call: Callable[[], object]) -> float:
    started = time.perf_counter()
    call()
    return time.perf_counter() - started


def _check_stored(task: LeasekitTask | HueyTask, *expected: int) -> None:
    if (stored := task.count_stored()) != expected:
        raise SystemExit(f"expected {expected} waiting jobs and results, found {stored}")


def main() -> None:
    """Print the rounds on SQLite as JSON. The arguments are the jobs and the rounds."""
    jobs, rounds = sys.argv[1:]
    candidates = {
        "leasekit": partial(_run_sqlite_round, LeasekitTask, int(jobs)),
        "huey": partial(_run_sqlite_round, HueyTask, int(jobs)),
    }
    print(json.dumps(alternate(candidates, int(rounds))))


if __name__ == "__main__":
    main()

"""Measure whether a large output folder, a large backlog or many effects slow down a worker."""

import os
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.queue_databases import BACKENDS, Database, DatabaseFactory, sqlite_databases
from benchmarks.queue_programs import LEASEKIT
from benchmarks.queue_rounds import (
    QueueSettings,
    alternate,
    print_result,
    ratios,
    skip_if_unavailable,
)
from benchmarks.queue_runs import Run, job_names, run_jobs
from leasekit import Held, Retry, add, work
from leasekit.testing import run_job

DAY_SECONDS: Final = 86_400

# A backlog consists of copies of one job that the public API has written, so its rows are valid.
TEMPLATE_JOB: Final = "backlog"
COPY_TEMPLATE: Final = """
WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {copies})
INSERT INTO {table} ({key}, {columns})
SELECT {key} || '-' || n, {columns} FROM {table} CROSS JOIN numbers WHERE {key} = '{template}'
"""
# The key and the other columns to copy, for each table in which a job can have a row.
COPIED_COLUMNS: Final = {
    "leases_queue": ("name", "state, due, attempts, epoch, queue, priority, ready_at"),
    "lease": ("resource", "owner, epoch, deadline, result"),
    "sink": ("resource", "fence, epoch, seq, value"),
}


class Backlog(NamedTuple):
    """A kind of job that the measured worker cannot run."""

    description: str
    add_options: Mapping[str, Any]
    is_finished: bool = False


BACKLOGS: Final = (
    Backlog("delayed jobs of a higher priority", {"delay": DAY_SECONDS, "priority": 1}),
    Backlog("finished jobs", {}, is_finished=True),
)


def measure_folder(settings: QueueSettings) -> None:
    """Compare jobs that publish a file into a large folder and into an empty one."""
    print("folder: jobs that publish a file, on SQLite")
    with (
        sqlite_databases() as new_database,
        tempfile.TemporaryDirectory(prefix="leases-bench-") as root,
    ):
        candidates = {}
        for files in (0, settings.folder_files):
            folder = Path(root, str(files))
            folder.mkdir()
            for number in range(files):
                (folder / f"existing-{number}.md").touch()
            candidates[f"{files:,} files"] = partial(
                _publish_files, new_database, folder, settings.scaling_jobs
            )
        if hasattr(os, "sync"):
            os.sync()  # or the first measured sync would also write the new files
        runs = alternate(candidates, settings.rounds)
    _compare("time per job", runs, lambda run: run.seconds_per_job * 1000, "ms")
    _compare("CPU time per job", runs, lambda run: run.cpu_seconds_per_job * 1000, "ms")


def _publish_files(new_database: DatabaseFactory, folder: Path, jobs: int) -> Run:
    """Run jobs that publish into `folder`, and then verify and remove their files."""
    names = job_names(jobs)
    run = run_jobs(LEASEKIT, new_database(), names, options={"output": str(folder / "{name}.md")})
    for name in names:
        path = folder / f"{name}.md"
        if not path.is_file():
            raise SystemExit(f"job {name} did not publish its file")
        path.unlink()
    return run


def measure_effects(settings: QueueSettings) -> None:
    """Compare a job that has many effects with one that has few."""
    _compare_effect_counts("effects", "one job", _time_effects, settings)


def measure_replay(settings: QueueSettings) -> None:
    """Do the same for a retry, which replays half of them."""
    _compare_effect_counts("replay", "a retry that replays half its effects", _time_retry, settings)


def _compare_effect_counts(
    part: str,
    subject: str,
    time_job: Callable[[DatabaseFactory, int], float],
    settings: QueueSettings,
) -> None:
    for backend, open_databases in BACKENDS.items():
        with skip_if_unavailable(f"{part} on {backend}"), open_databases() as new_database:
            print(f"{part}: {subject}, on {backend}")
            candidates = {
                f"{count:,} effects": partial(time_job, new_database, count)
                for count in settings.effect_counts
            }
            times = alternate(candidates, settings.rounds)
            for label, seconds in times.items():
                print_result(f"time, {label}", [each * 1000 for each in seconds], "ms", digits=0)
            few, many = times
            print_result(f"  time / {few}", ratios(times[many], times[few]))


def _plain_effect(held: Held, number: int) -> object:
    return held.effect(str(number), lambda key: key)


def _time_effects(new_database: DatabaseFactory, count: int) -> float:
    def handler(held: Held) -> None:
        for number in range(count):
            _plain_effect(held, number)

    database = new_database()
    add("job", db=database.address)
    return _time_job(database, handler, count)


def _time_retry(new_database: DatabaseFactory, count: int) -> float:
    def handler(held: Held) -> None:
        for number in range(count):
            if held.epoch == 1 and number == count // 2:
                raise Retry(after=0)
            _plain_effect(held, number)

    database = new_database()
    with suppress(Retry):
        run_job(handler, db=database.address)
    return _time_job(database, handler, count)


def _time_job(database: Database, handler: Callable[[Held], None], count: int) -> float:
    started = time.perf_counter()
    given_up = work(handler, attempts=1, db=database.address)
    seconds = time.perf_counter() - started
    stored = database.execute("SELECT count(*) FROM leases_effect WHERE state = 'done'")
    if given_up or stored != [(count,)]:
        raise SystemExit("the job did not record all its effects")
    return seconds


def measure_backlog(settings: QueueSettings) -> None:
    """Compare a large backlog with a small one, for each kind of backlog and each backend."""
    for backend, open_databases in BACKENDS.items():
        with skip_if_unavailable(f"backlog on {backend}"), open_databases() as new_database:
            for backlog in BACKLOGS:
                print(f"backlog: {backlog.description}, on {backend}")
                _compare_backlog_sizes(backlog, new_database, settings)


def _compare_backlog_sizes(
    backlog: Backlog, new_database: DatabaseFactory, settings: QueueSettings
) -> None:
    """Build one database per size. All rounds reuse it, and leave their finished jobs in it."""

    def run_round(database: Database) -> Run:
        names = job_names(settings.scaling_jobs)
        return run_jobs(LEASEKIT, database, names, has_delayed_jobs="delay" in backlog.add_options)

    candidates = {}
    for size in settings.backlog_sizes:
        database = new_database()
        _fill(database, backlog, size)
        candidates[f"{size:,} jobs"] = partial(run_round, database)
    runs = alternate(candidates, settings.rounds)
    _compare("time per job", runs, lambda run: run.seconds_per_job * 1000, "ms")
    if all(run.peak_kib for rounds in runs.values() for run in rounds):
        _compare("peak memory", runs, lambda run: run.peak_kib / 1024, "MiB")
    else:
        print("skipped peak memory: requires Linux")


def _fill(database: Database, backlog: Backlog, size: int) -> None:
    """Add `size` jobs of one kind to an empty database."""
    add(TEMPLATE_JOB, db=database.address, **backlog.add_options)
    if backlog.is_finished:
        work(lambda held: None, db=database.address)
    statements = [
        COPY_TEMPLATE.format(
            table=table, key=key, columns=columns, template=TEMPLATE_JOB, copies=size - 1
        )
        for table, (key, columns) in COPIED_COLUMNS.items()
        if backlog.is_finished or table == "leases_queue"
    ]
    database.bulk_load(*statements)


def _compare(
    quantity: str,
    runs: Mapping[str, Sequence[Run]],
    value_of: Callable[[Run], float],
    unit: str,
) -> None:
    """Print a quantity for the small and the large case, in that order, and their ratio."""
    values = {label: [value_of(run) for run in rounds] for label, rounds in runs.items()}
    for label in values:
        print_result(f"{quantity} with {label}", values[label], unit)
    small, large = values.values()
    print_result(f"{quantity}, ratio", ratios(large, small))

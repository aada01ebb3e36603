"""Add the runs of a scheduled task. Any worker can do so, because its row admits each time once.

Workers of two releases of an application can have different *versions* of a task's schedule. They
share its last time. Each version also has the time at which a worker first had it, and has no run
before that.
"""

import json
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple, Protocol

from leasekit.backends.base import Row, Session, Transaction
from leasekit.records import generated_names
from leasekit.records.jobs.new_jobs import NewJob, insert_job
from leasekit.records.jobs.rows import transact
from leasekit.records.leases.grants import GET_LEASE
from leasekit.records.tasks import sql

MAX_VERSIONS: Final = 8  # that a row remembers


class Timetable(Protocol):
    """The times of a schedule, as Unix times in milliseconds."""

    version: str  # differs if the times do

    def find_times(self, now: int) -> tuple[int, int]:
        """Return the latest time that is not after `now`, and the one that follows it."""


class Schedule(NamedTuple):
    """When to add which job."""

    timetable: Timetable
    queue: str
    new_run: Callable[[str], NewJob]  # takes the job's name


class _ScheduleRow(NamedTuple):
    task: str
    last_time: int = 0
    job: str | None = None  # the latest run
    versions: str = "{}"

    def advance(self, timetable: Timetable, now: int) -> _ScheduleRow:
        """Return the row with a new version or a later time, if there is one."""
        versions = json.loads(self.versions)
        if timetable.version not in versions:
            latest_versions = [*versions.items(), (timetable.version, now)][-MAX_VERSIONS:]
            return self._replace(versions=json.dumps(dict(latest_versions)))
        latest, _ = timetable.find_times(now)
        is_due = latest > max(self.last_time, versions[timetable.version])
        return self._replace(last_time=latest) if is_due else self


def add_due_runs(session: Session, schedules: Mapping[str, Schedule]) -> int:
    """Add a run of each task that is due. Return the milliseconds until the next time of any."""
    now, (rows,) = session.read((sql.LIST_SCHEDULES, {}))  # which takes no write lock
    stored = {row[0]: _ScheduleRow(*row) for row in rows}
    for task, schedule in schedules.items():
        row = stored.get(task, _ScheduleRow(task))
        if row.advance(schedule.timetable, now) != row and (run := _add(session, task, schedule)):
            session.announce(run.options.queue)
    return min(each.timetable.find_times(now)[1] for each in schedules.values()) - now


def _add(session: Session, task: str, schedule: Schedule) -> NewJob | None:
    """Advance the task's row, and add the run of its new time unless that is skipped."""

    def apply(transaction: Transaction) -> NewJob | None:
        rows, previous_runs = transaction.results
        old = _ScheduleRow(*rows[0]) if rows else _ScheduleRow(task)
        new, run = old.advance(schedule.timetable, transaction.now), None
        if new == old:
            return None
        is_skipped = any(_was_unfinished(each, new.last_time) for each in previous_runs)
        if new.last_time > old.last_time and not is_skipped:
            run = _new_run(transaction, schedule, generated_names.name_at(task, new.last_time))
            new = new._replace(job=run.name)
        transaction.update_rows(sql.SWAP_SCHEDULE, [(*new, old.last_time, old.versions)])
        if run:
            insert_job(transaction, run)
        elif is_skipped:
            # If no worker served the task's earlier queue, its run would block all later ones.
            transaction.execute(sql.MOVE_RUN, {"name": old.job, "queue": schedule.queue})
        return run

    queries = sql.GET_SCHEDULE, sql.GET_PREVIOUS_RUN
    return transact(session, [(each, {"task": task}) for each in queries], apply)


def _was_unfinished(run: Row, time: int) -> bool:
    """A worker with one slot looks at the schedule only after the run has ended, at `due`."""
    state, due = run
    return bool(state == "open" or (state != "cancelled" and due > time))


def _new_run(transaction: Transaction, schedule: Schedule, name: str) -> NewJob:
    """Treat the name as a given one if a program has used it, so that its records stay."""
    run = schedule.new_run(name)
    if transaction.select((GET_LEASE, {"name": name}), 0):
        return run._replace(options=run.options._replace(origin=None))
    return run

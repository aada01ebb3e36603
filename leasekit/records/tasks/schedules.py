"""Add the runs of a schedule. Any worker can do so, because its row admits each time once.

A schedule belongs to a queue and a task. Workers of two releases of an application can have
different *versions* of it, which share its last time. Each version also has a start, and no run
before that. A worker that serves the task without a version moves that start, or deletes the
version, so that no later worker makes up for those times. One that is running with the version
restores it, because it knows since when it has had that.

The row also describes the version of the latest worker to look at it, for reports. No run depends
on that. A schedule is *retired*, and has no next time, once a worker serves the task without one.

A row with the empty queue is from before format 6. Each queue of its task starts from that row.
"""

import hashlib
import json
import os
from collections.abc import Callable, Iterable, Mapping
from enum import Enum, auto
from typing import Final, NamedTuple, Protocol

from leasekit.backends.base import Session, Transaction, worker_id
from leasekit.records import generated_names
from leasekit.records.events.logger import log_event
from leasekit.records.events.model import NO_EPOCH, WHOLE_DATABASE, NewEvent
from leasekit.records.events.recorder import recorder_for
from leasekit.records.jobs.new_jobs import NewJob, insert_job
from leasekit.records.jobs.rows import transact
from leasekit.records.leases.grants import GET_LEASE
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.records.tasks import sql

MAX_VERSIONS: Final = 8  # that a row remembers
MAX_STEP_BACK_MS: Final = 3 * 3_600_000  # as in cron, a longer one has corrected a wrong clock
# After the first queue has started from a migrated row. A task that moves to a new queue later
# must not make up for the times at which it has run in the old one.
MIGRATION_MS: Final = 7 * 86_400_000
SKIPPED_DETAIL: Final = "its schedule skips each time that comes before this run has ended"


class Timetable(Protocol):
    """The times of a schedule, as Unix times in milliseconds."""

    version: str  # differs if the times do
    expression: str  # for people
    timezone: str | None

    def find_times(self, now: int) -> tuple[int, int]:
        """Return the latest time that is not after `now`, and the one that follows it."""


class OtherVersions(Enum):
    """What a worker does to the versions that it lacks."""

    KEEP = auto()  # it does not serve their queue
    RESTART = auto()  # it may exit at once
    DELETE = auto()  # it goes on serving

    def apply(self, starts: dict[str, int], now: int) -> dict[str, int]:
        """Return the new start of each version that remains."""
        if self is OtherVersions.KEEP:
            return starts
        return dict.fromkeys(starts, now) if self is OtherVersions.RESTART else {}


class Schedule(NamedTuple):
    """What one worker has to say about the row of a queue and a task."""

    queue: str
    task: str
    timetable: Timetable | None  # None if the worker adds no run there
    new_run: Callable[[str], NewJob]  # takes the job's name
    others: OtherVersions
    looked_at: int | None  # the worker's previous look at the row, with this timetable


class _ScheduleRow(NamedTuple):
    queue: str
    task: str
    last_time: int = 0  # that has got a run
    skipped_time: int = 0
    named_until: int = 0  # the last time before a restart; the names up to it may have been used
    job: str | None = None  # the latest run, unless its worker has died
    versions: str = "{}"
    created_at: int = 0
    expression: str = ""
    timezone: str | None = None
    next_time: int = 0  # 0 if the schedule is retired
    skipped_by: str | None = None  # the run that was unfinished at `skipped_time`
    skipped_since: int = 0  # the first time that was skipped for that run

    def revise(self, schedule: Schedule, now: int) -> tuple[_ScheduleRow, int | None]:
        """Return the row with the versions as this worker sees them, and any time that is due."""
        row, versions = self, json.loads(self.versions)
        if max(row.last_time, row.skipped_time, *versions.values()) > now + MAX_STEP_BACK_MS:
            named_until = max(row.named_until, row.last_time)
            row = row._replace(last_time=0, skipped_time=0, named_until=named_until, job=None)
            row, versions = row._replace(skipped_by=None, skipped_since=0), {}
        if (timetable := schedule.timetable) is None:
            retired = row._replace(next_time=0)
            return retired._with_versions(schedule.others.apply(versions, now)), None
        own = timetable.version
        start = min(versions.pop(own, now), schedule.looked_at or now)
        latest, following = timetable.find_times(now)
        row = row._replace(
            expression=timetable.expression, timezone=timetable.timezone, next_time=following
        )
        is_due = latest > max(row.last_time, row.skipped_time, start)
        versions = {**schedule.others.apply(versions, now), own: start}
        return row._with_versions(versions), latest if is_due else None

    def skip(self, time: int) -> _ScheduleRow:
        """Return the row after its latest run has kept a time from getting one."""
        since = self.skipped_since if self.skipped_by == self.job else time
        return self._replace(skipped_time=time, skipped_by=self.job, skipped_since=since)

    def _with_versions(self, versions: dict[str, int]) -> _ScheduleRow:
        if versions == json.loads(self.versions):  # in any order
            return self
        return self._replace(versions=json.dumps(dict([*versions.items()][-MAX_VERSIONS:])))

    def name_run(self, time: int) -> str:
        """Return a name that no other run has had, in any queue."""
        digest = (
            "" if self.queue == DEFAULT_QUEUE else hashlib.sha256(self.queue.encode()).hexdigest()
        )
        is_used = time <= self.named_until
        return generated_names.name_at(self.task, time, os.urandom(6).hex() if is_used else digest)


def _find_row(rows: Mapping[str, _ScheduleRow], schedule: Schedule, now: int) -> _ScheduleRow:
    """Return the row of a schedule, given those of its task by their queues."""
    if row := rows.get(schedule.queue):
        return row
    first_use = min((row.created_at for row in rows.values() if row.queue), default=now)
    if "" in rows and now < first_use + MIGRATION_MS:
        return rows[""]._replace(queue=schedule.queue, created_at=now)
    return _ScheduleRow(schedule.queue, schedule.task, created_at=now)


def add_due_runs(session: Session, schedules: Iterable[Schedule]) -> int:
    """Add a run of each schedule that is due. Return the database's time before that."""
    now, (rows,) = session.read((sql.LIST_SCHEDULES, {}))  # which takes no write lock
    stored: dict[str, dict[str, _ScheduleRow]] = {}
    for row in map(_ScheduleRow._make, rows):
        stored.setdefault(row.task, {})[row.queue] = row
    for schedule in schedules:
        if schedule.timetable or schedule.task in stored:
            row = _find_row(stored.get(schedule.task, {}), schedule, now)
            if row.revise(schedule, now) != (row, None) and _add(session, schedule):
                session.announce(schedule.queue)
    return now


def _add(session: Session, schedule: Schedule) -> bool:
    """Update the schedule's row, and add the run that is due. Return whether there is one."""

    def apply(transaction: Transaction) -> tuple[bool, list[NewEvent]]:
        rows = {row.queue: row for row in map(_ScheduleRow._make, transaction.results[0])}
        old, run = _find_row(rows, schedule, transaction.now), None
        new, time = old.revise(schedule, transaction.now)
        if time and _was_unfinished(transaction, new, time):
            new = new.skip(time)
        elif time:
            run = _new_run(transaction, schedule, new.name_run(time))
            new = new._replace(last_time=time, job=run.name)
        if new != old:
            _swap(transaction, old, new)
        if run:
            insert_job(transaction, run)
        events = []
        if new.skipped_by and new.skipped_by != old.skipped_by:  # so once for each run
            name = new.skipped_by
            events.append(NewEvent(name, NO_EPOCH, worker_id(), "time_skipped", SKIPPED_DETAIL))
        recorder.add(transaction, events)
        return run is not None, events

    recorder = recorder_for(session)
    query = sql.LIST_SCHEDULES_OF_TASK, {"task": schedule.task}
    has_run, events = transact(session, [query], apply)
    for event in events:
        log_event(event)
    return has_run


def retire(queue: str, task: str, session: Session) -> bool:
    """Retire a schedule that no worker has any longer. Return False if there is none.

    Only reports notice that. If a worker does have it, its runs continue as they would have.
    """

    def apply(transaction: Transaction) -> bool:
        for row in map(_ScheduleRow._make, transaction.results[0]):
            if row.queue == queue and row.next_time:
                _swap(transaction, row, row._replace(next_time=0))
                recorder.add(transaction, [event])
                return True
        return False

    recorder, detail = recorder_for(session), f"the schedule of task {task!r} in queue {queue!r}"
    event = NewEvent(WHOLE_DATABASE, NO_EPOCH, worker_id(), "forgotten", detail)
    if was_listed := transact(session, [(sql.LIST_SCHEDULES_OF_TASK, {"task": task})], apply):
        log_event(event)
    return was_listed


def _swap(transaction: Transaction, old: _ScheduleRow, new: _ScheduleRow) -> None:
    expected = old.last_time, old.skipped_time, old.job or "", old.versions
    transaction.update_rows(sql.SWAP_SCHEDULE, [(*new, *expected)])


def _was_unfinished(transaction: Transaction, row: _ScheduleRow, time: int) -> bool:
    """A worker with one slot looks at the schedule only after the run has ended, at `due`."""
    runs = transaction.select((sql.GET_RUN, {"name": row.job or "", "queue": row.queue}), 0)
    return any(state == "open" or (state != "cancelled" and due > time) for state, due in runs)


def _new_run(transaction: Transaction, schedule: Schedule, name: str) -> NewJob:
    """Treat the name as a given one if a program has used it, so that its records stay."""
    run = schedule.new_run(name)
    if transaction.select((GET_LEASE, {"name": name}), 0):
        return run._replace(options=run.options._replace(origin=None))
    return run

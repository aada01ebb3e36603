"""List the workers and the schedules."""

from datetime import datetime
from typing import NamedTuple
lazy import json

from leasekit.backends.base import Backend, Row, Snapshot
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.postgres.row_security import check_policies, list_secured
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate_existing
from leasekit.records import migrations, workers
from leasekit.records.schema import SCHEDULE_TABLE, WORKER_TABLE
from leasekit.records.tasks.sql import STATUS_OF_SCHEDULES
from leasekit.util.times import from_unix_ms, to_datetime
from leases import LeasesError


class WorkerStatus(NamedTuple):
    """One entry of `list_workers`. A named tuple.

    Attributes:
        id: The worker's `HOST:PID`, as in `Job.owner`. The workers of one process have the same.
        state: `"live"`, `"draining"` if it is stopping and claims no more jobs, or `"lost"` if it
            has given no sign of life for 30 seconds. It may then be dead, paused or cut off.
        version: That of its `leases` package.
        queues: The names of the queues that it serves.
        tasks: The names of the tasks that it knows, or `None` if it runs plain jobs.
        slots: How many jobs it can run at once.
        started_at: When it started, as a `datetime` in UTC.
        seen_at: When it last gave a sign of life, which it does about every ten seconds.
    """

    id: str
    state: str
    version: str
    queues: tuple[str, ...]
    tasks: tuple[str, ...] | None
    slots: int
    started_at: datetime
    seen_at: datetime


class ScheduleStatus(NamedTuple):
    """One entry of `list_schedules`. A named tuple.

    Attributes:
        task: Name of the task.
        queue: Name of the queue to which its runs are added.
        expression: The five fields of its `cron`, or its interval, as in `"every 1h30m"`.
        timezone: Name of the zone of its `cron`, or `None` for an interval.
        next_at: Its next time, as a `datetime` in UTC. That passes if no worker adds the run.
        late_seconds: How long ago the first time was that it still lacks a run for: `next_at`, or
            one that is skipped because `last_run` has not ended. Otherwise 0.
        last_run: Name of the job of its latest run. `None` if there has been none, or if that
            run's worker has died.
        skipped_at: The latest time that got no run because an earlier run had not ended, or `None`.
        skipped_by: Name of that earlier run, or `None`.
    """

    task: str
    queue: str
    expression: str
    timezone: str | None
    next_at: datetime
    late_seconds: float
    last_run: str | None
    skipped_at: datetime | None
    skipped_by: str | None


def list_workers(*, db: DatabaseArgument = None) -> list[WorkerStatus]:
    """Return the workers of all queues, in the order in which they started.

    A worker is listed from a second or two after its start until it exits. If it dies, or ends
    with an error, it stays listed for a day. The call changes nothing.

    Args:
        db: Database path, URL or handle. Defaults to the `LEASES_DB` environment variable.

    Returns:
        A `WorkerStatus` for each.

    Raises:
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    backend = locate_existing(db)
    with backend.keep_connected():
        return read_workers(backend) if _has_queue(backend) else []


def list_schedules(*, db: DatabaseArgument = None) -> list[ScheduleStatus]:
    """Return the schedules of all tasks, ordered by task and queue.

    A schedule is listed once a worker has started with it. It is retired when a worker of its queue
    has the task without a schedule, or by `leases forget --schedule`. The call changes nothing.

    Args:
        db: Database path, URL or handle. Defaults to the `LEASES_DB` environment variable.

    Returns:
        A `ScheduleStatus` for each.

    Raises:
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    backend = locate_existing(db)
    with backend.keep_connected():
        return read_schedules(backend) if _has_queue(backend) else []


def read_workers(backend: Backend) -> list[WorkerStatus]:
    """Implement `list_workers` for a database that has a queue."""
    tables = retry_briefly(lambda: backend.read((migrations.LIST_TABLES, {}))).results[0]
    if (WORKER_TABLE,) not in tables:
        raise LeasesError(f"the table {WORKER_TABLE} is missing; run `leases migrate`")
    now, (rows,) = _read(backend, workers.LIST, WORKER_TABLE)
    return [_parse_worker(row, now) for row in rows]


def read_schedules(backend: Backend) -> list[ScheduleStatus]:
    """Implement `list_schedules` for a database that has a queue."""
    now, (rows,) = _read(backend, STATUS_OF_SCHEDULES, SCHEDULE_TABLE)
    return [_parse_schedule(row, now) for row in rows]


def _has_queue(backend: Backend) -> bool:
    return retry_briefly(lambda: migrations.has_queue(backend))


def _read(backend: Backend, template: str, table: str) -> Snapshot:
    """Raise ServerError instead of returning no rows if row-level security hides them all."""
    policies = [list_secured("SELECT", [table])] if backend.is_server else []
    snapshot = retry_briefly(lambda: backend.read((template, {}), *policies))
    if policies:
        check_policies(snapshot.results.pop(), backend.read)
    return snapshot


def _parse_worker(row: Row, now: int) -> WorkerStatus:
    owner, version, queues, tasks, slots, is_draining, started_at, seen_at = row
    is_lost = abs(now - seen_at) > workers.LOST_AFTER_MS
    return WorkerStatus(
        id=owner,
        state="lost" if is_lost else "draining" if is_draining else "live",
        version=version,
        queues=tuple(json.loads(queues)),
        tasks=None if tasks is None else tuple(json.loads(tasks)),
        slots=slots,
        started_at=from_unix_ms(started_at),
        seen_at=from_unix_ms(seen_at),
    )


def _parse_schedule(row: Row, now: int) -> ScheduleStatus:
    task, queue, expression, timezone, next_time, job, skipped_time, skipped_by, since = row
    return ScheduleStatus(
        task=task,
        queue=queue,
        expression=expression,
        timezone=timezone,
        next_at=from_unix_ms(next_time),
        late_seconds=max(0, now - (since or next_time)) / 1000,
        last_run=job,
        skipped_at=to_datetime(skipped_time),
        skipped_by=skipped_by,
    )

"""Describe a job as a `TaskResult` of `django.tasks`."""

import re
from collections.abc import Callable, Sequence
from dataclasses import fields
from datetime import datetime
from functools import cache
from typing import Any, Final

from django.conf import settings
from django.tasks.base import Task, TaskError, TaskResult, TaskResultStatus
from django.utils import timezone

from leasekit.backends.base import Query, Snapshot
from leasekit.queue.job_status import WAITING_STATES, StatusRow
from leasekit.queue.tasks.arguments import digest
from leasekit.records.events.model import STARTING_KINDS
from leasekit.records.events.reader import Event, parse_event
from leasekit.records.events.sql import LIST_ATTEMPTS
from leasekit.records.generated_names import MARK, has_own_time, time_in
from leasekit.records.jobs import values
from leasekit.records.jobs.report_sql import GET_JOB
from leasekit.util.times import to_datetime

STATUSES: Final = {  # a job in any other state has failed
    **dict.fromkeys(WAITING_STATES, TaskResultStatus.READY),
    "running": TaskResultStatus.RUNNING,
    "done": TaskResultStatus.SUCCESSFUL,
}
NO_EXCEPTION: Final = "leasekit.JobFailed"  # the error of a job that was cancelled, for example

type DjangoResult = TaskResult[..., Any]


@cache
def to_id_prefix(task_name: str) -> str:
    """Return the start of the IDs of a task's results."""
    return f"{digest(task_name)[:12]}-"


def to_id(job_name: str) -> str:
    """Shorten the task in a job's name, because Django promises fewer than 64 characters."""
    task_name, _, rest = job_name.rpartition(MARK)
    return to_id_prefix(task_name) + rest


def change_task(task: Task[..., Any], **changes: object) -> Task[..., Any]:
    """Like `Task.using`, which would refuse a job's queue once `QUEUES` no longer has it."""
    changed = object.__new__(type(task))
    for field in fields(task):
        object.__setattr__(changed, field.name, changes.get(field.name, getattr(task, field.name)))
    return changed


def read_result(
    read: Callable[[Query], Snapshot], task: Task[..., Any], name: str
) -> DjangoResult | None:
    """Return the result of a job, or None if it does not exist."""
    (rows,) = read((GET_JOB, {"name": name})).results
    if not rows:
        return None
    ((payload, value, *columns),) = rows
    job, arguments = StatusRow._make(columns), values.decode("the payload", payload)
    status = STATUSES.get(job.state, TaskResultStatus.FAILED)
    is_eventless = job.epoch == 0 or (job.epoch == 1 and job.state in ("running", "done"))
    (rows,) = ([],) if is_eventless else read((LIST_ATTEMPTS, {"name": name})).results
    events = [event for event in map(parse_event, rows) if event.epoch <= job.epoch]
    starts = [event for event in events if event.event in STARTING_KINDS]
    latest_start = to_datetime(job.started_at)
    result = TaskResult(
        task=change_task(task, queue_name=job.queue, priority=job.priority),
        id=to_id(name),
        status=status,
        enqueued_at=find_enqueue_time(name, to_datetime(job.added_at)),
        started_at=_to_project_time(starts[0].time if len(starts) > 1 else latest_start),
        last_attempted_at=_to_project_time(latest_start),
        finished_at=_to_project_time(to_datetime(job.finished_at)),
        args=arguments.get("args", []),  # a scheduled run has none
        kwargs=arguments.get("kwargs", {}),
        backend=task.backend,
        errors=_list_errors(job, [event for event in events if event not in starts]),
        worker_ids=[event.worker for event in starts] or [job.holder or ""] * job.attempts,
    )
    object.__setattr__(result, "_return_value", values.decode("the result", value))
    return result


def find_enqueue_time(name: str, default: datetime | None) -> datetime | None:
    """Prefer the time in a job's name, which `enqueue` knows without reading the job."""
    if not has_own_time(name):
        return _to_project_time(default)
    milliseconds = time_in(name)[:-3]  # as the job's other times have
    return _to_project_time(datetime.fromisoformat(f"{milliseconds}Z"))


def _to_project_time(time: datetime | None) -> datetime | None:
    return time if time is None or settings.USE_TZ else timezone.make_naive(time)


def _list_errors(job: StatusRow, failures: Sequence[Event]) -> list[TaskError]:
    """Return an error for each failure in the history. A job that has failed gets at least one."""
    errors = []
    for event in failures:
        named = re.match(r"[\w.]+(?=[:;] |$)", event.detail)  # as `describe_exception` begins
        stored = job.error_type if event.epoch == job.epoch else None
        errors.append(_to_error(stored or (named and named[0]), event.traceback or event.detail))
    if job.state not in STATUSES and not any(event.epoch == job.epoch for event in failures):
        errors.append(_to_error(job.error_type, job.reason or f"the job was {job.state}"))
    return errors


def _to_error(error_type: str | None, text: str) -> TaskError:
    path = error_type or NO_EXCEPTION
    path = path if "." in path else f"builtins.{path}"
    return TaskError(exception_class_path=path, traceback=f"{text}\n")

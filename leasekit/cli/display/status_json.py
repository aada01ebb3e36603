"""`leases status --json`. docs/reference/job-states.md describes the format."""

import json
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Final

from leasekit.backends.spool import PAGE_ROWS
from leasekit.queue.health import HealthCheck, Problem
from leasekit.queue.job_status import Job
from leasekit.queue.status import Report
from leasekit.util.times import format_utc
lazy from leasekit.queue.details import Details

# These are in the JSON only if they are true.
STEP_FLAGS: Final = "conflict", "owed", "reply", "discardable", "skipped"
_encode: Final = json.JSONEncoder(default=format_utc).encode


def print_json(report: Report, health: HealthCheck, problems: Sequence[Problem]) -> None:
    """Print one object, a page of jobs at a time."""
    others: dict[str, object] = {}
    if ended := report.ended():
        others["ended"] = list(map(_job_to_json, ended))
    if not report.filters.names:
        others["groups"] = [
            {"queue": queue, "task": task, "counts": counts}
            for (queue, task), counts in report.groups().items()
        ]
        others["workers"] = health.workers and [each._asdict() for each in health.workers]
        others["schedules"] = health.schedules and [each._asdict() for each in health.schedules]
    others["problems"] = [each._asdict() for each in problems]

    print(f'{{"counts": {_encode(report.counts())}, "jobs": [', end="")
    jobs = map(_job_to_json, report.jobs())
    separator = ""
    while page := list(islice(jobs, PAGE_ROWS)):
        print(separator, _encode(page)[1:-1], sep="", end="")
        separator = ", "
    print(f"], {_encode(others)[1:]}")


def _job_to_json(job: Job) -> Mapping[str, object]:
    fields = {
        **job._asdict(),
        "queue": job.queue,
        "priority": job.priority,
        "number": job.number,
        "task": job.task,
        "lock": job.lock,
        "parent": job.parent,
        "progress": job.progress and job.progress._asdict(),
        "added_at": job.added_at,
        "started_at": job.started_at,
        "finished_at": job.finished_at,
        "error_type": job.error_type,
    }
    if job.effects:
        fields["effects"] = [effect._asdict() for effect in job.effects]
    if job.details is not None:
        fields["arguments"] = job.arguments
        fields["lock_holder"] = job.lock_holder and _job_to_json(job.lock_holder)
        fields["details"] = _details_to_json(job.details)
    return fields


def _details_to_json(details: Details) -> dict[str, object]:
    fields = details._asdict()
    fields["steps"] = [
        {**step._asdict(), **{name: True for name in STEP_FLAGS if getattr(step, name)}}
        for step in details.steps
    ]
    fields["history"] = [event._asdict() for event in details.history]
    for key in "first_error", "last_error", "outcome":
        if event := fields[key]:
            fields[key] = {**event._asdict(), "traceback": event.traceback}
    return fields

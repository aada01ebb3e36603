"""`leases status --prometheus`: the queue's state in Prometheus's text format.

An alert cannot compare a missing sample with 0, so each known queue and task has all its samples.
"""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from leasekit.queue.activity import ScheduleStatus, WorkerStatus
from leasekit.queue.job_status import JOB_STATES
from leasekit.queue.status import Report
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.util.text import escape_unprintable

HOLD_STATES: Final = "held", "unknown"

Samples = Mapping[tuple[str, ...], float]  # by the values of their labels


def format_metrics(
    report: Report, workers: Sequence[WorkerStatus] | None, schedules: Sequence[ScheduleStatus]
) -> Iterator[str]:
    """Yield the lines. `workers` is None if they are not known."""
    jobs, task_jobs = Counter[tuple[str, ...]](), Counter[tuple[str, ...]]()
    holds = Counter[tuple[str, ...]](dict.fromkeys(zip(HOLD_STATES), 0))
    ages: dict[tuple[str, ...], float] = {(_to_label(report.filters.queue or DEFAULT_QUEUE),): 0.0}
    for (queue, task, state), count in report.totals.items():
        if queue is None:
            if state in HOLD_STATES:
                holds[state,] += count
            continue
        label = _to_label(queue)  # which two queues can share
        jobs[label, state] += count
        ages[label,] = max(ages.get((label,), 0.0), report.due_seconds[queue])
        if task is not None:
            task_jobs[label, _to_label(task), state] += count

    description = "Number of jobs, by queue and state."
    samples = {(*key, state): jobs[*key, state] for key in sorted(ages) for state in JOB_STATES}
    yield from _format_gauge("jobs", description, ("queue", "state"), samples)
    description = "Longest time for which a job has been due and is not running."
    by_queue = dict(sorted(ages.items()))
    yield from _format_gauge("oldest_due_job_age_seconds", description, ("queue",), by_queue)
    description = "Number of names outside the queue, by state."
    yield from _format_gauge("holds", description, ("state",), holds)

    description = "Number of jobs of tasks, by queue, task and state."
    tasks = sorted({key[:2] for key in task_jobs})
    samples = {(*key, state): task_jobs[*key, state] for key in tasks for state in JOB_STATES}
    yield from _format_gauge("task_jobs", description, ("queue", "task", "state"), samples)
    description = "Time since the first time for which a schedule still lacks a run."
    lateness: Samples = {
        (_to_label(each.queue), _to_label(each.task)): each.late_seconds for each in schedules
    }
    yield from _format_gauge("schedule_lateness_seconds", description, ("queue", "task"), lateness)
    if workers is not None:
        live = Counter[tuple[str, ...]](dict.fromkeys([*ages, *(key[:1] for key in lateness)], 0))
        for worker in workers:
            for queue in worker.queues:
                if report.filters.queue in (None, queue):
                    live[_to_label(queue),] += worker.state == "live"
        description = "Number of live workers that serve a queue."
        yield from _format_gauge("workers", description, ("queue",), dict(sorted(live.items())))


def _format_gauge(
    name: str, description: str, labels: Sequence[str], samples: Samples
) -> Iterator[str]:
    yield f"# HELP leases_{name} {description}"
    yield f"# TYPE leases_{name} gauge"
    for values, value in samples.items():
        pairs = ",".join(f'{label}="{text}"' for label, text in zip(labels, values, strict=True))
        yield f"leases_{name}{{{pairs}}} {'+Inf' if value == math.inf else value}"


def _to_label(name: str) -> str:
    """Escape a name for a terminal, and then as the format requires."""
    return escape_unprintable(name).replace("\\", "\\\\").replace('"', '\\"')

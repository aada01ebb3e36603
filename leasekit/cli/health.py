"""`leases status --check` and `--prometheus`: the queue's state for monitoring systems."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from leasekit.events.model import format_seconds
from leasekit.jobs.names import quoted
from leasekit.queue.status import STATES, Job, Report
from leasekit.text import escape_unprintable

HOLD_STATES: Final = "held", "unknown"
JOB_STATES: Final = (*(state for state in STATES if state != "held"), "unknown")
MAX_NAMES: Final = 3  # in the description of one problem


def list_problems(jobs: Sequence[Job], max_age_seconds: float | None) -> Iterator[str]:
    """Yield a line for each kind of problem that needs an operator."""
    for state in "given up", "unknown":
        if names := [job.name for job in jobs if job.state == state]:
            yield f"{len(names):,} {state}: {_abbreviate(names)}"
    if max_age_seconds is None:
        return
    overdue = [job for job in jobs if job.due_seconds > max_age_seconds]
    if overdue:
        overdue.sort(key=lambda job: job.due_seconds, reverse=True)
        age, names = format_seconds(max_age_seconds), [job.name for job in overdue]
        yield f"{len(names):,} due for longer than {age}: {_abbreviate(names)}"


def format_metrics(report: Report, known_queue: str) -> str:
    """Return the counts in Prometheus's text format.

    Each queue has a sample for every state, and `known_queue` is included even if it has no jobs,
    because an alert cannot compare a missing sample with 0.
    """
    jobs: Counter[tuple[str, str]] = Counter()
    holds: Counter[str] = Counter()
    ages = {_to_label(known_queue): 0.0}
    for queue, count in report.unlisted_done.items():
        jobs[_to_label(queue), "done"] += count
        ages.setdefault(_to_label(queue), 0.0)
    for job in report.jobs:
        if job.queue is None:
            holds[job.state] += 1
            continue
        label = _to_label(job.queue)
        jobs[label, job.state] += 1
        ages[label] = max(ages.get(label, 0.0), job.due_seconds)

    lines = _describe_gauge("leases_jobs", "Number of jobs, by queue and state.")
    for label in sorted(ages):
        for state in JOB_STATES:
            lines.append(f'leases_jobs{{queue="{label}",state="{state}"}} {jobs[label, state]}')
    name = "leases_oldest_due_job_age_seconds"
    lines += _describe_gauge(name, "Longest time for which a job has been due and is not running.")
    for label, age in sorted(ages.items()):
        lines.append(f'{name}{{queue="{label}"}} {"+Inf" if age == math.inf else age}')
    lines += _describe_gauge("leases_holds", "Number of names outside the queue, by state.")
    lines += (f'leases_holds{{state="{state}"}} {holds[state]}' for state in HOLD_STATES)
    return "\n".join(lines) + "\n"


def _describe_gauge(name: str, description: str) -> list[str]:
    return [f"# HELP {name} {description}", f"# TYPE {name} gauge"]


def _to_label(queue: str) -> str:
    """Escape a queue's name for a terminal, and then as the format requires."""
    return escape_unprintable(queue).replace("\\", "\\\\").replace('"', '\\"')


def _abbreviate(names: Sequence[str]) -> str:
    listed = ", ".join(map(quoted, names[:MAX_NAMES]))
    return f"{listed}, ..." if len(names) > MAX_NAMES else listed

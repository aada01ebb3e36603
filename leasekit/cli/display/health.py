"""`leases status --check` and `--prometheus`: the queue's state for monitoring systems."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from heapq import nlargest
from itertools import islice
from typing import Final

from leasekit.queue.status import STATES, Job, Report
from leasekit.records.events.model import BLOCKED_DETAIL, format_seconds
from leasekit.records.jobs.names import quoted
from leasekit.util.text import escape_unprintable

HOLD_STATES: Final = "held", "unknown"
JOB_STATES: Final = (*(state for state in STATES if state != "held"), "unknown")
MAX_NAMES: Final = 3  # in the description of one problem


def list_problems(report: Report, max_age_seconds: float | None) -> Iterator[str]:
    """Yield a line for each kind of problem in the report that needs an operator."""
    for state in "given up", "unknown":
        yield from describe_problem(state, (job.name for job in report.jobs(state)))
    for problem in describe_problem(BLOCKED_DETAIL, report.blocked_names()):
        yield f"{problem}; `leases status NAME` shows by whom"
    if max_age_seconds is None or max(report.due_seconds.values(), default=0) <= max_age_seconds:
        return

    def list_overdue() -> Iterator[Job]:
        jobs = report.jobs("waiting", "free again")
        return (job for job in jobs if job.due_seconds > max_age_seconds)

    oldest = [job.name for job in nlargest(MAX_NAMES, list_overdue(), lambda job: job.due_seconds)]
    count = sum(1 for _ in list_overdue())
    yield _format_problem(f"due for longer than {format_seconds(max_age_seconds)}", oldest, count)


def describe_problem(problem: str, names: Iterator[str]) -> Iterator[str]:
    """Yield a line with the number of names and the first few, unless there are none."""
    if first := list(islice(names, MAX_NAMES)):
        yield _format_problem(problem, first, len(first) + sum(1 for _ in names))


def format_metrics(report: Report, known_queue: str) -> str:
    """Return the counts in Prometheus's text format.

    Each queue has a sample for every state, and `known_queue` is included even if it has no jobs,
    because an alert cannot compare a missing sample with 0.
    """
    jobs: Counter[tuple[str, str]] = Counter()
    holds: Counter[str] = Counter()
    ages = {_to_label(known_queue): 0.0}
    for (queue, state), count in report.totals.items():
        if queue is None:
            holds[state] += count
            continue
        label = _to_label(queue)
        jobs[label, state] += count
        ages[label] = max(ages.get(label, 0.0), report.due_seconds[queue])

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


def _format_problem(problem: str, names: Sequence[str], count: int) -> str:
    listed = ", ".join(map(quoted, names))
    return f"{count:,} {problem}: {listed}" + (", ..." if count > len(names) else "")

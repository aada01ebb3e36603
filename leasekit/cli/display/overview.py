"""`leases status` without a name: the counts, the workers, the schedules, jobs and problems."""

import math
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain, islice
from typing import Final

from leasekit.cli.display.activity import format_row, format_schedules, format_workers, name_task
from leasekit.cli.display.causes import (
    DIFFERENT_ERRORS,
    FailureCause,
    find_causes,
    format_filters,
    format_suggestions,
    suggest_repair,
)
from leasekit.cli.display.columns import (
    elide_middle,
    pad,
    screen_size,
    truncate,
    width_of,
    wrap,
)
from leasekit.cli.display.job_table import fit_table, format_table
from leasekit.queue.health import HealthCheck, Problem
from leasekit.queue.job_status import OPEN_STATES, StatusRow
from leasekit.queue.status import Report
from leasekit.util.shell import format_command
from leasekit.util.text import escape_unprintable
from leasekit.util.times import from_unix_ms

ATTENTION_SECONDS: Final = 10.0  # in place of --max-age, unless the command is a check
MAX_ROWS: Final = 15  # in an abbreviated table
MAX_LABEL_WIDTH: Final = 36  # in the counts; a longer label shifts the rest of its row
MIN_FREE_LINES: Final = 12  # for the causes and the table, however many lines precede them
GROUPED_KINDS: Final = "given up", "unknown"  # the causes account for these problems and states
UNREADABLE: Final = "the {} cannot be read; `leases status --check` says why"
NO_WORKERS: Final = "no workers are listed"
STATE_ORDER: Final = (
    "running",
    "held",
    "free again",
    "unknown",
    "given up",
    "cancelled",
    "waiting",
    "done",
)


def format_overview(
    report: Report,
    health: HealthCheck,
    problems: Sequence[Problem],
    db: str | None,
    *,
    abbreviate: bool,
) -> Iterator[str]:
    """Yield the lines.

    With `abbreviate`, the causes and then the table get what is left of the screen.
    """
    lines = [
        *_format_counts(report, abbreviate=abbreviate),
        *_format_activity(report, health, abbreviate=abbreviate),
    ]
    attention = list(format_problems(problems, abbreviate=abbreviate))
    free_lines = math.inf
    if abbreviate:  # the heading and the prompt take three more
        free_lines = max(MIN_FREE_LINES, screen_size()[1] - _count_lines(lines + attention) - 3)
    causes = list(_format_causes(report, db, free_lines))
    yield from lines
    if abbreviate:
        yield from _fit_jobs(report, free_lines - _count_lines(causes))
    elif report.count_listed():
        yield ""
        yield from format_table(partial(_list_rows, report, STATE_ORDER), report)
    if attention or causes:  # last, so that a long table cannot push it off the screen
        yield from ("", "needs attention", *attention, *(causes if attention else causes[1:]))


def _format_counts(report: Report, *, abbreviate: bool) -> Iterator[str]:
    """Yield a row for each task, for the plain jobs of each queue, and for the holds."""
    rows = []
    for (queue, task), counts in report.groups().items():
        listed = ", ".join(f"{count:,} {state}" for state, count in counts.items())
        rows.append((name_group(queue, task), listed))
    width = min(max((width_of(label) for label, _ in rows), default=0), MAX_LABEL_WIDTH)
    for label, listed in rows:
        yield from format_row(pad(label, width), listed, abbreviate=abbreviate)


def name_group(queue: str | None, task: str | None) -> str:
    """Return the label of a key of `Report.groups`."""
    if queue is None:
        return "holds"
    return f"task {name_task(task, queue)}" if task else escape_unprintable(f"queue {queue}")


def _format_activity(report: Report, health: HealthCheck, *, abbreviate: bool) -> Iterator[str]:
    now = from_unix_ms(report.now)
    if health.workers:
        yield from ("", *format_workers(health.workers, now, abbreviate=abbreviate))
    elif health.workers is None:
        yield from ("", UNREADABLE.format("workers"))
    elif health.schedules or any(report.counts()[state] for state in OPEN_STATES):
        yield from ("", NO_WORKERS)
    if health.schedules:
        yield from ("", *format_schedules(health.schedules, now, abbreviate=abbreviate))
    elif health.schedules is None:
        yield UNREADABLE.format("schedules")


def format_problems(problems: Sequence[Problem], *, abbreviate: bool) -> Iterator[str]:
    """Yield the messages, except for the jobs that are grouped by their causes."""
    for problem in problems:
        if problem.kind not in GROUPED_KINDS:
            message = escape_unprintable(problem.message)
            yield from wrap(message, "  ") if abbreviate else [message]


def _list_rows(report: Report, states: Sequence[str]) -> Iterator[StatusRow]:
    return chain.from_iterable(map(report.rows, states))


def _fit_jobs(report: Report, free_lines: float) -> Iterator[str]:
    """Yield as much of the table as fits, with the number of the jobs that it omits."""
    free_lines -= 2  # the blank line, and that number
    states, count = list(STATE_ORDER), report.count_listed()
    if count > min(MAX_ROWS, free_lines // 2):
        for state in GROUPED_KINDS:
            states.remove(state)
            count -= report.counts().get(state, 0)
    shown = []
    for lines in fit_table(list(islice(_list_rows(report, states), MAX_ROWS)), report.now):
        if (free_lines := free_lines - _count_lines(lines)) < 0:
            break
        shown.append(lines)
    if shown_count := len(shown[1:]):
        yield from chain([""], *shown)
    if count > shown_count:
        omitted = f"{count - shown_count:,} more" if shown_count else f"{count:,} other jobs"
        yield f"and {omitted}; use --json to list all"


def _format_causes(report: Report, db: str | None, free_lines: float) -> Iterator[str]:
    """Yield the causes that fit in that many lines, and at least one."""
    causes, omitted_count = find_causes(report)
    abbreviate = free_lines < math.inf
    filters = format_filters(report.filters.queue, report.filters.prefix)
    full_listing = format_command("status", (), *filters, db=db) + " | more"
    for index, cause in enumerate(causes):
        lines = ["", *_describe_cause(cause, full_listing, abbreviate=abbreviate)]
        lines += format_suggestions(suggest_repair(cause, filters, db))
        free_lines -= _count_lines(lines)
        if index and free_lines < 1:
            omitted_count += sum(each.count for each in causes[index:])
            break
        yield from lines
    if omitted_count:
        advice = "--json" if free_lines == math.inf else "a pager"
        yield f"and {omitted_count:,} with other reasons; use {advice} to see them"


def _describe_cause(cause: FailureCause, full_listing: str, *, abbreviate: bool) -> Iterator[str]:
    """Yield the reason and, for an open step, the keys to look for at the receiver."""
    heading = escape_unprintable(cause.heading())
    columns = screen_size()[0]
    if abbreviate and width_of(heading) > columns:
        first_line = truncate(heading, columns).rpartition(" ")[0]
        yield first_line
        yield " " + elide_middle(heading[len(first_line) :], columns - 1)  # the cause comes last
    else:
        yield heading
    if has_different_errors := cause.has_different_errors():
        yield f"  {DIFFERENT_ERRORS}"
    if abbreviate and len(cause.intents) > 1:
        listed = "errors, and the keys" if has_different_errors else "keys"
        yield f"  `{full_listing}` lists the {listed} to look for at the receiver"
        return
    for name, intent in cause.intents.items():
        error = f": {intent.error}" if has_different_errors else ""
        yield escape_unprintable(f"  key {intent.key} of {name!r}{error}")


def _count_lines(lines: list[str]) -> int:
    """Return the number of lines that the terminal needs, after wrapping the long ones."""
    columns = screen_size()[0]
    return sum(max(1, math.ceil(width_of(line) / columns)) for line in lines)

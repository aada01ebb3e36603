"""`leases status` without a name: the counts, the table of jobs, and the causes of failures."""

import math
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, islice
from typing import Final

from leasekit.cli.display.causes import (
    Cause,
    find_causes,
    format_suggestions,
    suggest_repair,
)
from leasekit.cli.display.columns import (
    MIN_COLUMNS,
    elide_middle,
    format_duration,
    pad,
    screen_size,
    truncate,
    width_of,
)
from leasekit.cli.display.shell import format_command
from leasekit.queue.status import Job, Report
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.util.text import escape_unprintable

MAX_ROWS: Final = 15  # in an abbreviated table
MAX_NAME_WIDTH: Final = 30  # in an abbreviated table
MAX_QUEUE_WIDTH: Final = 12  # in an abbreviated table
FIXED_COLUMNS_WIDTH: Final = 35  # state, attempts, time left, and the gaps between all columns
TABLE_FRAME_LINES: Final = 3  # the blank line, the headings, and the number of omitted rows
HEADINGS: Final = "name", "queue", "state", "attempts", "time left", "worker or error"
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
    report: Report, filters: Sequence[str], db: str | None, *, abbreviate: bool
) -> Iterator[str]:
    """Yield the lines. With `abbreviate` they fit one screen, of which the causes get most."""
    counts = [f"{count:9,} {state}" for state, count in report.counts().items() if count]
    free_lines = screen_size()[1] - len(counts) - 1 if abbreviate else math.inf  # and the prompt
    causes = list(_format_causes(report, filters, db, free_lines))
    yield from counts
    max_rows = min(MAX_ROWS, free_lines - _count_lines(causes) - TABLE_FRAME_LINES)
    states, count = list(STATE_ORDER), report.count_listed()
    if abbreviate and count > max_rows:
        for state in "unknown", "given up":  # the causes account for them
            states.remove(state)
            count -= report.counts().get(state, 0)

    def list_shown() -> Iterator[Job]:
        jobs = chain.from_iterable(map(report.jobs, states))
        return islice(jobs, int(max_rows) if abbreviate else None)

    if count and max_rows > 0:
        yield ""
        yield from _format_table(list_shown, abbreviate=abbreviate)
        if abbreviate and count > max_rows:
            yield f"and {count - max_rows:,} more; use --json to list all"
    yield from causes


def _format_causes(
    report: Report, filters: Sequence[str], db: str | None, free_lines: float
) -> Iterator[str]:
    """Yield the causes that fit in that many lines, and at least one."""
    causes, omitted_count = find_causes(report)
    abbreviate = free_lines < math.inf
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


def _describe_cause(cause: Cause, full_listing: str, *, abbreviate: bool) -> Iterator[str]:
    """Yield the reason and, for an open step, the keys to look for at the receiver."""
    heading = escape_unprintable(f"{cause.count:,} {cause.key.state}: {cause.reason}")
    columns = screen_size()[0]
    if abbreviate and width_of(heading) > columns:
        first_line = truncate(heading, columns).rpartition(" ")[0]
        yield first_line
        yield " " + elide_middle(heading[len(first_line) :], columns - 1)  # the cause comes last
    else:
        yield heading
    if has_different_errors := cause.has_different_errors():
        yield "  their errors differ, so these jobs can need different answers"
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


def _format_table(list_shown: Callable[[], Iterator[Job]], *, abbreviate: bool) -> Iterator[str]:
    name_width, queue_width = len(HEADINGS[0]), len(HEADINGS[1])
    has_named_queues = False
    for job in list_shown():
        name_width = max(name_width, width_of(escape_unprintable(job.name)))
        queue_width = max(queue_width, width_of(escape_unprintable(job.queue or "")))
        has_named_queues |= job.queue not in (None, DEFAULT_QUEUE)
    name_width = min(name_width, MAX_NAME_WIDTH if abbreviate else MIN_COLUMNS)
    if abbreviate:
        queue_width = min(queue_width, MAX_QUEUE_WIDTH)
    table_width = screen_size()[0]
    for name, queue, state, attempts, time_left, detail in chain(
        [HEADINGS], map(_to_cells, list_shown())
    ):
        start = pad(elide_middle(name, name_width) if abbreviate else name, name_width)
        if has_named_queues:
            start += "  " + pad(elide_middle(queue, queue_width), queue_width)
        if abbreviate:
            detail = truncate(detail, table_width - width_of(start) - FIXED_COLUMNS_WIDTH)
        yield f"{start}  {state:10}  {attempts:>8}  {time_left:>9}  {detail}".rstrip()


def _to_cells(job: Job) -> tuple[str, ...]:
    detail = job.owner if job.state in ("running", "held") else job.reason
    return (
        escape_unprintable(job.name),
        escape_unprintable(job.queue or ""),
        job.state,
        "" if job.state in ("held", "unknown") and job.queue is None else str(job.attempts),
        format_duration(job.seconds),
        escape_unprintable(detail or ""),
    )

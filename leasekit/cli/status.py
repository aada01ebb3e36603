"""`leases status`: show the jobs in the queue and the leases that are held."""

from __future__ import annotations

import io
import json
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from shutil import get_terminal_size
from typing import Final
from unicodedata import combining, east_asian_width

from leasekit.backends.lock_holder import describe_lock_holder
from leasekit.backends.retry import DATABASE_ERRORS, is_transient
from leasekit.backends.spool import PAGE_ROWS
from leasekit.backends.suspension import allow_suspension
from leasekit.backends.urls import locate
from leasekit.cli.durations import parse_duration
from leasekit.cli.exits import ExitStatus, usage_errors
from leasekit.cli.health import describe_problem, format_metrics, list_problems
from leasekit.cli.messages import print_message
from leasekit.cli.options import NameOptions, create_parser
from leasekit.errors import EffectUnknown, ServerError
from leasekit.events.reader import HistoryReader
from leasekit.jobs.schema import DEFAULT_QUEUE
from leasekit.jobs.sql import MAX_REQUEUES
from leasekit.queue.requeues import find_requeued
from leasekit.queue.status import Job, Report, UnknownEffect, read_report
from leasekit.text import escape_unprintable

USAGE: Final = """\
[--db PATH] [--queue Q] [--json | --prometheus] [--done]
                     [--check [--max-age TIME]] [NAME ...]"""
DESCRIPTION: Final = """\
Show the number of jobs in each state, the jobs that are not done, and leases
that are held outside the queue. Does not modify the database. On a terminal,
the table is shortened to fit one screen unless NAME is given. For earlier
attempts and finished runs, see `leases log`."""
EPILOG: Final = """\
states:
  waiting     queued for its first attempt, or its delay has not passed
  running     a worker holds the job's lease
  free again  an attempt failed or its lease expired; a worker can take it now
  done        completion is recorded
  given up    failed permanently; `leases retry` requeues it
  cancelled   cancelled or skipped; `leases retry NAME` requeues it
  unknown     an effect may or may not have happened; see `leases resolve`
  held        not a job, but leased, for example by `leases run`

The "time left" column shows when the lease expires unless it is renewed
(running, held), or when the delay ends (waiting).

exit status:
    0  the status was printed; without --check, even if jobs have failed
    1  --check found a problem
    2  invalid arguments, or a NAME is neither in the queue, held nor done
  125  the database is missing or cannot be read"""

MAX_ROWS: Final = 15  # in an abbreviated table, so that it fits on one screen with the counts
MAX_EFFECTS: Final = 2  # explained below an abbreviated table
MIN_TABLE_WIDTH: Final = 80
MAX_NAME_WIDTH: Final = 30  # in an abbreviated table
FIXED_COLUMNS_WIDTH: Final = 35  # state, attempts, time left, and the gaps between all columns
MAX_QUEUE_WIDTH: Final = 12  # in an abbreviated table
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
TIME_UNITS: Final = (86400, "d"), (3600, "h"), (60, "min")


class StatusOptions(NameOptions):
    """The arguments of `leases status`."""

    done: bool
    json: bool
    prometheus: bool
    check: bool
    max_age: float | None
    queue: str | None


@allow_suspension()  # it takes no write lock, and may block on a pager that Ctrl-Z has stopped
def status(argv: Sequence[str]) -> int:
    """Run `leases status` and return its exit status."""
    options = _parse(argv)
    with usage_errors():
        list_jobs = options.check or not options.prometheus
        report = read_report(
            options.names, options.queue, options.db, done=options.done, list_jobs=list_jobs
        )
    if lock_holder := describe_lock_holder(locate(options.db).address, only_stopped=True):
        options.note(f"writes to the database are blocked: {lock_holder}")
    unknown = {*options.names} - {job.name for job in report.jobs()} if options.names else set()
    for name in sorted(unknown):
        where = "the queue and is not held" if options.queue is None else f"queue {options.queue!r}"
        print_message(f"{name!r} is not in {where}")
    if options.json:
        _print_json(report)
    elif options.prometheus:
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(encoding="utf-8", newline="\n")  # as the format requires
        print(format_metrics(report, options.queue or DEFAULT_QUEUE), end="")
    else:
        _print_table(report, options)
    print(end="", flush=True)  # so that the problems come last
    problems = []
    if options.check:
        problems = [*list_problems(report, options.max_age), *_check_requeues(options)]
    for problem in problems:
        print_message(f"check failed: {problem}")
    if unknown:
        return ExitStatus.USAGE
    return ExitStatus.CHECK_FAILED if problems else 0


def _check_requeues(options: StatusOptions) -> Iterator[str]:
    try:
        names = find_requeued(locate(options.db), options.queue)
    except ServerError as error:
        if is_transient(error):
            raise
        print_message(f"cannot check for repeated requeues: {error}")
        return
    if selected := set(options.names):
        names = (name for name in names if name in selected)
    for problem in describe_problem(f"requeued more than {MAX_REQUEUES} times in a row", names):
        yield f"{problem}; `leases log NAME` shows why"


def _parse(argv: Sequence[str]) -> StatusOptions:
    parser = create_parser("status", USAGE, DESCRIPTION, EPILOG)
    parser.add_argument(
        "names", metavar="NAME", nargs="*", help="show only these names, even if they are done"
    )
    parser.add_argument(
        "--queue", metavar="Q", help="show only the jobs of this queue (default: all queues)"
    )
    parser.add_argument("--done", action="store_true", help="also list the jobs that are done")
    formats = parser.add_mutually_exclusive_group()
    formats.add_argument(
        "--json",
        action="store_true",
        help="print an unabridged JSON object with the keys 'counts' and 'jobs'",
    )
    formats.add_argument(
        "--prometheus",
        action="store_true",
        help="print the counts by queue and state, and the age of the oldest due job, in "
        "Prometheus's text format",
    )
    parser.add_argument(
        "--check",
        action="store_true",
        help="exit with status 1 if a name is given up, unknown or repeatedly requeued, or exceeds "
        "--max-age",
    )
    parser.add_argument(
        "--max-age",
        type=parse_duration,
        metavar="TIME",
        help="how long a job may be due without running (default: no limit)",
    )
    options = parser.parse_args(argv, StatusOptions())
    if options.max_age is not None and not options.check:
        parser.error("--max-age requires --check")
    return options


def _print_table(report: Report, options: StatusOptions) -> None:
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    for state, count in report.counts().items():
        if count:
            print(f"{count:9,} {state}")
    if report.count_listed():
        abbreviate = bool(sys.stdout) and sys.stdout.isatty() and not options.names
        print()
        for line in _format_table(report, abbreviate=abbreviate):
            print(line)
        for line in _format_effects(report.jobs_with_effects(), options.db, abbreviate=abbreviate):
            print(escape_unprintable(line))
    elif not report.totals and not options.names:
        has_events = False
        with suppress(*DATABASE_ERRORS):  # this role may not be allowed to read them
            has_events = HistoryReader(locate(options.db), (), None).read_last_number() > 0
        print("the queue is empty" + ("; `leases log` shows earlier work" if has_events else ""))


def _print_json(report: Report) -> None:
    """Print one object, a page of jobs at a time."""
    print(f'{{"counts": {json.dumps(report.counts())}, "jobs": [', end="")
    jobs = map(_to_json, report.jobs())
    separator = ""
    while page := list(islice(jobs, PAGE_ROWS)):
        print(separator, json.dumps(page)[1:-1], sep="", end="")
        separator = ", "
    print("]}")


def _to_json(job: Job) -> dict[str, object]:
    fields = {**job._asdict(), "queue": job.queue, "priority": job.priority}
    if job.effects:
        fields["effects"] = [effect._asdict() for effect in job.effects]
    return fields


def _format_effects(jobs: list[Job], db: str | None, *, abbreviate: bool) -> Iterator[str]:
    """Yield the step, the key and the two ways to resolve each effect whose outcome is unknown."""
    effects = [(job.name, effect) for job in jobs for effect in job.effects]
    shown = effects[:MAX_EFFECTS] if abbreviate else effects
    for name, effect in shown:
        yield ""
        yield str(EffectUnknown(name, *effect))
        yield "  if it took effect (--done also accepts the result as JSON):"
        yield f"    {_resolve_command(name, effect, '--done', db)}"
        yield "  if it did not, and its worker is dead and no request is in flight:"
        yield f"    {_resolve_command(name, effect, '--again', db)}"
    if len(effects) > len(shown):
        yield ""
        yield f"and {len(effects) - len(shown):,} more effects; use `leases status NAME` or --json"


def _resolve_command(name: str, effect: UnknownEffect, decision: str, db: str | None) -> str:
    options = [*([] if db is None else [f"--db={db}"]), "--attempt", str(effect.attempt)]
    if name.startswith("-") or effect.step.startswith("-"):
        arguments = [decision, *options, "--", name, effect.step]
    else:
        arguments = [name, effect.step, *options, decision]
    return shlex.join(["leases", "resolve", *arguments])


def _format_table(report: Report, *, abbreviate: bool) -> Iterator[str]:
    """Yield a line for each job, active and failed ones first; `abbreviate` fits one screen."""

    def list_shown() -> Iterator[Job]:
        jobs = chain.from_iterable(map(report.jobs, STATE_ORDER))
        return islice(jobs, MAX_ROWS if abbreviate else None)

    name_width, queue_width = len(HEADINGS[0]), len(HEADINGS[1])
    has_named_queues = False
    for job in list_shown():
        name_width = max(name_width, _width(escape_unprintable(job.name)))
        queue_width = max(queue_width, _width(escape_unprintable(job.queue or "")))
        has_named_queues |= job.queue not in (None, DEFAULT_QUEUE)
    name_width = min(name_width, MAX_NAME_WIDTH if abbreviate else MIN_TABLE_WIDTH)
    if abbreviate:
        queue_width = min(queue_width, MAX_QUEUE_WIDTH)
    table_width = max(MIN_TABLE_WIDTH, get_terminal_size().columns)
    for name, queue, state, attempts, time_left, detail in chain(
        [HEADINGS], map(_to_cells, list_shown())
    ):
        start = _pad(_elide_middle(name, name_width) if abbreviate else name, name_width)
        if has_named_queues:
            start += "  " + _pad(_elide_middle(queue, queue_width), queue_width)
        if abbreviate:
            detail = _truncate(detail, table_width - _width(start) - FIXED_COLUMNS_WIDTH)
        yield f"{start}  {state:10}  {attempts:>8}  {time_left:>9}  {detail}".rstrip()
    if abbreviate and report.count_listed() > MAX_ROWS:
        yield f"and {report.count_listed() - MAX_ROWS:,} more; use --json to list all"


def _to_cells(job: Job) -> tuple[str, ...]:
    detail = job.owner if job.state in ("running", "held") else job.reason
    return (
        escape_unprintable(job.name),
        escape_unprintable(job.queue or ""),
        job.state,
        "" if job.state in ("held", "unknown") and job.queue is None else str(job.attempts),
        _format_duration(job.seconds),
        escape_unprintable(detail or ""),
    )


def _pad(text: str, width: int) -> str:
    return text + " " * (width - _width(text))


def _format_duration(seconds: float | None) -> str:
    """Format a duration, rounded to the largest unit that fits."""
    if seconds is None:
        return ""
    for unit_seconds, unit in TIME_UNITS:
        if seconds >= unit_seconds:
            return f"{seconds / unit_seconds:.0f} {unit}"
    return f"{seconds:.0f} s"


def _elide_middle(name: str, width: int) -> str:
    """Remove the middle of a name that is wider than its column."""
    if _width(name) > width:
        tail = _truncate(name[::-1], width // 2)[::-1]
        name = _truncate(name, width - _width(tail) - len("...")) + "..." + tail
    return name


def _truncate(text: str, width: int) -> str:
    """Return the longest prefix of `text` that fits in `width` columns."""
    while _width(text) > width:
        text = text[:width] if len(text) > width else text[:-1]
    return text


def _width(text: str) -> int:
    """Return the number of terminal columns that `text` occupies."""
    if text.isascii():
        return len(text)
    return sum(2 if east_asian_width(c) in ("W", "F") else 1 for c in text if not combining(c))

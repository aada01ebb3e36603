"""`leases status`: show the jobs in the queue and the leases that are held."""

from __future__ import annotations

import io
import json
import shlex
import sys
from collections.abc import Iterator, Sequence
from shutil import get_terminal_size
from typing import Final
from unicodedata import combining, east_asian_width

from leasekit.backends.lock_holder import describe_lock_holder
from leasekit.backends.suspension import allow_suspension
from leasekit.backends.urls import locate
from leasekit.cli.exits import ExitStatus, usage_errors
from leasekit.cli.messages import escape_unprintable, print_message
from leasekit.cli.options import NameOptions, create_parser
from leasekit.errors import EffectUnknown
from leasekit.queue.schema import DEFAULT_QUEUE
from leasekit.queue.status import Job, UnknownEffect
from leasekit.queue.status import status as read_status

DESCRIPTION: Final = """\
Show the number of jobs in each state, the jobs that are not done, and leases
that are held outside the queue. Does not modify the database. On a terminal,
the table is shortened to fit one screen unless NAME is given."""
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
    0  the status was printed, even if jobs have failed
    2  invalid arguments, or a NAME is neither in the queue, held nor done
  125  the database is missing or cannot be read"""

MAX_ROWS: Final = 15  # in an abbreviated table, so that it fits on one screen with the counts
MAX_EFFECTS: Final = 2  # explained below an abbreviated table
MIN_TABLE_WIDTH: Final = 80
MAX_NAME_WIDTH: Final = 30  # in an abbreviated table
FIXED_COLUMNS_WIDTH: Final = 35  # state, attempts, time left, and the gaps between all columns
MAX_QUEUE_WIDTH: Final = 12  # in an abbreviated table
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
    queue: str | None


@allow_suspension()  # it takes no write lock, and may block on a pager that Ctrl-Z has stopped
def status(argv: Sequence[str]) -> int:
    """Run `leases status` and return its exit status."""
    parser = create_parser(
        "status", "[--db PATH] [--queue Q] [--json] [--done] [NAME ...]", DESCRIPTION, EPILOG
    )
    parser.add_argument(
        "names", metavar="NAME", nargs="*", help="show only these names, even if they are done"
    )
    parser.add_argument(
        "--queue", metavar="Q", help="show only the jobs of this queue (default: all queues)"
    )
    parser.add_argument("--done", action="store_true", help="also list the jobs that are done")
    parser.add_argument(
        "--json",
        action="store_true",
        help="print an unabridged JSON object with the keys 'counts' and 'jobs'",
    )
    options = parser.parse_args(argv, StatusOptions())
    with usage_errors():
        report = read_status(*options.names, done=options.done, queue=options.queue, db=options.db)
    if lock_holder := describe_lock_holder(locate(options.db).address, only_stopped=True):
        options.note(f"writes to the database are blocked: {lock_holder}")
    unknown = {*options.names} - {job.name for job in report.jobs}
    for name in sorted(unknown):
        where = "the queue and is not held" if options.queue is None else f"queue {options.queue!r}"
        print_message(f"{name!r} is not in {where}")
    exit_status = ExitStatus.USAGE if unknown else 0
    if options.json:
        jobs = [_to_json(job) for job in report.jobs]
        print(json.dumps({"counts": report.counts, "jobs": jobs}))
        return exit_status
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    for state, count in report.counts.items():
        if count:
            print(f"{count:9,} {state}")
    if report.jobs:
        abbreviate = bool(sys.stdout) and sys.stdout.isatty() and not options.names
        print("", *_format_table(report.jobs, abbreviate=abbreviate), sep="\n")
        for line in _format_effects(report.jobs, options.db, abbreviate=abbreviate):
            print(escape_unprintable(line))
    elif not any(report.counts.values()) and not unknown:
        print("the queue is empty")
    return exit_status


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


def _format_table(jobs: list[Job], *, abbreviate: bool) -> Iterator[str]:
    """Yield a line for each job, active and failed ones first; `abbreviate` fits one screen."""
    shown = sorted(jobs, key=lambda job: STATE_ORDER.index(job.state))
    if abbreviate:
        shown = shown[:MAX_ROWS]
    rows = [("name", "queue", "state", "attempts", "time left", "worker or error")]
    for job in shown:
        detail = job.owner if job.state in ("running", "held") else job.reason
        attempts = (
            "" if job.state in ("held", "unknown") and job.queue is None else str(job.attempts)
        )
        rows.append(
            (
                escape_unprintable(job.name),
                escape_unprintable(job.queue or ""),
                job.state,
                attempts,
                _format_duration(job.seconds),
                escape_unprintable(detail or ""),
            )
        )
    name_width = min(
        MAX_NAME_WIDTH if abbreviate else MIN_TABLE_WIDTH, max(_width(name) for name, *_ in rows)
    )
    has_named_queues = any(job.queue not in (None, DEFAULT_QUEUE) for job in shown)
    queue_width = max(_width(queue) for _, queue, *_ in rows)
    if abbreviate:
        queue_width = min(queue_width, MAX_QUEUE_WIDTH)
    table_width = max(MIN_TABLE_WIDTH, get_terminal_size().columns)
    for name, queue, state, attempts, time_left, detail in rows:
        start = _pad(_elide_middle(name, name_width) if abbreviate else name, name_width)
        if has_named_queues:
            start += "  " + _pad(_elide_middle(queue, queue_width), queue_width)
        if abbreviate:
            detail = _truncate(detail, table_width - _width(start) - FIXED_COLUMNS_WIDTH)
        yield f"{start}  {state:10}  {attempts:>8}  {time_left:>9}  {detail}".rstrip()
    if len(jobs) > len(shown):
        yield f"and {len(jobs) - len(shown):,} more; use --json to list all"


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
    return sum(2 if east_asian_width(c) in ("W", "F") else 1 for c in text if not combining(c))

"""`leases status`: show the jobs in the queue and the leases that are held."""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Iterator, Sequence
from shutil import get_terminal_size
from typing import Final
from unicodedata import combining, east_asian_width

from leasekit.backends.lock_holder import describe_lock_holder
from leasekit.backends.suspension import allow_suspension
from leasekit.backends.urls import locate
from leasekit.cli.exits import ExitStatus, arguments
from leasekit.cli.messages import plain, say
from leasekit.cli.options import NameOptions, parser
from leasekit.queue import api
from leasekit.queue.api import Job

DESCRIPTION: Final = """\
Show the number of jobs in each state, the jobs that are not done, and leases
that are held outside the queue. Does not modify the database. On a terminal,
the table is shortened to fit one screen unless NAME is given."""
EPILOG: Final = """\
states:
  waiting     queued for its first attempt, or its retry delay has not passed
  running     a worker holds the job's lease
  free again  an attempt failed or its lease expired; a worker can take it now
  done        completion is recorded
  given up    failed permanently; `leases retry` requeues it
  cancelled   cancelled or skipped; `leases retry NAME` requeues it
  held        not a job, but leased, for example by `leases run`

The "time left" column shows when the lease expires unless it is renewed
(running, held), or when the retry delay ends (waiting).

exit status:
    0  the status was printed, even if jobs have failed
    2  invalid arguments, or a NAME is neither in the queue, held nor done
  125  the database is missing or cannot be read"""

LINES: Final = 15  # of jobs: with the counts, they fit a terminal
WIDTH: Final = 80  # columns, at least
NAMES: Final = 30  # columns, at most
ORDER: Final = "running", "held", "free again", "given up", "cancelled", "waiting", "done"
UNITS: Final = (86400, "d"), (3600, "h"), (60, "min")


class StatusOptions(NameOptions):
    """The arguments of `leases status`."""

    done: bool
    json: bool


@allow_suspension()  # it writes to nothing but a pager, which Ctrl-Z stops too
def status(words: Sequence[str]) -> int:
    """Do `leases status`, and return its exit status."""
    made = parser("status", "[--db PATH] [--json] [--done] [NAME ...]", DESCRIPTION, EPILOG)
    made.add_argument(
        "names", metavar="NAME", nargs="*", help="show only these names, even if they are done"
    )
    made.add_argument("--done", action="store_true", help="also list the jobs that are done")
    made.add_argument(
        "--json",
        action="store_true",
        help="print an unabridged JSON object with the keys 'counts' and 'jobs'",
    )
    options = made.parse_args(words, StatusOptions())
    with arguments():
        found = api.status(*options.names, done=options.done, db=options.db)
    if told := describe_lock_holder(locate(options.db).address, stopped=True):
        options.note(f"writes to the database are blocked: {told}")
    unknown = {*options.names} - {job.name for job in found.jobs}
    for name in sorted(unknown):
        say(f"{name!r} is not in the queue and is not held")
    ended = ExitStatus.USAGE if unknown else 0
    if options.json:
        jobs = [job._asdict() for job in found.jobs]
        print(json.dumps({"counts": found.counts, "jobs": jobs}))
        return ended
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    for state, count in found.counts.items():
        if count:
            print(f"{count:9,} {state}")
    if found.jobs:
        abbreviate = bool(sys.stdout) and sys.stdout.isatty() and not options.names
        print("", *_table(found.jobs, abbreviate=abbreviate), sep="\n")
    elif not any(found.counts.values()) and not unknown:
        print("the queue is empty")
    return ended


def _table(jobs: list[Job], *, abbreviate: bool) -> Iterator[str]:
    """Yield a line for each job, active and failed ones first; `abbreviate` fits one screen."""
    shown = sorted(jobs, key=lambda job: ORDER.index(job.state))[: LINES if abbreviate else None]
    rows = [("name", "state", "attempts", "time left", "worker or error")]
    for job in shown:
        about = job.owner if job.state in ("running", "held") else job.reason
        tried = "" if job.state == "held" else str(job.attempts)
        rows.append((plain(job.name), job.state, tried, _duration(job.seconds), plain(about or "")))
    names = min(NAMES if abbreviate else WIDTH, max(_width(name) for name, *_ in rows))
    width = max(WIDTH, get_terminal_size().columns)
    for name, state, attempts, time_left, about in rows if shown else ():
        if abbreviate:
            name, about = _shorten(name, names), _cut(about, width - names - 35)
        padding = " " * (names - _width(name))
        yield f"{name}{padding}  {state:10}  {attempts:>8}  {time_left:>9}  {about}".rstrip()
    if len(jobs) > len(shown):
        yield f"and {len(jobs) - len(shown):,} more; use --json to list all"


def _duration(seconds: float | None) -> str:
    """Return a time in its largest unit."""
    if seconds is None:
        return ""
    for size, unit in UNITS:
        if seconds >= size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s"


def _shorten(name: str, width: int) -> str:
    """Remove the middle of a name that is wider than its column."""
    if _width(name) > width:
        tail = _cut(name[::-1], width // 2)[::-1]
        name = _cut(name, width - _width(tail) - 3) + "..." + tail
    return name


def _cut(text: str, width: int) -> str:
    """Return as much of a text's beginning as fits."""
    while _width(text) > width:
        text = text[:width] if len(text) > width else text[:-1]
    return text


def _width(text: str) -> int:
    """Return how many columns of a terminal a text takes."""
    return sum(0 if combining(c) else 1 + (east_asian_width(c) in "WF") for c in text)

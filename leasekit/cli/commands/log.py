"""`leases log`: show what happened to jobs, runs and edits."""

import json
import time
from argparse import ArgumentTypeError
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Final, NoReturn

from leasekit.backends.retry import MAX_OUTAGE_SECONDS, POLL_SECONDS, RetryPolicy
from leasekit.backends.urls import locate_existing
from leasekit.cli.display.messages import configure_output, describe_error, flush_output
from leasekit.cli.display.verbose import format_event, format_time
from leasekit.cli.exits import usage_errors
from leasekit.cli.options import NameOptions, add_prefix_option, create_parser, parse_duration
from leasekit.records.events.model import is_problem
from leasekit.records.events.reader import Event, HistoryReader
from leasekit.util.suspension import allow_suspension
from leasekit.util.text import escape_unprintable
from leasekit.util.times import format_utc

USAGE: Final = """\
[--db PATH] [-q] [--since TIME] [--failed] [--follow]
                  [--json] [--prefix TEXT | NAME ...]"""
DESCRIPTION: Final = """\
Show the history, oldest event first: attempts and how they ended, takeovers,
rejected writes, effects and the actions of operators. Does not modify the
database. `leases retention` shows how long events are kept.

Each line has the local time, the name, the epoch, the worker, the event and its
detail. The date is omitted for today's events."""
EPILOG: Final = """\
exit status:
    0  the history was printed, even if it is empty or has failures
    2  invalid arguments
  125  the database is missing or cannot be read; --follow first retries an
       outage for an hour

examples:
  leases log report --since 12h
  leases log --since 0 --follow --json"""


class LogOptions(NameOptions):
    """The arguments of `leases log`."""

    since: float | datetime | None
    failed: bool
    follow: bool
    json: bool

    def selects(self, event: Event) -> bool:
        """Return whether --failed lets an event through."""
        return not self.failed or is_problem(event.event, event.detail)


@allow_suspension()  # it takes no write lock, and may block on a pager that Ctrl-Z has stopped
def log(argv: Sequence[str]) -> int:
    """Run `leases log` and return its exit status."""
    options = _parse(argv)
    configure_output(errors="backslashreplace")
    to_line = _to_json if options.json else _to_text
    with usage_errors():
        backend = locate_existing(options.db)
    with backend.keep_connected():
        with usage_errors():
            reader = HistoryReader(backend, options.names, options.since, options.prefix)
        if options.follow:
            _follow(reader, to_line, options)
        is_empty = True
        for event in filter(options.selects, reader.read_all()):
            is_empty = False
            print(to_line(event))
    if is_empty:
        is_filtered = options.names or options.prefix or options.since or options.failed
        options.note("no matching events" if is_filtered else "no events")
    return 0


def _follow(
    reader: HistoryReader, to_line: Callable[[Event], str], options: LogOptions
) -> NoReturn:
    """Print events until a signal or an error ends the process."""
    is_in_outage = False

    def print_new_events() -> None:
        for event in filter(options.selects, reader.read_new()):
            print(to_line(event))
        flush_output()

    def report_outage(error: Exception) -> None:
        nonlocal is_in_outage
        if not is_in_outage:
            options.note(f"{describe_error(error)}; waiting")
        is_in_outage = True

    while True:
        RetryPolicy(MAX_OUTAGE_SECONDS, on_retry=report_outage).call(print_new_events)
        is_in_outage = False
        time.sleep(POLL_SECONDS)


def _to_text(event: Event) -> str:
    line = format_event(event.name, event.epoch, event.worker, event.event, event.detail)
    return f"{format_time(event.time)}  {escape_unprintable(line)}"


def _to_json(event: Event) -> str:
    return json.dumps({**event._asdict(), "time": format_utc(event.time)})


def _parse_since(text: str) -> float | datetime:
    with suppress(ArgumentTypeError):
        return parse_duration(text)
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        examples = "90, 12h, 2d, 2026-12-02, '2026-12-02 14:30', 2026-12-02T14:30:00Z"
        raise ArgumentTypeError(f"invalid time {text!r} (examples: {examples})") from None


def _parse(argv: Sequence[str]) -> LogOptions:
    parser = create_parser("log", USAGE, DESCRIPTION, EPILOG)
    parser.add_argument(
        "names",
        metavar="NAME",
        nargs="*",
        help="show only these names; for an edit, give the path of its file",
    )
    parser.add_argument(
        "--since",
        type=_parse_since,
        metavar="TIME",
        help="skip events older than a duration such as 12h, or before a date such as "
        "2026-12-02 or 2026-12-02T14:30, which is in local time unless it has Z or an offset",
    )
    parser.add_argument(
        "--failed",
        action="store_true",
        help="show only what went wrong: failures, timeouts, takeovers, rejections, requeues after "
        "a fault, and results that were not stored",
    )
    parser.add_argument(
        "-f", "--follow", action="store_true", help="keep printing new events until interrupted"
    )
    parser.add_argument(
        "--json", action="store_true", help="print one JSON object per line, with times in UTC"
    )
    add_prefix_option(parser, "show only the names that start with TEXT")
    options = parser.parse_args(argv, LogOptions())
    if options.names and options.prefix:
        parser.error("--prefix cannot be combined with names")
    return options

"""`leases retention`: show or set how much history is kept."""

from collections.abc import Sequence
from typing import Final

from leasekit.cli.exits import usage_errors
from leasekit.cli.options import Options, create_parser, parse_duration_or_forever
from leasekit.records.events.retention import retention as apply_retention

USAGE: Final = "[--db PATH] [-v] [--max-age TIME] [--max-events N]"
DESCRIPTION: Final = """\
Show or set the limits of the history that `leases log` prints. An event is
removed once it exceeds either limit. The limits are stored in the database and
apply to all workers. Setting one removes the events that exceed it. Epochs,
fences, jobs and effects are never affected."""
EPILOG: Final = """\
exit status:
    0  the limits were printed
    2  invalid arguments
  125  database error

example:
  leases retention --max-age 90d --max-events 5000000"""


class RetentionOptions(Options):
    """The arguments of `leases retention`."""

    max_age: float | None
    max_events: int | None


def retention(argv: Sequence[str]) -> int:
    """Run `leases retention` and return its exit status."""
    parser = create_parser("retention", USAGE, DESCRIPTION, EPILOG, has_events=True)
    parser.add_argument(
        "--max-age",
        type=parse_duration_or_forever,
        metavar="TIME",
        help="how long to keep an event, or 'forever' (initially: 30d)",
    )
    parser.add_argument(
        "--max-events",
        type=int,
        metavar="N",
        help="how many events to keep, across all names (initially: 1000000)",
    )
    options = parser.parse_args(argv, RetentionOptions())
    with usage_errors():
        limits = apply_retention(
            max_age=options.max_age, max_events=options.max_events, db=options.db
        )
    print(limits)
    return 0

"""`leases retry`: requeue jobs and reset their attempt counts."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from leasekit.cli.exits import for_each_name, usage_errors
from leasekit.cli.options import NameOptions, create_parser
from leasekit.queue import api

DESCRIPTION: Final = """\
Requeue jobs that were cancelled or given up, and reset their attempt counts.
A named job that is waiting for its retry delay becomes available immediately.
This does not run the jobs: start `leases work` if no worker is running."""
EPILOG: Final = """\
exit status (a rejected NAME does not stop the others from being processed):
    0  the jobs were requeued, or there were none
    2  invalid arguments, or a NAME is not in the queue or is an unknown job
  125  a NAME is already done, or a database error occurred"""


def retry(argv: Sequence[str]) -> int:
    """Run `leases retry` and return its exit status."""
    parser = create_parser(
        "retry", "[--db PATH] [-q] [-v] [NAME ...]", DESCRIPTION, EPILOG, has_events=True
    )
    name_help = "job to requeue (default: all jobs that were given up)"
    parser.add_argument("names", metavar="NAME", nargs="*", help=name_help)
    options = parser.parse_args(argv, NameOptions())
    if options.names:
        return for_each_name(options.names, partial(api.retry, db=options.db))
    with usage_errors():
        requeued = api.retry(db=options.db)
    options.note(f"jobs requeued: {len(requeued)}")
    return 0

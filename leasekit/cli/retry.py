"""`leases retry`: requeue jobs and reset their attempt counts."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from leasekit.cli.exits import arguments, each
from leasekit.cli.options import NameOptions, parser
from leasekit.queue import api

DESCRIPTION: Final = """\
Requeue jobs that were cancelled or given up, and reset their attempt counts.
A named job that is waiting for its retry delay becomes available immediately.
This does not run the jobs: start `leases work` if no worker is running."""
EPILOG: Final = """\
exit status (a rejected NAME does not stop the others from being processed):
    0  the jobs were requeued, or there were none
    2  invalid arguments, or a NAME is not in the queue
  125  a NAME is already done, or a database error occurred"""


def retry(words: Sequence[str]) -> int:
    """Do `leases retry`, and return its exit status."""
    made = parser("retry", "[--db PATH] [-q] [NAME ...]", DESCRIPTION, EPILOG)
    told = "job to requeue (default: all jobs that were given up)"
    made.add_argument("names", metavar="NAME", nargs="*", help=told)
    options = made.parse_args(words, NameOptions())
    if options.names:
        return each(options.names, partial(api.retry, db=options.db))
    with arguments():
        opened = api.retry(db=options.db)
    options.note(f"jobs requeued: {len(opened)}")
    return 0

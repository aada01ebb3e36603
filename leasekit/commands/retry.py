"""`leases retry`: requeue jobs and reset their attempt counts."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from leasekit.commands.options import NameOptions, arguments, each, parser
from leasekit.queue import managing


def retry(words: Sequence[str]) -> int:
    """Do `leases retry`, and return its exit status."""
    about = "Open names again that were cancelled or given up; try at once those that wait."
    made = parser("retry", "[--db PATH] [-q] [NAME ...]", about)
    told = "without any, all that were given up"
    made.add_argument("names", metavar="NAME", nargs="*", help=told)
    options = made.parse_args(words, NameOptions())
    if options.names:
        return each(options.names, partial(managing.retry, db=options.db))
    with arguments():
        opened = managing.retry(db=options.db)
    options.note(f"open again: {len(opened)}")
    return 0

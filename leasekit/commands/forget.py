"""`leases forget`: remove the records of finished jobs, so that their names can be reused."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from leasekit.commands.durations import seconds
from leasekit.commands.options import NameOptions, arguments, each, parser
from leasekit.queue import managing


class ForgetOptions(NameOptions):
    """The arguments of `leases forget`."""

    before: float | None


def forget(words: Sequence[str]) -> int:
    """Do `leases forget`, and return its exit status."""
    about = "Forget names that are done, given up or cancelled, so that they can be used again."
    made = parser("forget", "[--db PATH] [-q] [--before 30d] [NAME ...]", about)
    made.add_argument("names", metavar="NAME", nargs="*")
    told = "all that was done longer ago than this"
    made.add_argument("--before", type=seconds, metavar="TIME", help=told)
    options = made.parse_args(words, ForgetOptions())
    if not options.names and options.before is None:
        made.error("it needs names, or --before")
    if options.before is not None:
        with arguments():
            count = managing.forget(before=options.before, db=options.db)
        options.note(f"forgotten: {count}")
    return each(options.names, partial(managing.forget, db=options.db))

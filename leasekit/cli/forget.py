"""`leases forget`: remove the records of finished jobs, so that their names can be reused."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from leasekit.cli.durations import seconds
from leasekit.cli.exits import arguments, each
from leasekit.cli.options import NameOptions, parser
from leasekit.queue import api

DESCRIPTION: Final = """\
Remove the records of finished work, so that its names can be used again.
Give NAME, --before or both. Output files are not affected. Each name's epoch
and fence stay in the database, so that no epoch is granted twice."""
EPILOG: Final = """\
exit status (a rejected NAME does not stop the others from being processed):
    0  the names were forgotten, or none was old enough
    2  invalid arguments, or a NAME is unknown or unfinished
  125  database error

example:
  leases forget --before 30d"""


class ForgetOptions(NameOptions):
    """The arguments of `leases forget`."""

    before: float | None


def forget(words: Sequence[str]) -> int:
    """Do `leases forget`, and return its exit status."""
    made = parser("forget", "[--db PATH] [-q] [--before TIME] [NAME ...]", DESCRIPTION, EPILOG)
    made.add_argument(
        "names", metavar="NAME", nargs="*", help="name that is done, given up or cancelled"
    )
    made.add_argument(
        "--before",
        type=seconds,
        metavar="TIME",
        help="forget every name that is done and whose last lease deadline is more than TIME "
        "ago, such as 12h or 30d; 0 selects any age",
    )
    options = made.parse_args(words, ForgetOptions())
    if not options.names and options.before is None:
        made.error("expected at least one NAME, or --before")
    if options.before is not None:
        with arguments():
            count = api.forget(before=options.before, db=options.db)
        options.note(f"names forgotten: {count}")
    return each(options.names, partial(api.forget, db=options.db))

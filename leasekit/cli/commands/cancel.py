"""`leases cancel`: cancel jobs and revoke leases."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from leasekit.backends.handle import Database
from leasekit.backends.pool import connect
from leasekit.cli.exits import for_each_name, usage_errors
from leasekit.cli.name_lists import NameListOptions, parse_with_stdin_option, read_names
from leasekit.cli.options import add_prefix_option, create_parser
from leasekit.errors import Done
from leasekit.queue import api

USAGE: Final = """\
[--db PATH] [-q] [-v]
                     (--prefix TEXT | --stdin [-0] | NAME ...)"""
DESCRIPTION: Final = """\
Cancel jobs, or revoke leases that are held outside the queue.

A cancelled job does not run again until `leases retry NAME`. A name that is not
a job becomes available to other workers immediately. The current holder notices
within a third of its --ttl, terminates its command and discards its output,
unless it has already started to publish."""
EPILOG: Final = """\
exit status (a rejected NAME does not stop the others from being processed):
    0  all names were cancelled
    2  invalid arguments, or a NAME is neither in the queue nor held
  125  a NAME is already done, or a database or file error occurred"""


def cancel(argv: Sequence[str]) -> int:
    """Run `leases cancel` and return its exit status."""
    parser = create_parser("cancel", USAGE, DESCRIPTION, EPILOG, has_events=True)
    parser.add_argument(
        "names",
        metavar="NAME",
        nargs="*",
        help="name of a job or lease, or the path of a file that is being edited",
    )
    add_prefix_option(parser, "cancel all jobs whose names start with TEXT, unless they are done")
    options = parse_with_stdin_option(parser, argv, NameListOptions())
    if bool(options.names or options.stdin) == bool(options.prefix):
        parser.error("expected at least one NAME, or else --stdin or --prefix")
    with usage_errors():
        names = read_names(options) if options.stdin else options.names
        db = connect(options.db)
    with db:
        if not options.prefix:
            return for_each_name(names, partial(api.cancel, db=db))
        cancelled: list[str] = []
        names = api.list_cancellable(options.prefix, db)
        status = for_each_name(names, partial(_cancel_unless_done, db, cancelled))
    options.note(f"jobs cancelled: {len(cancelled)}")
    return status


def _cancel_unless_done(db: Database, cancelled: list[str], name: str) -> None:
    with suppress(Done):  # a worker has finished it since it was listed
        api.cancel(name, db=db)
        cancelled.append(name)

"""`leases cancel`: cancel jobs and revoke leases."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from leasekit.backends.pool import connect
from leasekit.cli.exits import for_each_name, usage_errors
from leasekit.cli.name_lists import NameListOptions, parse_with_stdin_option, read_names
from leasekit.cli.options import create_parser
from leasekit.queue import api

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
    parser = create_parser(
        "cancel", "[--db PATH] [-v] (--stdin [-0] | NAME ...)", DESCRIPTION, EPILOG, has_events=True
    )
    parser.add_argument(
        "names",
        metavar="NAME",
        nargs="*",
        help="name of a job or lease, or the path of a file that is being edited",
    )
    options = parse_with_stdin_option(parser, argv, NameListOptions())
    if not (options.names or options.stdin):
        parser.error("expected at least one NAME, or --stdin")
    with usage_errors():
        names = read_names(options) if options.stdin else options.names
        db = connect(options.db)
    with db:
        return for_each_name(names, partial(api.cancel, db=db))

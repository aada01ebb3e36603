"""`leases add`: add jobs to the queue."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from io import BufferedIOBase
from typing import Final, cast

from leasekit.backends.suspension import allow_suspension
from leasekit.cli.exits import usage_errors
from leasekit.cli.name_lists import read_exact, read_lines
from leasekit.cli.options import NameOptions, create_parser
from leasekit.queue import api

DESCRIPTION: Final = """\
Add jobs to the queue. A name that is already in the queue is left unchanged,
even if it is done, so give each run of a recurring job its own name."""
EPILOG: Final = """\
exit status:
    0  all names are in the queue
    2  invalid arguments or an invalid name; no job was added
  125  database error

examples:
  leases add report/2026-12-02 report/2026-12-03
  find . -name '*.csv' -print0 | leases add -0"""


class AddOptions(NameOptions):
    """The arguments of `leases add`."""

    null: bool


def add(argv: Sequence[str]) -> int:
    """Run `leases add` and return its exit status."""
    parser = create_parser("add", "[--db PATH] [-q] [-0 | NAME ...]", DESCRIPTION, EPILOG)
    name_help = "job name (default: read one name per line from standard input)"
    parser.add_argument("names", metavar="NAME", nargs="*", help=name_help)
    parser.add_argument(
        "--null",
        action="store_true",
        help="read NUL-separated names from standard input, without trimming or unquoting "
        "them (short form: -0)",
    )
    # If argparse knew an option -0, it would no longer accept names such as -1.
    options_end = argv.index("--") if "--" in argv else len(argv)
    expanded = ["--null" if argument == "-0" else argument for argument in argv[:options_end]]
    options = parser.parse_args([*expanded, *argv[options_end:]], AddOptions())
    if options.null and options.names:
        parser.error("-0 reads standard input, and cannot be combined with NAME")
    with usage_errors():
        names = options.names or _read_names(options)
        added = api.add(*names, db=options.db)
    if added < len(names):
        options.note(f"{len(names) - added} of {len(names)} names were already in the queue")
    return 0


def _read_names(options: AddOptions) -> list[str]:
    if sys.stdin is None:
        raise ValueError("no NAME was given, and standard input is closed")
    if sys.stdin.isatty() and not options.null:
        end_of_input = "Ctrl-Z and Enter" if sys.platform == "win32" else "Ctrl-D"
        options.note(f"enter one name per line; {end_of_input} ends the list")
    read = read_exact if options.null else read_lines
    with allow_suspension():
        return read(cast(BufferedIOBase, sys.stdin.buffer), sys.stdin.encoding)

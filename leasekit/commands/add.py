"""`leases add`: names for the queue."""

from __future__ import annotations

import sys
from collections.abc import Sequence

from leasekit.commands.options import NameOptions, arguments, parser
from leasekit.queue import managing
from leasekit.stores.stopping import stoppable


def add(words: Sequence[str]) -> int:
    """Do `leases add`, and return its exit status."""
    made = parser("add", "[--db PATH] [-q] [NAME ...]", "Put names into the queue.")
    told = "one run of a job, such as report/2026-12-02; without any, one a line is read"
    made.add_argument("names", metavar="NAME", nargs="*", help=told)
    options = made.parse_args(words, NameOptions())
    if not options.names and sys.stdin.isatty():
        end_of_input = "Ctrl-Z and Enter" if sys.platform == "win32" else "Ctrl-D"
        options.note(f"one name a line; {end_of_input} ends the list")
    with stoppable():
        names = options.names or [line for line in map(_line, sys.stdin) if line]
    with arguments():
        new = managing.add(*names, db=options.db)
    if new < len(names):
        options.note(f"{len(names) - new} of {len(names)} names were there already")
    return 0


def _line(text: str) -> str:
    return text.rstrip("\r\n")

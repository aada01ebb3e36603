"""`leases cancel`: cancel jobs and revoke leases."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from leasekit.commands.options import NameOptions, each, parser
from leasekit.queue import managing


def cancel(words: Sequence[str]) -> int:
    """Do `leases cancel`, and return its exit status."""
    about = """\
End names in the queue, also while somebody works on them, until `leases retry`.
Take others from whoever holds them."""
    made = parser("cancel", "[--db PATH] NAME ...", about)
    made.add_argument("names", metavar="NAME", nargs="+")
    options = made.parse_args(words, NameOptions())
    return each(options.names, partial(managing.cancel, db=options.db))

"""A store that pairs an external sink (`--process`) with the lease table of leases.py.

It is used when the external program does not implement `claim`.
"""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager

from experiment.adapters import process
from experiment.adapters.process import FencedSink
from leases import LeaseTable

__all__ = ["FencedSink", "LeaseTable", "fresh", "lacking"]

SINK_OPERATIONS = ("write", "seq", "seal", "sink.get", "sink.rows")


@contextmanager
def fresh() -> Iterator[tuple[str, str]]:
    """Provide empty locations for the lease table and the sink."""
    with process.fresh() as (_, sink), tempfile.TemporaryDirectory(prefix="leases-") as directory:
        yield f"{directory}/leases.db", sink


def lacking() -> dict[str, str]:
    """Return the sink's unsupported operations, with the reason for each."""
    unsupported = process.lacking()
    reasons = {name: reason for name, reason in unsupported.items() if name in SINK_OPERATIONS}
    # Checks of the lease table alone would test leases.py instead of the program.
    reasons["epochs"] = unsupported["claim"]
    return reasons

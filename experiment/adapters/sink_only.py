"""A store that pairs an external sink (`--process`) with the lease table of leases.py.

It is used when the external program does not implement `claim`.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager

from experiment.adapters import process
from experiment.adapters.process import FencedSink
from leases import LeaseTable

__all__ = ["FencedSink", "LeaseTable", "fresh", "lacking"]


@contextmanager
def fresh() -> Iterator[tuple[str, str]]:
    """Lend an empty place for each of the two."""
    with process.fresh() as (_, sink), tempfile.TemporaryDirectory(prefix="leases-") as folder:
        yield f"{folder}/leases.db", sink


def lacking() -> dict[str, str]:
    """Return what the sink doesn't have, and that what a lease table says of itself is not its."""
    kept = ("write", "seq", "seal", "sink.get", "sink.rows")
    out = {name: why for name, why in process.lacking().items() if name in kept}
    return {**out, "epochs": process.lacking()["claim"]}

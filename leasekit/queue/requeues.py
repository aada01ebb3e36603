"""Find the jobs that are requeued again and again.

A requeue counts no attempt, so such a job is never given up. Only the history shows it.
"""

from __future__ import annotations

from collections.abc import Iterator

from leasekit.backends.base import Backend
from leasekit.backends.retry import retry_briefly
from leasekit.events.reader import has_history
from leasekit.jobs import schema, sql


def find_requeued(backend: Backend, queue: str | None) -> Iterator[str]:
    """Iterate over the open jobs that faults have requeued too many times in a row.

    A worker that shuts down, or an output file that another worker holds, is not a fault.
    """

    def read() -> Iterator[str]:
        if not has_history(backend) or schema.read_version(backend) != schema.VERSION:
            return iter(())
        _, (rows,) = backend.scan((sql.LIST_REQUEUED, {"queue": queue}))
        return (name for (name,) in rows)

    with backend.keep_connected():
        return retry_briefly(read)

"""Catch a list of queues that was passed as the name of one."""

from leasekit.backends.base import Backend
from leasekit.backends.retry import retry_briefly
from leasekit.records import migrations
from leasekit.records.jobs import sql


def check_single_queue(backend: Backend, queue: str | None) -> None:
    """Raise ValueError for what looks like a list of queues, unless it is one that has jobs."""
    if queue and "," in queue and not has_jobs(backend, queue):
        raise ValueError(
            f"no job is in a queue named {queue!r}, and a comma does not separate queues; for a "
            "worker, repeat --queue, or pass a mapping of queues to handlers"
        )


def has_jobs(backend: Backend, queue: str) -> bool:
    """Return whether a queue has a job in any state, without creating the database."""

    def read() -> bool:
        if not (backend.exists() and migrations.has_queue(backend)):
            return False
        return bool(backend.read((sql.HAS_JOB_IN_QUEUE, {"queue": queue})).results[0])

    return retry_briefly(read)

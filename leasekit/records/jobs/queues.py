"""Catch a list of queues that was passed as the name of one."""

from functools import partial

from leasekit.backends.base import Backend
from leasekit.backends.retry import retry_briefly
from leasekit.records import migrations
from leasekit.records.jobs import sql


def check_single_queue(backend: Backend, queue: str | None, *, is_report: bool = False) -> None:
    """Raise ValueError for what looks like a list of queues, unless it is one that has jobs."""
    if queue and "," in queue and not has_jobs(backend, queue, is_report=is_report):
        raise ValueError(
            f"no job is in a queue named {queue!r}, and a comma does not separate queues; for a "
            "worker, repeat --queue, or pass a mapping of queues to handlers"
        )


def has_jobs(backend: Backend, queue: str, *, is_report: bool = False) -> bool:
    """Return whether a queue has a job in any state, without creating the database.

    Unless the caller is a report, this can migrate an earlier release's queue.
    """
    has_queue = partial(migrations.has_queue, backend)

    def read() -> bool:
        if not backend.exists():
            return False
        if not (has_queue() if is_report else backend.call(has_queue)):
            return False
        return bool(backend.read((sql.HAS_JOB_IN_QUEUE, {"queue": queue})).results[0])

    return retry_briefly(read)

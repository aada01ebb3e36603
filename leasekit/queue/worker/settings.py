"""Validate the options of a queue worker."""

import os
from collections.abc import Collection
from datetime import timedelta
from typing import Final, NamedTuple

from leasekit.backends.base import Backend
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.urls import locate
from leasekit.holds.lease_client import busy_timeout_seconds
from leasekit.records.jobs.names import check_queue_name
from leasekit.records.jobs.queues import check_single_queue
from leasekit.records.jobs.selection import JobRules, Selection
from leasekit.util.durations import check_times
from leases import to_seconds
lazy from leasekit.queue.worker.output_pattern import OutputPattern

MAX_BUSY_TIMEOUT_SECONDS: Final = 1.0  # short, so that a blocked worker still reacts to signals
MAX_CONCURRENCY: Final = 256  # one thread renews all the leases of a worker


class WorkerSettings(NamedTuple):
    """The validated options of a worker."""

    backend: Backend
    queues: tuple[str, ...]
    concurrency: int
    forever: bool
    grace_seconds: float | None
    output_pattern: OutputPattern | None
    selection: Selection
    ttl_ms: int
    busy_timeout_seconds: float
    waits: bool = True  # for delayed jobs and for those that other workers are running


def check_settings(
    *,
    queues: Collection[str],
    concurrency: int,
    forever: bool,
    grace: float | timedelta | None,
    output: str | os.PathLike[str] | None,
    attempts: int,
    ttl: float | timedelta,
    limit: float | timedelta | None,
    db: DatabaseArgument,
) -> WorkerSettings:
    """Validate the arguments of `leasekit.work`, which describes them."""
    if type(attempts) is not int:
        raise TypeError(f"attempts must be an int, not {type(attempts).__name__}")
    if attempts < 1:
        raise ValueError(f"attempts must be at least 1, not {attempts}")
    for queue in queues:
        check_queue_name(queue)
    check_concurrency("concurrency", concurrency)
    backend = locate(db)
    for queue in queues:
        check_single_queue(backend, queue)
    ttl_seconds, limit_seconds = check_times(ttl, limit)
    ttl_ms = round(ttl_seconds * 1000)
    pattern = None
    if output is not None:
        pattern = OutputPattern(output)
    return WorkerSettings(
        backend=backend,
        queues=tuple(dict.fromkeys(queues)),
        concurrency=concurrency,
        forever=bool(forever),
        grace_seconds=None if grace is None else to_seconds("grace", grace),
        output_pattern=pattern,
        selection=Selection({None: JobRules(attempts, limit_seconds)}),
        ttl_ms=ttl_ms,
        busy_timeout_seconds=min(MAX_BUSY_TIMEOUT_SECONDS, busy_timeout_seconds(ttl_ms)),
    )


def check_concurrency(argument: str, concurrency: int) -> None:
    """Raise TypeError or ValueError unless a worker can run that many jobs at once."""
    if type(concurrency) is not int:
        raise TypeError(f"{argument} must be an int, not {type(concurrency).__name__}")
    if not 1 <= concurrency <= MAX_CONCURRENCY:
        raise ValueError(f"{argument} must be from 1 to {MAX_CONCURRENCY}, not {concurrency}")

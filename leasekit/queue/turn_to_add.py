"""Let a job's `add` outwait the fenced transaction of another job of its process.

Its busy timeout would fail an attempt that has done nothing wrong. The wait comes before the call
takes a connection or a thread, because the other job can need those to finish.
"""

import time
from collections.abc import Iterator
lazy import asyncio

from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.sqlite.own_lock import find_own_lock, own_locks, refuse_own_lock
from leasekit.backends.urls import locate
from leasekit.holds.calls import POLL_SECONDS
from leasekit.holds.default_database import find_job


def wait_for_turn(db: DatabaseArgument) -> None:
    """Wait while another job has the lock. Raise RuntimeError if the caller has it."""
    if own_locks:
        for delay in _list_delays(db, is_async=False):
            time.sleep(delay)


async def await_turn(db: DatabaseArgument) -> None:
    """Like `wait_for_turn`, for a coroutine."""
    if own_locks:
        for delay in _list_delays(db, is_async=True):
            await asyncio.sleep(delay)


def _list_delays(db: DatabaseArgument, *, is_async: bool) -> Iterator[float]:
    backend, job = locate(db), find_job()
    refuse_own_lock(backend, is_async=is_async)
    while job and (lock := find_own_lock(backend)) and lock.holder is not job:
        if job.stop.lost.is_set():
            return
        with job.database_waits.waiting():
            yield POLL_SECONDS

"""The threads on which coroutines call the database."""

import asyncio
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import cache, lru_cache
from typing import Final

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, Backend
from leasekit.backends.connection_pool import LatestOutage, queued_since
from leasekit.backends.handle import Database, DatabaseArgument
from leasekit.backends.urls import locate, locate_pooled

ADD_THREADS: Final = 8  # for each server, and for all SQLite files


@cache
def shared_thread(pid: int, key: int | str, count: int = 1) -> ThreadPoolExecutor:
    """Return one or more shared threads. `pid` is in the cache key because of forks."""
    return ThreadPoolExecutor(count)


def to_key(backend: Backend) -> str:
    """Return the key of the threads for a database."""
    return backend.address if backend.is_server else "SQLite"


async def add_in_thread[Result](db: DatabaseArgument, add: Callable[[], Result]) -> Result:
    """Call `add` on another thread. With a handle, never wait for the program's own threads.

    In an outage, the wait for a thread counts as one for a connection does.
    """
    queued_at = time.monotonic()
    if not isinstance(db, Database):
        return await asyncio.to_thread(_add_unless_outage, db, add, queued_at)
    threads = shared_thread(os.getpid(), to_key(locate_pooled(db)), ADD_THREADS)
    context = copy_context()
    context.run(queued_since.set, queued_at)
    return await asyncio.wrap_future(threads.submit(context.run, add))


@lru_cache
def _outage_of(address: str) -> LatestOutage:
    return LatestOutage(BUSY_TIMEOUT_SECONDS)


def _add_unless_outage[Result](
    db: DatabaseArgument, add: Callable[[], Result], queued_at: float
) -> Result:
    outage = _outage_of(locate(db).address)
    outage.check(queued_at)
    try:
        result = add()
    except Exception as error:
        outage.note(error)
        raise
    outage.note(None)
    return result

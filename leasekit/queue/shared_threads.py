"""The threads on which coroutines call the database."""

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import cache
from typing import Final

from leasekit.backends.base import Backend
from leasekit.backends.handle import Database, DatabaseArgument
from leasekit.backends.urls import locate_pooled

ADD_THREADS: Final = 8  # for each server, and for all SQLite files


@cache
def shared_thread(pid: int, key: int | str, count: int = 1) -> ThreadPoolExecutor:
    """Return one or more shared threads. `pid` is in the cache key because of forks."""
    return ThreadPoolExecutor(count)


def to_key(backend: Backend) -> str:
    """Return the key of the threads for a database."""
    return backend.address if backend.is_server else "SQLite"


async def add_in_thread[Result](db: DatabaseArgument, add: Callable[[], Result]) -> Result:
    """Call `add` on another thread. With a handle, never wait for the program's own threads."""
    if not isinstance(db, Database):
        return await asyncio.to_thread(add)
    threads = shared_thread(os.getpid(), to_key(locate_pooled(db)), ADD_THREADS)
    return await asyncio.wrap_future(threads.submit(copy_context().run, add))

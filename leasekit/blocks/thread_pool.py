"""Detect a deadlock in AnyIO's thread pool, in which FastAPI and Starlette run synchronous code.

A dependency acquires a lease in one call of the pool, and its endpoint needs another. If waiters
for that lease have all the threads by then, none of them can ever get it. More threads would not
do, because each waiter has a database connection.

This module does not import AnyIO. A program that has not imported it has no such pool.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import FrameType
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:  # slow to import
    import asyncio

POOL_MODULE: Final = "anyio._backends._asyncio"
LeaseKey = tuple[str, str]  # the address of the database, and the resource

_holders: dict[LeaseKey, _Holder] = {}  # that acquired their leases on a thread of the pool
_waiters: dict[asyncio.Future[object], LeaseKey] = {}  # by their calls, the newest last


def walk_stack() -> Iterator[FrameType]:
    """Yield the frames of this thread, from the innermost."""
    frame: FrameType | None = sys._getframe(1)
    while frame:
        yield frame
        frame = frame.f_back


def find_pool_call() -> asyncio.Future[object] | None:
    """Return the future of the call that this thread is running for the pool, if it is one."""
    if POOL_MODULE in sys.modules:
        for frame in walk_stack():
            if frame.f_code.co_name == "run" and frame.f_globals.get("__name__") == POOL_MODULE:
                return frame.f_locals.get("future")
    return None


def visit_task(
    call: asyncio.Future[object], visit: Callable[[asyncio.Task[object]], object]
) -> None:
    """Have the loop pass the task that awaits a call to `visit`, before it resumes that task."""

    def find_and_visit() -> None:
        for task in sys.modules["asyncio"].all_tasks():
            if getattr(task, "_fut_waiter", None) is call:
                visit(task)

    with suppress(RuntimeError):  # the loop is closed
        call.get_loop().call_soon_threadsafe(find_and_visit)


class _Holder:
    """The task on whose behalf a lease was acquired, and its pool. The loop sets both."""

    task: asyncio.Task[object] | None = None
    limiter: Any = None

    async def find_limiter(self) -> None:  # AnyIO finds it only from within a task
        self.limiter = sys.modules["anyio.to_thread"].current_default_thread_limiter()


@contextmanager
def registered_holder(key: LeaseKey) -> Iterator[None]:
    """Record during the block that this thread has acquired a lease."""
    holder = _Holder()
    if call := find_pool_call():
        _holders[key] = holder
        visit_task(call, partial(setattr, holder, "task"))
    try:
        yield
    finally:
        if _holders.get(key) is holder:
            _holders.pop(key, None)


class PoolWaiter:
    """One wait for a lease. It does nothing outside the pool."""

    def __init__(self, key: LeaseKey) -> None:
        self._key = key
        self._call = find_pool_call()

    def must_give_way(self) -> bool:
        """Return whether the holder needs this thread. It is true for only one waiter at a time."""
        holder = _holders.get(self._key)
        if holder is None or self._call is None:
            return False
        _waiters[self._call] = self._key
        if holder.limiter is None:
            visit_task(self._call, lambda task: task.get_loop().create_task(holder.find_limiter()))
            return False
        queued = getattr(holder.limiter, "_wait_queue", ())
        stuck = {key for key, each in _holders.copy().items() if each.task in queued}
        blocked = [call for call, key in _waiters.copy().items() if key in stuck]
        return len(blocked) >= holder.limiter.total_tokens and blocked[-1] is self._call

    def close(self) -> None:
        """End the wait."""
        if self._call:
            _waiters.pop(self._call, None)

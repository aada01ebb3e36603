"""Cooperate with AnyIO's thread pool, in which FastAPI and Starlette run synchronous code.

This module does not import AnyIO. A program that has not imported it has no such pool.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:  # slow to import
    import asyncio

POOL_MODULE: Final = "anyio._backends._asyncio"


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


@contextmanager
def outside_pool_limit() -> Iterator[None]:
    """Let the pool run another thread in place of this one, which only waits during the block.

    Otherwise waiters could take all its threads, and the holder would get none to finish on.
    """
    call = find_pool_call()
    if call:
        _change_limit(call.get_loop(), +1)
    try:
        yield
    finally:
        if call:
            _change_limit(call.get_loop(), -1)


def _change_limit(loop: asyncio.AbstractEventLoop, thread_count: int) -> None:
    async def change() -> None:  # AnyIO finds the limiter only from within a task
        limiter = sys.modules["anyio.to_thread"].current_default_thread_limiter()
        limiter.total_tokens += thread_count

    with suppress(RuntimeError):  # the loop is closed
        loop.call_soon_threadsafe(lambda: loop.create_task(change()))

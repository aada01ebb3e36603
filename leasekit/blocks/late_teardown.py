"""Warn about a hold that publishes or completes after FastAPI has sent the response.

FastAPI resumes a dependency after the response, unless `Depends` has `scope="function"`. The client
then gets a success although leaving the block can still fail.

This module does not import FastAPI. A program that has not imported it has no such dependency.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from types import CoroutineType, FrameType
from typing import TYPE_CHECKING, Final

from leasekit.blocks.thread_pool import find_pool_call, walk_stack
from leasekit.events.logger import get_logger

if TYPE_CHECKING:  # slow to import
    import asyncio

ROUTING_MODULE: Final = "fastapi.routing"
SENT_VARIABLE: Final = "response_awaited"  # of the coroutine that serves a request


def warn_if_response_was_sent() -> None:
    """Examine the request on whose behalf the caller is running, if there is one."""
    if ROUTING_MODULE not in sys.modules:
        return
    if call := find_pool_call():
        # The loop runs this callback before it resumes the request.
        with suppress(RuntimeError):  # the loop is closed
            call.get_loop().call_soon_threadsafe(_check_request, _walk_waiting_task(call))
    else:
        _check_request(walk_stack())


def _walk_waiting_task(call: asyncio.Future[object]) -> Iterator[FrameType]:
    """Yield the frames of the task that awaits a call."""
    for task in sys.modules["asyncio"].all_tasks(call.get_loop()):
        coroutine = task.get_coro() if getattr(task, "_fut_waiter", None) is call else None
        while isinstance(coroutine, CoroutineType) and coroutine.cr_frame:
            yield coroutine.cr_frame
            coroutine = coroutine.cr_await


def _check_request(frames: Iterable[FrameType]) -> None:
    for frame in frames:
        if frame.f_globals.get("__name__") == ROUTING_MODULE and frame.f_locals.get(SENT_VARIABLE):
            route = frame.f_locals.get("scope", {}).get("route")
            _warn_of_route(getattr(route, "path", ""))


@cache  # once for each route
def _warn_of_route(path: str) -> None:
    get_logger().warning(
        "a dependency of the FastAPI route %r leaves its hold after the response is sent, so a "
        'client can get a success for work that then fails; pass scope="function" to Depends',
        path,
    )

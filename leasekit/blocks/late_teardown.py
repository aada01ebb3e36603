"""Warn about a hold that publishes or completes after FastAPI has sent the response.

FastAPI resumes a dependency after the response, unless `Depends` has `scope="function"`. The client
then gets a success although leaving the block can still fail.

This module does not import FastAPI. A program that has not imported it has no such dependency.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Coroutine, Generator, Iterable, Iterator
from contextlib import suppress
from functools import cache
from itertools import pairwise
from types import CodeType, FrameType
from typing import TYPE_CHECKING, Final

from leasekit.events.logger import get_logger

if TYPE_CHECKING:  # slow to import
    import asyncio

# For each module of FastAPI, the key in a request's scope of the stack that outlasts the response.
LATE_STACKS: Final = {
    "fastapi.routing": "fastapi_inner_astack",
    "fastapi.middleware.asyncexitstack": "fastapi_astack",  # before FastAPI 0.106
}
POOL_MODULE: Final = "anyio._backends._asyncio"
OWN_PACKAGES: Final = "leasekit", "contextlib"


def warn_if_response_was_sent() -> None:
    """Examine the request on whose behalf the caller is running, if there is one."""
    if "fastapi.routing" not in sys.modules:
        return
    stack = [*_walk_stack()][::-1]
    callers = tuple(
        frame.f_code for frame in stack if _module_of(frame).partition(".")[0] not in OWN_PACKAGES
    )

    def check(frames: Iterable[FrameType]) -> None:
        if any(_is_ending_request(outer, inner) for outer, inner in pairwise(frames)):
            _warn(callers)

    if call := _find_teardown_call(stack):
        with suppress(RuntimeError):  # the loop is closed
            # The loop runs this callback before it resumes the request.
            call.get_loop().call_soon_threadsafe(check, _walk_waiting_task(call))
    else:
        check(stack)


def _find_teardown_call(stack: list[FrameType]) -> asyncio.Future[object] | None:
    """Return the future with which AnyIO's pool is ending a dependency on this thread, if it is."""
    for outer, inner in pairwise(stack):
        if _module_of(outer) == POOL_MODULE and inner.f_code.co_name == "__exit__":
            return outer.f_locals.get("future")
    return None


def _is_ending_request(outer: FrameType, inner: FrameType) -> bool:
    """Return whether FastAPI is unwinding the stack of dependencies that outlast the response."""
    key = LATE_STACKS.get(_module_of(outer))
    if key is None or inner.f_code.co_name != "__aexit__":
        return False
    scope = outer.f_locals.get("scope", {})
    return scope.get("type") == "http" and inner.f_locals.get("self") is scope.get(key)


def _walk_stack() -> Iterator[FrameType]:
    """Yield the frames of this thread above the caller's, from the innermost."""
    frame = sys._getframe(1)
    while frame.f_back:
        frame = frame.f_back
        yield frame


def _walk_waiting_task(call: asyncio.Future[object]) -> Iterator[FrameType]:
    """Yield the frames of the task that awaits a call, from the outermost."""
    for task in sys.modules["asyncio"].all_tasks():
        if getattr(task, "_fut_waiter", None) is call:
            yield from _walk_awaits(task.get_coro())


def _walk_awaits(awaited: object) -> Iterator[FrameType]:
    """Yield the frames of a suspended coroutine and of all that it awaits."""
    while awaited is not None:
        if frame := getattr(awaited, "cr_frame", None):
            yield frame
        if hasattr(awaited, "cr_await") or hasattr(awaited, "gi_yieldfrom"):
            awaited = getattr(awaited, "cr_await", None) or getattr(awaited, "gi_yieldfrom", None)
        else:  # what `__await__` returns has no attribute for its coroutine
            inner = gc.get_referents(awaited) if isinstance(awaited, Generator) else []
            awaited = next((each for each in inner if isinstance(each, Coroutine)), None)


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


@cache  # once for each dependency
def _warn(callers: tuple[CodeType, ...]) -> None:
    get_logger().warning(
        "the FastAPI dependency %r leaves its hold after the response is sent, so a client can "
        'get a success for work that then fails; pass scope="function" to Depends, which '
        "requires FastAPI 0.121",
        callers[-1].co_name,
    )

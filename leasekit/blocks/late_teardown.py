"""Warn about a hold that publishes or completes after FastAPI has sent the response.

FastAPI resumes a dependency after the response, unless `Depends` has `scope="function"`. The client
then gets a success although leaving the block can still fail.

This module does not import FastAPI. A program that has not imported it has no such dependency.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Coroutine, Generator, Iterable, Iterator
from functools import cache
from itertools import pairwise
from types import CodeType, FrameType
from typing import Final

from leasekit.blocks.thread_pool import find_pool_call, visit_task, walk_stack
from leasekit.events.logger import get_logger

# For each module of FastAPI, the key in a request's scope of the stack that outlasts the response.
LATE_STACKS: Final = {
    "fastapi.routing": "fastapi_inner_astack",
    "fastapi.middleware.asyncexitstack": "fastapi_astack",  # before FastAPI 0.106
}
OWN_PACKAGES: Final = "leasekit", "contextlib"


def warn_if_response_was_sent() -> None:
    """Examine the request on whose behalf the caller is running, if there is one."""
    if "fastapi.routing" not in sys.modules:
        return
    callers = tuple(
        frame.f_code
        for frame in walk_stack()
        if _module_of(frame).partition(".")[0] not in OWN_PACKAGES
    )

    def check(frames: Iterable[FrameType]) -> None:
        if any(_is_ending_request(outer, inner) for outer, inner in pairwise(frames)):
            _warn(callers)

    if call := find_pool_call():
        visit_task(call, lambda task: check(_walk_awaits(task.get_coro())))
    else:
        check(reversed([*walk_stack()]))


def _is_ending_request(outer: FrameType, inner: FrameType) -> bool:
    """Return whether FastAPI is unwinding the stack of dependencies that outlast the response."""
    key = LATE_STACKS.get(_module_of(outer))
    if key is None or inner.f_code.co_name != "__aexit__":
        return False
    scope = outer.f_locals.get("scope", {})
    return scope.get("type") == "http" and inner.f_locals.get("self") is scope.get(key)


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
        'get a success for work that then fails; pass scope="function" to Depends',
        callers[0].co_name,
    )

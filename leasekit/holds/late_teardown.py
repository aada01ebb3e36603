"""Warn about a hold that publishes or completes after FastAPI has sent the response.

FastAPI resumes a dependency after the response, unless `Depends` has `scope="function"`. The client
then gets a success although leaving the block can still fail.

This module does not import FastAPI. A program that has not imported it has no such dependency.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cache, partial
from types import CodeType, FrameType
from typing import Final

from leasekit.events.logger import get_logger

TEARDOWN_METHODS: Final = "__exit__", "__aexit__"  # with which contextlib resumes a generator
EARLY_RELEASES: Final = {f"0.{minor}" for minor in range(106, 118)}  # resume it before the response


def warn_if_response_was_sent() -> None:
    """Examine the generators that are leaving the caller's block."""
    frame: FrameType | None = sys._getframe() if "fastapi.params" in sys.modules else None
    while frame and (caller := frame.f_back):
        is_contextlib = caller.f_globals.get("__name__") == "contextlib"
        if is_contextlib and caller.f_code.co_name in TEARDOWN_METHODS:
            with suppress(Exception):  # a change within FastAPI must not fail the work
                _check_dependency(frame.f_code)
        frame = caller


@cache  # FastAPI has no list of its dependencies, and searching for them is slow
def _check_dependency(code: CodeType) -> None:
    from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR  # slow to import

    if not code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR):
        return
    for dependency in _list_late_dependencies():
        if any(each is code for each in _list_code(dependency)):
            get_logger().warning(
                "the FastAPI dependency %r leaves its hold after the response is sent, so a client "
                'can get a success for work that then fails; pass scope="function" to Depends, '
                "which requires FastAPI 0.121",
                code.co_name,
            )
            return


def _list_late_dependencies() -> list[object]:
    """Return the dependencies that end after the response, and what overrides them."""
    depends = sys.modules["fastapi.params"].Depends
    request = sys.modules["starlette.requests"].Request
    kinds = depends, *depends.__subclasses__()
    found = gc.get_referrers(request, *kinds)
    uses = [(use.dependency, use) for use in found if type(use) in kinds]
    overrides: list[tuple[object, object]] = []
    # After `gc.freeze`, the search finds only the requests in progress.
    for scope in (getattr(each, "scope", {}) for each in found if type(each) is request):
        # What a route inherits from the routers that include it can be under the key "fastapi".
        for route in scope.get("route"), *scope.get("fastapi", {}).values():
            uses += _list_uses(getattr(route, "dependant", None))
        overrides += getattr(scope.get("app"), "dependency_overrides", {}).items()
    is_early = sys.modules["fastapi"].__version__.rpartition(".")[0] in EARLY_RELEASES
    default = "function" if is_early else "request"  # for the releases that have no `scope`
    late = [call for call, use in uses if getattr(use, "scope", default) != "function"]
    return late + [override for original, override in overrides if original in late]


def _list_uses(dependant: object) -> Iterator[tuple[object, object]]:
    """Yield each dependency below a route's `Dependant`, with the object that has its scope."""
    for use in getattr(dependant, "dependencies", ()):
        yield use.call, use
        yield from _list_uses(use)


def _list_code(dependency: object) -> list[object]:
    """Return the code of a function, a method, a partial object or a callable instance."""
    from inspect import unwrap  # slow to import

    function = dependency.func if isinstance(dependency, partial) else dependency
    if not callable(function):
        return []
    candidates = function, unwrap(function), type(function).__call__
    return [getattr(each, "__code__", None) for each in candidates]

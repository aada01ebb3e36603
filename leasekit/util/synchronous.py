"""Let one implementation, written as coroutines, also serve synchronous callers."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, TypeVar

_Result = TypeVar("_Result")


def run_synchronously(coroutine: Coroutine[Any, Any, _Result]) -> _Result:
    """Return the result of a coroutine that never suspends. This needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: _Result = stop.value
        return result
    coroutine.close()
    raise RuntimeError("a synchronous call tried to wait on an event loop")

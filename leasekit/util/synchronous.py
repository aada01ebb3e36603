"""Let one implementation, written as coroutines, also serve synchronous callers."""

from collections.abc import Coroutine
from typing import Any


def run_synchronously[Result](coroutine: Coroutine[Any, Any, Result]) -> Result:
    """Return the result of a coroutine that never suspends. This needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: Result = stop.value
        return result
    coroutine.close()
    raise RuntimeError("a synchronous call tried to wait on an event loop")

"""Keep work from succeeding without a call whose coroutine it has never awaited."""

from __future__ import annotations

import inspect
from collections.abc import Coroutine
from typing import Any

from leasekit.effects import graph_runs
from leasekit.errors import GiveUp
from leasekit.lease.calls import Calls, EndCheck, enclosing_calls


def watch_start(coroutine: Coroutine[Any, Any, Any], subject: str, calls: Calls) -> EndCheck:
    """Return the check for the end of the work. Call this where the coroutine is created."""
    is_nested = any(each.calls is calls for each in enclosing_calls.get())
    may_be_skipped = is_nested or graph_runs.has_saver()

    def check() -> Exception | None:
        if inspect.getcoroutinestate(coroutine) != inspect.CORO_CREATED:
            return None
        reason = f"{subject} was never awaited, so its function was not called"
        if may_be_skipped:
            return GiveUp(f"{reason}; a retry can skip it, with the call or the node around it")
        return TypeError(reason)

    return check

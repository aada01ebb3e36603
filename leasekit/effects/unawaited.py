"""Keep work from succeeding without a call whose coroutine it has never awaited."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine
from typing import Any

from leasekit.effects import graph_runs
from leasekit.errors import GiveUp
from leasekit.lease.calls import enclosing_calls
from leasekit.lease.write_gate import WriteGate


def unawaited_error(subject: str) -> TypeError:
    """Return the error for a tool or a step whose coroutine has not started."""
    return TypeError(f"{subject} was never awaited, so its function was not called")


def watch_start(
    gate: WriteGate,
    coroutine: Coroutine[Any, Any, Any],
    subject: str,
    is_replaced: Callable[[], bool] = lambda: False,
) -> Callable[[], None]:
    """Fail the work, an enclosing call or a graph's task that ends before the coroutine starts.

    Call this where the coroutine is created. It returns a function that removes the checks.
    `is_replaced` returns whether another call has taken the place of the coroutine.
    """
    key, writes = object(), graph_runs.find_saved_writes(gate)
    outer = [each for each in enclosing_calls.get() if each.calls is gate.calls]

    def check() -> Exception | None:
        is_unstarted = inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED
        return unawaited_error(subject) if is_unstarted and not is_replaced() else None

    def check_task() -> Exception | None:
        error = check() if graph_runs.has_finished(writes) else None
        return error and GiveUp(f"{error}; its node has finished, so a retry can skip it")

    def remove() -> None:
        for checks in gate.end_checks, gate.task_checks, *(each.commit_checks for each in outer):
            checks.pop(key, None)

    gate.add_commit_check(outer, key, check)
    if writes is not None:
        gate.task_checks[key] = check_task
    return remove

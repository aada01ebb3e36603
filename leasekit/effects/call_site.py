"""Keep a job from being done without a call that has never started, or that has to be retried.

A later attempt replays the enclosing call, or skips the LangGraph task, once that is recorded. It
would then not make the call, so the job is given up instead.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine
from typing import Any

from leasekit.effects import graph_runs
from leasekit.errors import GiveUp
from leasekit.lease.calls import enclosing_calls
from leasekit.lease.write_gate import WriteGate


class CallSite:
    """The calls and the LangGraph task that enclose the code which creates it."""

    def __init__(self, gate: WriteGate, function: object = None) -> None:
        self._gate = gate
        self._outer = [each for each in enclosing_calls.get() if each.calls is gate.calls]
        self._is_task_recorded = graph_runs.watch_task(gate, function)

    def give_up_if_recorded(self, problem: str) -> None:
        """Give the job up, whatever else has ended the attempt, if a retry would skip this site."""
        has_result = any(each.has_result for each in self._outer)
        if has_result or (self._is_task_recorded and self._is_task_recorded()):
            self._gate.calls.overrule(_skip_error(problem))

    def watch_start(
        self,
        coroutine: Coroutine[Any, Any, Any],
        subject: str,
        is_replaced: Callable[[], bool] = lambda: False,
    ) -> Callable[[], object]:
        """Fail the work if it ends before the coroutine starts. Return what removes that check.

        `is_replaced` returns whether another call has taken the place of the coroutine.
        """

        def check() -> Exception | None:
            if inspect.getcoroutinestate(coroutine) != inspect.CORO_CREATED or is_replaced():
                return None
            error = unawaited_error(subject)
            self.give_up_if_recorded(str(error))
            # An unfenced saver does not show whether it has recorded a task around a subgraph.
            return _skip_error(str(error)) if self._is_task_recorded else error

        self._gate.end_checks[self] = check
        return lambda: self._gate.end_checks.pop(self, None)


def unawaited_error(subject: str) -> TypeError:
    """Return the error for a tool or a step whose coroutine has not started."""
    return TypeError(f"{subject} was never awaited, so its function was not called")


def _skip_error(problem: str) -> GiveUp:
    return GiveUp(
        f"{problem}; the node or the call around it has finished, so a retry would skip it: let "
        "that one wait for it, and give the inner call the shorter timeout"
    )

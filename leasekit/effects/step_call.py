"""What the calls of effects, tools and models share: a holder, a step and a place in the work."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import TypeVar

from leasekit.backends.base import Session
from leasekit.effects import graph_runs, protocol
from leasekit.effects.call_site import caller_of
from leasekit.effects.calls import ActiveCall, ticks
from leasekit.effects.encoding import digest
from leasekit.effects.recording import Place, name_place
from leasekit.effects.steps import steps_of
from leasekit.effects.transitions import Call
from leasekit.effects.write_gate import WriteGate
from leasekit.errors import GiveUp
from leasekit.jobs.operations import read_scope
from leases import LeaseLost

_Result = TypeVar("_Result")


class StepCall(ActiveCall):
    """An active call that is also a `protocol.Driver`.

    Attributes:
        step: The name of its step, or the empty string if it serves only as a driver.
        identity: Tells it from the work's other calls, in the same way in every attempt.
    """

    def __init__(
        self, gate: WriteGate, source: str, step: str, *, may_repeat: bool, is_async: bool
    ) -> None:
        super().__init__(gate.calls, source, may_repeat=may_repeat)
        self.name, self.backlog = gate.client.lease.resource, gate.backlog
        self.step = self.identity = step
        self._mark = ""
        self._gate, self._steps, self._is_async = gate, steps_of(gate), is_async

    async def admit(self) -> None:
        """Raise an exception unless the call may start."""
        if self.step:
            self._steps.has_begun = True
        try:
            self._gate.check_may_call(self)
        except LeaseLost as error:
            detail = protocol.describe_refusal(self.step, error)
            await self._gate.report_rejection("effect_rejected", detail, is_async=self._is_async)
            raise

    async def new_call(self, *, repeat: bool) -> Call:
        """Return the argument of the step's transitions."""
        steps = self._steps
        if steps.scope is None:
            steps.scope = await protocol.run_with_retries(self, partial(read_scope, name=self.name))
        call = protocol.new_call(caller_of(self._gate), steps.scope, self.step, repeat=repeat)
        if self._is_for_agent():
            steps.departures.watch(self._gate, call)
            return call._replace(tick=next(ticks), mark=self._mark)
        return call

    def _is_for_agent(self) -> bool:
        """Return whether the work uses a recording client, a shared tool or a turn."""
        return bool(self._steps.recording.has_requests or self.calls.shared_tools or self._mark)

    def check_graph(self, function: object = None, *, needs_position: bool) -> None:
        """Decide the work if this release of LangGraph keeps the call from being replayed."""
        needs_position = needs_position or bool(self._steps.turns)
        try:
            graph_runs.check_internals(self._gate, function, needs_position=needs_position)
        except GiveUp as error:
            self.decide(error)
            raise

    def locate(self, function: object = None) -> Place:
        """Return what encloses the running code. `function` can have a task's config."""
        task = graph_runs.locate_task(self._gate, function)
        parent = self.parent.identity if isinstance(self.parent, StepCall) else ""
        steps = [digest(each.step) for each in self.list_ancestors() if isinstance(each, StepCall)]
        return Place(name_place(parent, task), task, steps)

    def enter_turn(self, function: object = None) -> None:
        """Use an earlier turn's step if this call repeats it, and let the next turn do the same."""
        if not (turns := self._steps.turns):
            return
        place = self.locate(function)
        task = place.task
        running = (each for each in reversed(turns.copy().values()) if each.is_running)
        if (turn := turns.get(task.thread) or next(running, None)) is None:
            return
        self._mark = turn.mark(task)
        is_needed = self.list_ancestors() or (self.site and self.site.is_recorded())
        if turn.has_ended and turn.is_in_last_superstep(self._mark) and not is_needed:
            from asyncio import CancelledError  # slow to import

            raise CancelledError("its turn has ended, so the job that resumes it makes this call")
        is_saved = graph_runs.watch_task(self._gate, function) if task.thread in turns else None
        self.step = turn.choose_step(self.step, self._mark, is_saved)
        turn.check_use(self.step, place, may_repeat=self.may_repeat)

    # ---- The methods of `Driver`

    async def run(self, operation: Callable[[Session], _Result]) -> _Result:
        """Call `operation` with a session, and stop the work if its lease is lost."""
        try:
            return await self._gate.call_database(operation, is_async=self._is_async)
        except LeaseLost as error:
            self._gate.abandon(error)
            raise

    async def sleep(self, seconds: float) -> None:
        """Sleep, on the event loop if the caller has one."""
        if not self._is_async:
            time.sleep(seconds)
            return
        import asyncio  # slow to import

        await asyncio.sleep(seconds)

    def waiting(self) -> AbstractContextManager[object]:
        """Mark a wait for the lease database."""
        return self._gate.database_waits.waiting()

    def is_stopping(self) -> bool:
        """Return whether `held.lost` is set."""
        return self._gate.client.cancellation.lost.is_set()

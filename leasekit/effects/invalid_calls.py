"""Let a model correct a tool's missing or unknown argument, until a retry could skip that call.

    def node(state):
        for _ in range(3):
            with suppress(TypeError):
                return {"receipt": refund(**ask_model(state))}

If the node or the enclosing call ends without a valid call, the error decides the work before that
result is recorded.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Mapping
from contextvars import copy_context

from leasekit.effects import encoding, graph_runs
from leasekit.effects.call_site import CallSite
from leasekit.effects.calls import ActiveCall, Phase, enclosing_calls
from leasekit.effects.write_gate import WriteGate


def encode_supplied(
    signature: inspect.Signature,
    once_per: Collection[str],
    args: tuple[object, ...],
    kwargs: Mapping[str, object],
) -> dict[str, str] | None:
    """Return the JSON of each value in `once_per` that a call has, or None if that is unclear."""
    parameters = signature.parameters
    takes_any = any(each.kind is each.VAR_KEYWORD for each in parameters.values())
    known = {name: value for name, value in kwargs.items() if takes_any or name in parameters}
    try:
        values = signature.bind_partial(*args, **known).arguments
        return {name: encoding.encode(values[name]).text for name in once_per if name in values}
    except Exception:  # a model's own serializer can raise anything
        return None


class InvalidCall:
    """An invalid call in a LangGraph task or in another call. Create it where it is made.

    Args:
        gate: The holder.
        tool: The name of the tool.
        supplied: The result of `encode_supplied`.
        error: What the call raises.
        decide: Decides the work, in the context of the call.
    """

    def __init__(
        self,
        gate: WriteGate,
        tool: str,
        supplied: Mapping[str, str],
        error: TypeError,
        decide: Callable[[Exception], None],
    ) -> None:
        self._gate, self._tool, self._supplied = gate, tool, supplied
        self._error, self._decide = error, decide
        self._context = copy_context()
        self._call, self._site = ActiveCall(gate.calls), CallSite(gate)
        self._task = graph_runs.RunningTask()
        self._commit_checks = [each.commit_checks for each in self._call.list_ancestors()]

    def wait_for_correction(self) -> None:
        """Keep the callers from being recorded, and the work from succeeding."""
        if self._check_is_in_time():
            return
        self._task.withhold_result(self._gate, self._error)
        self._gate.call_checks[self] = self._check_is_in_time
        for checks in self._gate.end_checks, *self._commit_checks:
            checks[self] = self._fail

    def note_valid_call(self, tool: str, values: Mapping[str, object]) -> None:
        """End the wait if the running code, which makes that call, corrects this one."""
        if tool != self._tool or self._check_is_in_time():
            return
        is_inside = self._call.parent in (None, *enclosing_calls.get()) and self._task.is_current()
        if is_inside and all(
            name in values and encoding.encode(values[name]).text == text
            for name, text in self._supplied.items()
        ):
            self._task.release_result()
            for checks in self._gate.call_checks, self._gate.end_checks, *self._commit_checks:
                checks.pop(self, None)

    def _check_is_in_time(self) -> Exception | None:
        is_too_late = (
            self._call.parent not in (None, *self._call.list_ancestors())
            or self._task.has_ended()
            or self._site.is_recorded()
            or self._gate.calls.phase is Phase.ENDED
        )
        return self._fail() if is_too_late else None

    def _fail(self) -> Exception:
        self._context.copy().run(self._decide, self._error)
        self._gate.call_checks.pop(self, None)  # last, or a parallel checkpoint could pass
        self._gate.end_checks.pop(self, None)
        return self._error


def note_valid_call(gate: WriteGate, tool: str, values: Mapping[str, object]) -> None:
    """Let a call correct the invalid ones that it matches."""
    for each in gate.call_checks.copy():
        if isinstance(each, InvalidCall):
            each.note_valid_call(tool, values)

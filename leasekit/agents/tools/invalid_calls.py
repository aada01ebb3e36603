"""Let a model correct a tool's missing or unknown argument, until a retry could skip that call.

    def node(state):
        for _ in range(3):
            with suppress(TypeError):
                return {"receipt": refund(**ask_model(state))}

If the node or the enclosing call ends without a valid call, the error decides the work before that
result is recorded.
"""

import inspect
from collections.abc import Callable, Collection, Mapping
from contextvars import copy_context
from typing import NamedTuple

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.replay.holder import new_call_site
from leasekit.agents.tools import arguments
from leasekit.holds.calls import ActiveCall, Phase, enclosing_calls
from leasekit.holds.gate import WriteGate
from leasekit.holds.participants import CheckList, Role
from leases import raise_if_interrupt


class Supplied(NamedTuple):
    """The JSON of the values that identify an invalid call."""

    once_per: Mapping[str, str]
    misnamed: Collection[str]  # those under unknown names, if a value in `once_per` is missing

    def matches(self, values: Mapping[str, object]) -> bool:
        """Return whether the arguments of a valid call repeat these values."""
        texts = {name: arguments.encode(value).text for name, value in values.items()}
        has_misnamed = not self.misnamed or any(each in self.misnamed for each in texts.values())
        return has_misnamed and self.once_per.items() <= texts.items()


def encode_supplied(
    signature: inspect.Signature,
    once_per: Collection[str],
    args: tuple[object, ...],
    kwargs: Mapping[str, object],
) -> Supplied | None:
    """Return what identifies a call, or None if that is unclear."""
    parameters = signature.parameters
    takes_any = any(each.kind is each.VAR_KEYWORD for each in parameters.values())
    known = {name: value for name, value in kwargs.items() if takes_any or name in parameters}
    try:
        bound = signature.bind_partial(*args, **known)
        values = {name: value for name, value in bound.arguments.items() if name in once_per}
        bound.apply_defaults()
        is_complete = all(name in bound.arguments for name in once_per)
        misnamed = [] if is_complete else [kwargs[name] for name in kwargs.keys() - known.keys()]
        return Supplied(
            {name: arguments.encode(value).text for name, value in values.items()},
            [arguments.encode(value).text for value in misnamed],
        )
    except Exception as error:  # a model's own serializer can raise anything
        raise_if_interrupt(error)
        return None


class InvalidCall:
    """An invalid call in a LangGraph task or in another call. Create it where it is made.

    Args:
        gate: That of the hold or the attempt.
        tool: The name of the tool.
        supplied: The result of `encode_supplied`.
        error: What the call raises.
        decide: Decides the work, in the context of the call.
    """

    def __init__(
        self,
        gate: WriteGate,
        tool: str,
        supplied: Supplied,
        error: TypeError,
        decide: Callable[[Exception], None],
    ) -> None:
        self._gate, self._tool, self._supplied = gate, tool, supplied
        self._error, self._decide = error, decide
        self._context = copy_context()
        self._call, self._site = ActiveCall(gate.calls), new_call_site(gate)
        self._task = internals.RunningTask()
        self._end_checks = gate.participants.find_or_add(_InvalidCalls).checks
        self._result_checks = [each.result_checks for each in self._call.list_ancestors()]

    def wait_for_correction(self) -> None:
        """Keep the callers from being recorded, and the work from succeeding."""
        if self.fail_if_too_late():
            return
        if not self._task.withhold_result(self._gate, self._error):
            self._fail()
            return
        for checks in self._end_checks, *self._result_checks:
            checks[self] = self._fail

    def note_valid_call(self, tool: str, values: Mapping[str, object]) -> None:
        """End the wait if the running code, which makes that call, corrects this one."""
        if tool != self._tool or self.fail_if_too_late():
            return
        is_inside = self._call.parent in (None, *enclosing_calls.get()) and self._task.is_current()
        if is_inside and self._supplied.matches(values):
            self._task.release_result()
            for checks in self._end_checks, *self._result_checks:
                checks.pop(self, None)

    def fail_if_too_late(self) -> Exception | None:
        """Decide the work, and return the decision, if no correction can come any more."""
        is_too_late = (
            self._call.parent not in (None, *self._call.list_ancestors())
            or self._task.has_ended()
            or self._site.is_skipped_by_retry()
            or self._gate.calls.phase is Phase.ENDED
        )
        return self._fail() if is_too_late else None

    def _fail(self) -> Exception:
        self._context.copy().run(self._decide, self._error)
        self._end_checks.pop(self, None)  # last, or a parallel checkpoint could pass
        return self._error


class _InvalidCalls(CheckList):
    """The key of a check is an `InvalidCall` or, outside any task and call, the tool's name."""

    role = Role.INVALID_CALL

    def list_waiting(self) -> list[InvalidCall]:
        return [each for each in self.checks.copy() if isinstance(each, InvalidCall)]

    def check_call(self) -> Exception | None:
        decisions = [each.fail_if_too_late() for each in self.list_waiting()]
        return next(filter(None, decisions), None)


def require_valid_call(gate: WriteGate, tool: str, error: TypeError) -> None:
    """Fail the work with `error` unless `note_bound_call` follows. No retry can skip this call."""
    gate.participants.find_or_add(_InvalidCalls).checks[tool] = lambda: error


def note_bound_call(gate: WriteGate, tool: str) -> None:
    """Undo `require_valid_call`, because a call's arguments have fit the tool's signature."""
    if invalid := gate.participants.find(_InvalidCalls):
        invalid.checks.pop(tool, None)


def note_valid_call(gate: WriteGate, tool: str, values: Mapping[str, object]) -> None:
    """Let a call correct the invalid ones that it matches."""
    if invalid := gate.participants.find(_InvalidCalls):
        for each in invalid.list_waiting():
            each.note_valid_call(tool, values)

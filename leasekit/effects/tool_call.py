"""One call of a tool: an effect that takes turns at its step, and can decide the attempt."""

from __future__ import annotations

import builtins
from typing import Any, Final

from leasekit.effects import protocol, refusals
from leasekit.effects.functions import (
    RETURNED,
    FunctionCall,
    StepUse,
    UserFunction,
    still_running_error,
)
from leasekit.errors import (
    EffectResultUnavailable,
    EffectUnknown,
    GiveUp,
    NotPerformed,
    Retry,
)
from leasekit.jobs.outcomes import JobResult
from leasekit.lease.calls import POLL_SECONDS, enclosing_calls
from leasekit.lease.write_gate import WriteGate
from leases import LeaseLost

DECISIONS: Final = Retry, GiveUp, EffectUnknown, EffectResultUnavailable, LeaseLost
EXCEPTION_GROUP: Final[Any] = getattr(builtins, "ExceptionGroup", ())  # since Python 3.11


class ToolCall(FunctionCall):
    """An exception decides the work as soon as it is raised, unless the model can safely handle it.

    The model can handle a refusal, and an error of a repeatable tool, but none of the DECISIONS.
    """

    def __init__(
        self, gate: WriteGate, use: StepUse, refusal_types: tuple[type[Exception], ...]
    ) -> None:
        super().__init__(gate, use)
        self._refusal_types = refusal_types
        self._harmless: Exception | None = None  # the exception that does not itself decide
        self._is_awaited = True
        self._has_started = False
        self._has_ended = False
        self._is_after_return = gate.calls.is_closed
        gate.call_checks.append(self._check_has_finished)

    async def perform_in_task(self) -> Any:
        """Like `perform`, but let a function that has started outlive a cancelled caller."""
        from leasekit.lease.protected_task import ProtectedTask  # slow to import

        task = ProtectedTask(self.perform(), self._gate.calls)
        self._cancel = task.cancel
        try:
            return await task.join()
        finally:
            self._is_awaited = False
            if not self._has_started:
                task.cancel()

    def _check_has_finished(self) -> Exception | None:
        """A caller that was cancelled has not forgotten the call, so the work can still succeed."""
        is_forgotten = self._is_after_return or (self._is_awaited and not self._has_ended)
        return still_running_error(self._use.step) if is_forgotten else None

    async def _perform_in_turn(self) -> Any:
        step, token = self._use.step, self._token
        try:
            await self._admit()
            while (holder := self._steps.used.setdefault(step, token)) is not token:
                if holder is RETURNED or holder in enclosing_calls.get():
                    raise protocol.reused_step_error(step)
                await self.sleep(POLL_SECONDS)
                await self._admit()
            return await self._perform()
        except protocol.RefusedBefore as refused:
            replayed = refusals.rebuild(refused.refusal, self._refusal_types)
            if isinstance(replayed, NotPerformed):
                replayed._claim(refused.key)
            raise replayed from None
        except Exception as error:
            is_too_late = self._gate.calls.is_closed and not self._has_started
            if not (is_too_late or error is self._harmless):
                self._gate.calls.decide(error)
            raise
        except BaseException as error:
            if self._has_started and not self._use.repeat:
                self._gate.calls.decide(RuntimeError(f"step {step!r} was ended by {error!r}"))
            raise
        finally:  # only after a decision, which the next call in line must see
            self._has_ended, self._harmless = True, None
            if self._steps.used.get(step) is token:
                del self._steps.used[step]

    async def _call_function(self, key: str) -> object:
        self._has_started = True
        try:
            return await super()._call_function(key)
        except Exception as error:
            is_refusal = self._is_refusal(error, key)
            self._weigh(error, is_outcome_safe=is_refusal or self._use.repeat)
            if is_refusal:
                refusal = refusals.describe(error, self._use.arguments or {})
                raise protocol.Withdrawn(error, refusal) from None
            raise

    async def _confirm(self, check: UserFunction, key: str) -> JobResult | None:
        try:
            return await super()._confirm(check, key)
        except Exception as error:
            self._weigh(error, is_outcome_safe=self._use.repeat)
            raise

    def _is_refusal(self, error: Exception, key: str) -> bool:
        """What a nested call raises says nothing about the rest of this function."""
        if isinstance(error, NotPerformed):
            return error._claim(key)
        return isinstance(error, self._refusal_types) and not self._gate.has_raised(error)

    def _weigh(self, error: Exception, *, is_outcome_safe: bool) -> None:
        for each in _unwrap(error):
            if isinstance(each, DECISIONS) or self._gate.is_outage(each):
                self._gate.calls.decide(each)
        if is_outcome_safe:
            self._harmless = error
        else:
            self._gate.calls.decide(error)


def _unwrap(error: Exception) -> list[Exception]:
    """Return an exception, followed by its explicit causes and the members of its groups."""
    found = [error]
    for each in found:
        members = each.exceptions if isinstance(each, EXCEPTION_GROUP) else ()
        for inner in each.__cause__, *members:
            if isinstance(inner, Exception) and all(inner is not seen for seen in found):
                found.append(inner)
    return found

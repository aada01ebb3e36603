"""`Held.effect`: perform an effect by calling a Python function or a coroutine function."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, TypeVar
from weakref import WeakKeyDictionary

from leasekit.backends.base import Session
from leasekit.effects import protocol
from leasekit.effects.store import check_step_name
from leasekit.effects.transitions import Call, Caller
from leasekit.errors import EffectResultUnavailable, NotPerformed
from leasekit.events.exceptions import describe_exception
from leasekit.jobs import values
from leasekit.jobs.operations import OperationScope, read_scope
from leasekit.jobs.outcomes import JobResult
from leasekit.lease.callables import check_function
from leasekit.lease.synchronous import run_synchronously
from leasekit.lease.write_gate import WriteGate
from leases import LeaseLost

UserFunction = Callable[[str], object]
_Result = TypeVar("_Result")


@dataclass
class _Steps:
    """What one holder remembers between its effects."""

    scope: OperationScope | None = None
    used: dict[str, object] = field(default_factory=dict)  # steps that run or have returned


_steps: Final[WeakKeyDictionary[WriteGate, _Steps]] = WeakKeyDictionary()


def perform_function(
    gate: WriteGate, step: str, function: UserFunction, check: UserFunction | None, *, repeat: bool
) -> Any:
    """Implement `Held.effect`."""
    check_step_name(step)
    check_function("function", function)
    is_async = _is_coroutine_function(function)
    if check is not None:
        check_function("check", check)
        if _is_coroutine_function(check) and not is_async:
            raise TypeError("check can be a coroutine function only if function is one")
    if not isinstance(repeat, bool):
        raise TypeError(f"repeat must be a bool, not {type(repeat).__name__}")
    gate.check_can_have_steps("effect")
    coroutine = _FunctionCall(gate, step, is_async=is_async).perform(function, check, repeat=repeat)
    gate.end_checks.append(partial(_check_has_finished, step, coroutine))
    return coroutine if is_async else run_synchronously(coroutine)


def _check_has_finished(step: str, coroutine: Coroutine[Any, Any, Any]) -> Exception | None:
    """Keep work that has skipped a step by mistake from being recorded as done."""
    state = inspect.getcoroutinestate(coroutine)
    if state == inspect.CORO_CLOSED:
        return None
    if state == inspect.CORO_CREATED:
        return TypeError(f"step {step!r} was never awaited, so its function was not called")
    return RuntimeError(f"step {step!r} was still running; wait for its task or thread")


def _is_coroutine_function(function: UserFunction) -> bool:
    """Also recognize an object with `async def __call__`."""
    while isinstance(function, partial):
        function = function.func
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(
        type(function).__call__
    )


class _FunctionCall:
    """One use of `Held.effect`. It is also the protocol's `Driver`."""

    def __init__(self, gate: WriteGate, step: str, *, is_async: bool) -> None:
        self.backlog = gate.backlog
        self._gate = gate
        self._step = step
        self._is_async = is_async
        self._steps = _steps.get(gate) or _steps.setdefault(gate, _Steps())

    async def perform(
        self, function: UserFunction, check: UserFunction | None, *, repeat: bool
    ) -> Any:
        try:
            self._gate.check_is_running()
        except LeaseLost as error:
            detail = protocol.describe_refusal(self._step, error)
            await self._gate.report_rejection("effect_rejected", detail, is_async=self._is_async)
            raise
        token = object()  # not `self`, which would keep the gate alive
        if self._steps.used.setdefault(self._step, token) is not token:  # atomic
            raise protocol.reused_step_error(self._step)
        try:
            return await self._perform(function, check, repeat=repeat)
        except EffectResultUnavailable as error:
            if error.step != self._step:  # from a nested effect
                del self._steps.used[self._step]
            raise
        except BaseException:
            del self._steps.used[self._step]
            raise

    async def _perform(
        self, function: UserFunction, check: UserFunction | None, *, repeat: bool
    ) -> Any:
        client = self._gate.client
        name = client.lease.resource
        if self._steps.scope is None:
            read = partial(read_scope, name=name)
            self._steps.scope = await protocol.run_with_retries(self, read)
        caller = Caller(name, client.lease.owner, client.initial_epoch, self._gate.kind == "job")
        call = protocol.new_call(caller, self._steps.scope, self._step, repeat=repeat)
        confirm = partial(self._confirm, check) if check else None
        return await protocol.perform(self, call, partial(self._call, function, call), confirm)

    async def _call(self, function: UserFunction, call: Call, key: str) -> JobResult:
        try:
            value = await self._value_of("function", function, key)
        except Exception as error:
            if not isinstance(error, NotPerformed) and error is not self._gate.outage:
                await protocol.note_failure(self, call, describe_exception(error))
            raise
        return values.to_step_result(value, "the function's return value")

    async def _confirm(self, check: UserFunction, key: str) -> JobResult | None:
        value = await self._value_of("check", check, key)
        if value is None or value is False:
            return None
        # Unlike the function, `check` can be corrected and called again.
        return JobResult(values.encode("the return value of check", value))

    async def _value_of(self, argument: str, function: UserFunction, key: str) -> object:
        value = function(key)
        if self._is_async and inspect.isawaitable(value):
            value = await value
        if inspect.isawaitable(value) or inspect.isgenerator(value) or inspect.isasyncgen(value):
            if inspect.iscoroutine(value):
                value.close()
            raise TypeError(
                f"{argument} returned a {type(value).__name__} instead of finishing its call; "
                "for asyncio, pass an `async def` function or a functools.partial of one"
            )
        return value

    # ---- The methods of `Driver`

    async def run(self, operation: Callable[[Session], _Result]) -> _Result:
        try:
            return await self._gate.call_database(operation, is_async=self._is_async)
        except LeaseLost as error:
            self._gate.abandon(error)
            raise

    async def sleep(self, seconds: float) -> None:
        if not self._is_async:
            time.sleep(seconds)
            return
        import asyncio  # slow to import

        await asyncio.sleep(seconds)

    def waiting(self) -> AbstractContextManager[object]:
        return self._gate.waiting()

    def is_stopping(self) -> bool:
        return self._gate.client.cancellation.lost.is_set()

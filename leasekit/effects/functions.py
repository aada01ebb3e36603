"""`Held.effect`: perform an effect by calling a Python function or a coroutine function."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar
from weakref import WeakKeyDictionary

from leasekit.backends.base import Session
from leasekit.effects import protocol
from leasekit.effects.binding import Arguments
from leasekit.effects.store import check_step_name
from leasekit.effects.transitions import Call, Caller
from leasekit.errors import EffectResultUnavailable, NotPerformed
from leasekit.events.exceptions import describe_exception
from leasekit.jobs import values
from leasekit.jobs.operations import OperationScope, read_scope
from leasekit.jobs.outcomes import JobResult
from leasekit.lease.callables import check_function
from leasekit.lease.calls import enclosing_calls
from leasekit.lease.synchronous import run_synchronously
from leasekit.lease.write_gate import WriteGate
from leases import LeaseLost

UserFunction = Callable[[str], object]
_Result = TypeVar("_Result")


RETURNED: Final = object()  # marks a step that `Held.effect` has used up


class StepUse(NamedTuple):
    """What the user's code asks of a step."""

    step: str
    function: UserFunction
    check: UserFunction | None
    repeat: bool
    is_async: bool
    arguments: Arguments | None = None  # of a tool


@dataclass
class Steps:
    """What one holder remembers between its effects."""

    scope: OperationScope | None = None
    used: dict[str, object] = field(default_factory=dict)  # a running call's token, or RETURNED
    tools: dict[str, object] = field(default_factory=dict)  # the code of each, by its name


_steps: Final[WeakKeyDictionary[WriteGate, Steps]] = WeakKeyDictionary()


def steps_of(gate: WriteGate) -> Steps:
    """Return the steps of the holder that uses `gate`. They live as long as the gate."""
    return _steps.get(gate) or _steps.setdefault(gate, Steps())


def perform_function(
    gate: WriteGate, step: str, function: UserFunction, check: UserFunction | None, *, repeat: bool
) -> Any:
    """Implement `Held.effect`."""
    check_step_name(step)
    is_async = check_options(function, check, repeat=repeat)
    gate.check_can_have_steps("effect")
    coroutine = FunctionCall(gate, StepUse(step, function, check, repeat, is_async)).perform()
    gate.call_checks.append(partial(_check_has_finished, step, coroutine))
    return coroutine if is_async else run_synchronously(coroutine)


def check_options(function: UserFunction, check: UserFunction | None, *, repeat: bool) -> bool:
    """Raise TypeError for an invalid option. Return whether `function` is a coroutine function."""
    check_function("function", function)
    is_async = _is_coroutine_function(function)
    if check is not None:
        check_function("check", check)
        if _is_coroutine_function(check) and not is_async:
            raise TypeError("check can be a coroutine function only if function is one")
    if not isinstance(repeat, bool):
        raise TypeError(f"repeat must be a bool, not {type(repeat).__name__}")
    return is_async


def _check_has_finished(step: str, coroutine: Coroutine[Any, Any, Any]) -> Exception | None:
    """Keep work that has skipped a step by mistake from being recorded as done."""
    state = inspect.getcoroutinestate(coroutine)
    if state == inspect.CORO_CLOSED:
        return None
    if state == inspect.CORO_CREATED:
        return TypeError(f"step {step!r} was never awaited, so its function was not called")
    return still_running_error(step)


def still_running_error(step: str) -> RuntimeError:
    """Return the error for work that has returned without waiting for a step."""
    return RuntimeError(f"step {step!r} was still running; wait for its task or thread")


def _is_coroutine_function(function: UserFunction) -> bool:
    """Also recognize an object with `async def __call__`."""
    while isinstance(function, partial):
        function = function.func
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(
        type(function).__call__
    )


class FunctionCall:
    """One use of `Held.effect`. It is also the protocol's `Driver`."""

    def __init__(self, gate: WriteGate, use: StepUse) -> None:
        self.backlog = gate.backlog
        self._gate = gate
        self._use = use
        self._is_async = use.is_async
        self._steps = steps_of(gate)
        self._token = object()  # not `self`, which would keep the gate alive
        self._cancel: Callable[[], object] | None = None

    async def perform(self) -> Any:
        """Return the step's result."""
        with self._gate.calls.running(is_async=self._is_async, cancel=self._cancel):
            return await self._perform_in_turn()

    async def _perform_in_turn(self) -> Any:
        await self._admit()
        step, used = self._use.step, self._steps.used
        if used.setdefault(step, self._token) is not self._token:  # atomic
            raise protocol.reused_step_error(step)
        try:
            result = await self._perform()
        except BaseException as error:
            if isinstance(error, EffectResultUnavailable) and error.step == step:  # not nested
                used[step] = RETURNED
            else:
                del used[step]
            raise
        used[step] = RETURNED
        return result

    async def _admit(self) -> None:
        try:
            self._gate.check_may_call()
        except LeaseLost as error:
            detail = protocol.describe_refusal(self._use.step, error)
            await self._gate.report_rejection("effect_rejected", detail, is_async=self._is_async)
            raise

    async def _perform(self) -> Any:
        client, use = self._gate.client, self._use
        name = client.lease.resource
        if self._steps.scope is None:
            read = partial(read_scope, name=name)
            self._steps.scope = await protocol.run_with_retries(self, read)
        caller = Caller(name, client.lease.owner, client.initial_epoch, self._gate.kind == "job")
        call = protocol.new_call(caller, self._steps.scope, use.step, repeat=use.repeat)
        call = call._replace(arguments=use.arguments)
        confirm = partial(self._confirm, use.check) if use.check else None
        try:
            return await protocol.perform(self, call, partial(self._call, call), confirm)
        except protocol.Withdrawn as withdrawn:
            errors = [withdrawn.error]
        raise errors.pop()  # here it keeps its context, and this frame does not refer to it

    async def _call(self, call: Call, key: str) -> JobResult:
        try:
            self._gate.check_may_call()  # again, because committing the intent takes time
        except Exception as error:
            raise protocol.Withdrawn(error) from None
        try:
            value = await self._call_function(key)
            self._gate.check_commits_of(self._token)
        except Exception as error:
            if not isinstance(error, NotPerformed) and not self._gate.is_outage(error):
                await protocol.note_failure(self, call, describe_exception(error))
            raise
        return values.to_step_result(value, "the function's return value")

    async def _call_function(self, key: str) -> object:
        return await self._value_of("function", self._use.function, key)

    async def _confirm(self, check: UserFunction, key: str) -> JobResult | None:
        value = await self._value_of("check", check, key)
        if value is None or value is False:
            return None
        # Unlike the function, `check` can be corrected and called again.
        return JobResult(values.encode("the return value of check", value))

    async def _value_of(self, argument: str, function: UserFunction, key: str) -> object:
        outer_calls = enclosing_calls.get()
        enclosing_calls.set((*outer_calls, self._token))
        try:
            value = function(key)
            if self._is_async and inspect.isawaitable(value):
                value = await value
        finally:
            enclosing_calls.set(outer_calls)  # `reset` fails if another context closes this call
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
        """Call `operation` with a session, and stop the work if its lease is lost."""
        try:
            return await self._gate.call_database(operation, is_async=self._is_async)
        except LeaseLost as error:
            self._gate.abandon(error)
            raise

    async def sleep(self, seconds: float) -> None:
        """Sleep, on the event loop if the function is a coroutine function."""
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

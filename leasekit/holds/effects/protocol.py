"""The order of an effect's transactions and its call, for Python functions and for commands.

`perform` commits an *intent*, which says that the call may happen, and only then makes the call. A
retry after a crash therefore finds one of three things. If the step has no intent, the function was
never called, and the retry calls it. If it has a result, the retry returns that. If it has an open
intent, the call may have taken effect, so the retry raises EffectUnknown instead of calling, unless
`check` finds the result or the step has `repeat`.

The functions are coroutines so that one implementation serves all callers. With a synchronous
driver they never suspend; see `run_synchronously`.
"""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Protocol

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, Session
from leasekit.backends.retry import DATABASE_ERRORS, MAX_OUTAGE_SECONDS, RetryPolicy, is_transient
from leasekit.errors import EffectResultUnavailable, EffectUnknown
from leasekit.holds.backlog import Backlog
from leasekit.records import schema
from leasekit.records.events.recorder import report_rejection
from leasekit.records.jobs.operations import OperationScope
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.steps import store
from leasekit.records.steps.model import Call, Caller, Effect
from leasekit.records.steps.stored_format import Act, Refusal
from leases import LeaseLost, suppress_errors

Function = Callable[[str], Awaitable[JobResult]]  # takes the key
LookUp = Callable[[Effect], Awaitable[JobResult | None]]  # `check`; None means "not found"


class Withdrawn(Exception):
    """Raised by a `Function` that did nothing, so that `perform` clears its intent.

    Attributes:
        error: What the caller of `perform` must then raise to the user's code.
        refusal: What a replay needs to raise that error again, if anything.
        act: The step's new mark for the replay rule, if it changes.
    """

    def __init__(
        self, error: BaseException, refusal: Refusal | None = None, act: Act | None = None
    ) -> None:
        self.error, self.refusal, self.act = error, refusal, act


class CannotCall(Exception):
    """The step needs a call of a function that cannot take the key. No intent was stored."""


class Driver(Protocol):
    """Reaches the lease database for one caller."""

    name: str  # of the job or hold
    backlog: Backlog
    has_hidden_acts: bool  # as in `Call`; the function sets it while it runs

    async def run[Result](self, operation: Callable[[Session], Result]) -> Result:
        """Call `operation` with a session. Operations end in the order in which they start."""

    async def sleep(self, seconds: float) -> None:
        """Wait before a retry."""

    def waiting(self) -> AbstractContextManager[object]:
        """Let the worker know that a block's time is spent on the database, and not on the job."""

    def is_stopping(self) -> bool:
        """Return whether to stop waiting for an unavailable database."""


def new_call(
    caller: Caller, scope: OperationScope, step: str, *, repeat: bool, tick: int = 0
) -> Call:
    """Return the argument of `perform`."""
    return Call(caller, step, scope.operation_id(step), schema.random_id(), repeat, tick)


def reused_step_error(step: str) -> ValueError:
    """Return the error for a step that is running or has returned in this attempt."""
    return ValueError(
        f"step {step!r} was already used in this attempt; give each call its own step"
    )


async def perform(
    driver: Driver,
    call: Call,
    function: Function,
    check: LookUp | None,
    *,
    can_call: bool = True,
    commit: Callable[[Call], Awaitable[Effect]] | None = None,
) -> Effect:
    """Return the step's row once it is done.

    Without `can_call`, raise CannotCall instead of committing an intent. `commit` takes the place
    of `commit_intent`.
    """
    # 1. Look for an earlier result. Step 2 would find it too, but takes locks. The first holder of
    # a name rarely has one, so it saves this read.
    effect = None
    if check or call.caller.epoch > 1 or not can_call:
        effect = await run_fenced(driver, call, store.find)
    if effect and effect.has_open_call() and check and (confirmed := await check(effect)):
        effect = await _record(driver, call, effect, confirmed)
    if effect and effect.state == "done":
        return effect
    is_unknown = effect is not None and effect.has_open_call() and not call.may_repeat
    if not (can_call or is_unknown):  # step 2 reports an unknown outcome
        raise CannotCall

    # 2. Commit the intent. If the row then shows another call's intent, that call may have acted.
    effect = await (commit(call) if commit else commit_intent(driver, call))
    if effect.state == "done":
        return effect
    if not effect.is_open_intent_of(call):
        name = call.caller.name
        raise EffectUnknown(name, call.step, effect.key, effect.attempt, effect.result_error)

    # 3. Make the call. A crash, or any exception except Withdrawn, leaves the intent open.
    try:
        result = await function(effect.key)
    except Withdrawn as withdrawn:
        call = call._replace(act=withdrawn.act or call.act, has_hidden_acts=driver.has_hidden_acts)
        withdraw = partial(store.withdraw, call=call, refusal=withdrawn.refusal)
        await run_with_retries(driver, withdraw, settle=withdraw)
        raise

    # 4. Record the result.
    if driver.has_hidden_acts:
        call = call._replace(has_hidden_acts=True)
    return await _record(driver, call, effect, result)


async def commit_intent(driver: Driver, call: Call, rule: store.BeginRule | None = None) -> Effect:
    """Try to commit the call's intent, and return the step's row. `rule` is for `store.begin`.

    If the commit's reply is lost and the caller gives up, the intent is withdrawn later.
    """
    begin = partial(store.begin, rule=rule) if rule else store.begin
    return await run_fenced(driver, call, begin, settle=partial(store.withdraw, call=call))


async def note_failure(driver: Driver, call: Call, error: str) -> None:
    """Try to store how a call failed, which tells an operator how to resolve it."""
    with suppress_errors(*DATABASE_ERRORS, OSError):  # which must not replace the call's own error
        await driver.run(partial(store.set_call_error, call=call, error=error))


async def run_fenced[Result](
    driver: Driver,
    call: Call,
    operation: Callable[..., Result],  # takes a session and `call`
    *,
    settle: Callable[[Session], object] | None = None,
) -> Result:
    """Run an operation that rejects a stale caller, and report the rejection."""
    try:
        return await run_with_retries(driver, partial(operation, call=call), settle=settle)
    except LeaseLost as error:
        event = call.caller.new_event("effect_rejected", describe_refusal(call.step, error))
        await report_rejection(event, driver.run)
        raise


def describe_refusal(step: str, error: LeaseLost) -> str:
    """Return the detail of the event for a step that a stale caller could not start."""
    return f"step {step!r} was not called: {error}"


async def _record(driver: Driver, call: Call, intent: Effect, result: JobResult) -> Effect:
    """Record a result unless the step already has one, and return the step's row."""
    record = partial(store.record, call=call, intent=intent, result=result)
    return await run_with_retries(driver, record, settle=record)


def check_has_result(name: str, step: str, effect: Effect) -> None:
    """Raise EffectResultUnavailable if a step took effect, but its result was not stored."""
    if effect.result_error is not None:
        raise EffectResultUnavailable(name, step, effect.attempt, effect.result_error)


async def run_with_retries[Result](
    driver: Driver,
    operation: Callable[[Session], Result],
    *,
    settle: Callable[[Session], object] | None = None,
) -> Result:
    """Run an operation, and wait out an outage unless the caller is stopping.

    `settle` is a transaction that stores what only this process knows, such as the function's
    result, or that the function was never called. If the operation does not finish, `settle` is
    left in the backlog, so that the outcome does not become unknown. After Ctrl-C or a
    cancellation, `settle` is also tried immediately.
    """

    def on_retry(error: Exception) -> None:
        if driver.is_stopping() and brief.has_expired():
            raise error
        if operation is settle:  # after `limit`, the worker does not wait for this thread
            driver.backlog[operation] = driver.name

    brief = RetryPolicy(BUSY_TIMEOUT_SECONDS)
    retry = RetryPolicy(MAX_OUTAGE_SECONDS, on_retry=on_retry)
    try:
        with driver.waiting():
            result = await retry.call_async(partial(driver.run, operation), driver.sleep)
            driver.backlog.pop(operation, None)
            return result
    except (Exception, GeneratorExit) as error:  # a coroutine that is being closed cannot wait
        if settle and is_transient(error):
            driver.backlog[settle] = driver.name
        raise
    except BaseException:
        if settle:
            driver.backlog[settle] = driver.name
            with suppress(*DATABASE_ERRORS):
                await driver.run(settle)
                driver.backlog.pop(settle, None)
        raise

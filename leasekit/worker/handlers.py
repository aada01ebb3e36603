"""Run a Python handler, and decide what its return value or exception means for its job."""

from __future__ import annotations

import inspect
import signal
import sys
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from traceback import walk_tb
from types import FrameType
from typing import Final

from leasekit.blocks.held import Held
from leasekit.events.exceptions import describe_exception
from leasekit.events.logger import get_logger
from leasekit.jobs.names import quoted
from leasekit.jobs.outcomes import NO_RESULT, Failure, HandlerOutcome, JobResult, Unfinished
from leasekit.jobs.values import to_result
from leasekit.lease.callables import check_function
from leasekit.worker.attempt import Attempt

# With these statuses, a handler is probably stopping its worker on purpose. If the worker
# continued, every remaining job would fail in the same way.
STOP_STATUSES: Final = None, 0, 128 + signal.SIGINT, 128 + signal.SIGTERM
COROUTINE_ADVICE: Final = (
    "await it in an `async def` handler, and pass that to leasekit.coroutines.work"
)


def check_handler(function: object) -> None:
    """Raise TypeError if calling `function` would not run its body."""
    check_function("function", function)
    if inspect.iscoroutinefunction(function):
        raise TypeError("function is a coroutine function; use leasekit.coroutines.work")


def run_handler(function: Callable[[Held], object], held: Held) -> HandlerOutcome:
    """Call a handler, and return how it ended."""
    try:
        value = function(held)
    except BaseException as error:
        return outcome_of_exception(error)
    return outcome_of_value(value)


def end_handler(attempt: Attempt, outcome: HandlerOutcome) -> None:
    """Pass a handler's outcome to its attempt, and warn if a shutdown discards its result."""
    if isinstance(attempt.set_outcome(outcome), Unfinished) and isinstance(outcome, JobResult):
        get_logger().warning(
            "%s will run again, because its handler returned after it was told to stop and may "
            "not have finished; set grace to the time that running jobs need after SIGTERM",
            quoted(attempt.name),
        )


def outcome_of_value(value: object) -> HandlerOutcome:
    """Return the outcome of a handler that returned `value`."""
    if value is None:
        return NO_RESULT
    try:
        _check_has_run(value)
        return to_result(value)
    except BaseException as error:
        return Unfinished(error)


def _check_has_run(result: object) -> None:
    """Raise TypeError if a handler returned a call that has not started."""
    if _discard_unstarted_coroutine(result):
        raise TypeError(f"the handler returned a coroutine that never ran; {COROUTINE_ADVICE}")
    if isinstance(result, (AbstractContextManager, AbstractAsyncContextManager)):
        result = inspect.getattr_static(result, "gen", None)  # set by @contextmanager
    if inspect.isasyncgen(result) or _is_unstarted_generator(result):
        raise TypeError(
            "the handler returned a generator that never ran; consume it in the handler"
        )


def _discard_unstarted_coroutine(result: object) -> bool:
    """Return whether `result` is an unstarted coroutine or task, and if so keep it from running."""
    asyncio = sys.modules.get("asyncio")  # slow to import, and no task exists without it
    if asyncio and isinstance(result, asyncio.Task):
        return _is_unstarted_coroutine(result.get_coro()) and bool(result.cancel())
    if isinstance(result, Coroutine) and _is_unstarted_coroutine(result):
        result.close()
        return True
    return False


def _is_unstarted_coroutine(coroutine: object) -> bool:
    if inspect.iscoroutine(coroutine):
        return inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED
    return True  # a compiled or wrapped coroutine does not expose its state


def _is_unstarted_generator(result: object) -> bool:
    return (
        inspect.isgenerator(result)
        and result.gi_code.co_name != "<genexpr>"  # a value from a body that did run
        and inspect.getgeneratorstate(result) == inspect.GEN_CREATED
    )


def outcome_of_exception(error: BaseException) -> HandlerOutcome:
    """Return the outcome of a handler that raised `error`."""
    if isinstance(error, Exception):
        return Failure.from_exception(error)
    if _is_shutdown(error):
        return Unfinished(error)
    reason = describe_exception(error, f"the handler raised {error!r}")
    if isinstance(error, getattr(sys.modules.get("asyncio"), "CancelledError", ())):
        return Failure(reason, error)  # it awaited something that was cancelled
    if not isinstance(error, SystemExit):
        return Failure(reason, error, stops_worker=True)
    if error.code in STOP_STATUSES:
        return Failure(f"{reason}; it must return to complete its job", error, stops_worker=True)
    return Failure(reason, error)


def _is_shutdown(error: BaseException | None) -> bool:
    """Return whether `error`, or an exception that it replaced, came from outside the job."""
    while error is not None:
        if isinstance(error, (KeyboardInterrupt, GeneratorExit)):
            return True
        if type(error).__name__ == "GreenletExit":  # how gevent kills a worker
            return True
        frames = (frame for frame, _ in walk_tb(error.__traceback__))
        if not isinstance(error, Exception) and any(map(_is_signal_handler, frames)):
            return True
        error = error.__context__
    return False


def _is_signal_handler(frame: FrameType) -> bool:
    """Return whether `frame` is a call of a signal handler.

    Python passes the interrupted frame to a handler, which identifies even one that has uninstalled
    itself. A handler that has deleted its arguments is recognized by its code.
    """
    names, varargs, _, variables = inspect.getargvalues(frame)
    arguments = [variables.get(name) for name in names]
    if varargs and isinstance(variables.get(varargs), tuple):
        arguments.extend(variables[varargs])
    if frame.f_back and any(argument is frame.f_back for argument in arguments):
        return True
    handlers = map(signal.getsignal, signal.valid_signals())
    return any(getattr(handler, "__code__", None) is frame.f_code for handler in handlers)

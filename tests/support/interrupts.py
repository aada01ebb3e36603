"""Raise an exception in the middle of a call, as a signal handler does."""

import contextlib
import inspect
import itertools
import signal
import sys

from tests.support.inner_calls import MIN_POINTS, is_library

CAN_RESUME = inspect.CO_GENERATOR | inspect.CO_COROUTINE


class Timeout(TimeoutError, RuntimeError, ValueError):
    """A signal handler can raise any class that the library expects from a failed call."""


@contextlib.contextmanager
def timing_out_on_sigint():
    def handler(*_):
        raise Timeout("raised by the signal handler")

    previous = signal.signal(signal.SIGINT, handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous)


def time_out_by_signal(*_, **__):
    with timing_out_on_sigint():
        signal.raise_signal(signal.SIGINT)


def time_out_at_each_point(call):
    """Call repeatedly, with a `Timeout` at a new point. Assert that it propagates as itself.

    A point is an entry to a function of the library, or a return to it from C. Yield a description
    of each, while the exception and its traceback are still alive.
    """
    call()  # imports what it needs
    visited = set()
    while True:
        places, error = _time_out_at_new_point(call, visited)
        if not places:
            assert error is None and len(visited) >= MIN_POINTS, (error, visited)
            return
        is_same = type(error) is Timeout and str(error) == "raised by the signal handler"
        assert is_same, f"{error!r} after a timeout at {places[0]}"
        yield places[0]


def _time_out_at_new_point(call, visited):
    places = []

    def profile(frame, event, function):
        if event == "c_return" and function.__name__ == "__enter__":  # a limit of Python
            return
        # A profile function's exception would bypass the `finally` clauses of a resumed frame.
        is_entry = event == "call" and not frame.f_code.co_flags & CAN_RESUME
        if not ((is_entry or event == "c_return") and is_library(frame)):
            return
        caller = frame.f_back
        point = frame.f_code, frame.f_lasti, caller.f_code, caller.f_lasti
        if point not in visited and not _is_in_finalizer(frame):
            visited.add(point)
            places.append(f"{frame.f_code.co_name}:{frame.f_lineno} in {caller.f_code.co_name}")
            time_out_by_signal()

    previous_profile = sys.getprofile()
    sys.setprofile(profile)
    try:
        call()
    except Exception as error:
        return places, error
    finally:
        sys.setprofile(previous_profile)
    return places, None


def _is_in_finalizer(frame):
    """Python itself discards an exception there."""
    while frame and frame.f_code.co_name != "__del__":
        frame = frame.f_back
    return frame is not None


def interrupt_each_step(call):
    """Raise KeyboardInterrupt at each call and line of `scoped` and contextlib; yield it in a list.

    The list has the only reference, so clearing it closes any generator that the traceback keeps.
    """
    for step in itertools.count(1):
        interrupts = _interrupt(call, step)
        if not interrupts:
            assert step > 1, "the call uses no context manager"
            return
        yield interrupts
        interrupts.clear()


def _interrupt(call, step):
    steps = itertools.count(1)

    def trace(frame, event, _):
        code = frame.f_code
        if code.co_filename != contextlib.__file__ and not code.co_qualname.startswith("_Scope."):
            return None
        if event in ("call", "line") and next(steps) == step:
            raise KeyboardInterrupt
        return trace

    previous_trace = sys.gettrace()
    sys.settrace(trace)
    try:
        next(call() for _ in range(1))  # or an interrupt in `except` could leave sys.exc_info() set
    except KeyboardInterrupt as interrupt:
        return [interrupt]
    finally:
        sys.settrace(previous_trace)
    return []

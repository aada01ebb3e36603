"""Interrupt a call where no `try` statement can protect it: in the `with` statement's own code."""

import contextlib
import itertools
import sys


def interrupt_each_step(call):
    """Raise KeyboardInterrupt at each call and line of contextlib in turn, and yield it in a list.

    The list has the only reference, so clearing it closes any generator that the traceback keeps.
    """
    for step in itertools.count(1):
        interrupts = _interrupt(call, step)
        if not interrupts:
            assert step > 1, "the call does not use contextlib"
            return
        yield interrupts
        interrupts.clear()


def _interrupt(call, step):
    steps = itertools.count(1)

    def trace(frame, event, _):
        if frame.f_code.co_filename != contextlib.__file__:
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

"""Fixtures that outlive one test."""

import atexit
from contextlib import AbstractContextManager, ExitStack
from typing import TypeVar

T = TypeVar("T")


# `atexit` must not have the only reference to a fixture. `multiprocessing`
# clears `atexit` in a forked child, which would then finalize the fixture that its parent uses.
_stacks: list[ExitStack] = []


def keep_until_exit[T](fixture: AbstractContextManager[T]) -> T:
    """Enter a context manager now, and leave it when this process exits."""
    stack = ExitStack()
    value = stack.enter_context(fixture)
    _stacks.append(stack)
    atexit.register(stack.close)
    return value

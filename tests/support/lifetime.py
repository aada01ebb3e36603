"""Fixtures that outlive one test."""

from __future__ import annotations

import atexit
import os
import tempfile
from contextlib import AbstractContextManager, ExitStack
from functools import cache
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

SHARED_DIRECTORY_VARIABLE = "TEST_LEASES_SHARED_DIRECTORY"

# `atexit` must not have the only reference to a fixture. Since Python 3.13, `multiprocessing`
# clears `atexit` in a forked child, which would then finalize the fixture that its parent uses.
_stacks: list[ExitStack] = []


def keep_until_exit(fixture: AbstractContextManager[T]) -> T:
    """Enter a context manager now, and leave it when this process exits."""
    stack = ExitStack()
    value = stack.enter_context(fixture)
    _stacks.append(stack)
    atexit.register(stack.close)
    return value


@cache
def shared_directory() -> Path:
    """Return a temporary directory that this process shares with its later children."""
    if SHARED_DIRECTORY_VARIABLE not in os.environ:
        directory = keep_until_exit(tempfile.TemporaryDirectory(prefix="leases-test-"))
        os.environ[SHARED_DIRECTORY_VARIABLE] = directory
    return Path(os.environ[SHARED_DIRECTORY_VARIABLE])

"""Defer job-control stops, such as Ctrl-Z, until the `leases` command has no open transaction.

A process that is stopped in a transaction keeps SQLite's write lock and blocks all other writers.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Final

# By Ctrl-Z, and by a terminal that COMMAND uses in the background.
STOPS: Final = "SIGTSTP", "SIGTTIN", "SIGTTOU"

deferred: Final = set[int]()  # those that wait; none but in the command
_background: Final = threading.Lock()


@contextmanager
def defer_suspension() -> Iterator[None]:
    """Let what would stop this process wait until `allow_suspension` or the block's end."""
    found = {n for n in signal.Signals if n.name in STOPS and signal.getsignal(n) == signal.SIG_DFL}
    if found:  # Windows has none
        deferred.update(found - signal.pthread_sigmask(signal.SIG_BLOCK, found))
    try:
        yield
    finally:
        if deferred:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, deferred)
        deferred.clear()


@contextmanager
def allow_suspension() -> Iterator[None]:
    """Let the command be stopped in a block of the main thread, which has no transaction open."""
    if not deferred:
        yield
        return
    with _background:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, deferred)
        try:
            yield
        finally:
            signal.pthread_sigmask(signal.SIG_BLOCK, deferred)


@contextmanager
def prevent_suspension() -> Iterator[None]:
    """Let the command be stopped only before or after a block of a thread in the background."""
    with _background if deferred else nullcontext():
        yield


def stop(number: int) -> None:
    """Stop by a signal that was taken from those that wait; return once all goes on."""
    signal.raise_signal(number)  # so that it waits again, unless a SIGCONT comes
    with allow_suspension():
        pass

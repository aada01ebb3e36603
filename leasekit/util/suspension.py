"""Defer job-control stops, such as Ctrl-Z, until the `leases` command has no open transaction.

A process that is stopped in a transaction keeps SQLite's write lock and blocks all other writers.
"""

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Final

# Sent on Ctrl-Z, and when COMMAND uses the terminal from the background.
STOP_SIGNALS: Final = "SIGTSTP", "SIGTTIN", "SIGTTOU"

deferred_signals: Final = set[int]()  # always empty outside the `leases` command
_suspension_lock: Final = threading.Lock()
_turnstile: Final = threading.Lock()  # the main thread holds it while it waits for that lock


@contextmanager
def defer_suspension() -> Iterator[None]:
    """Block the stop signals during the block, except inside `allow_suspension`."""
    signals = {
        n
        for n in signal.Signals
        if n.name in STOP_SIGNALS and signal.getsignal(n) == signal.SIG_DFL
    }
    if signals:  # Windows has none
        deferred_signals.update(signals - signal.pthread_sigmask(signal.SIG_BLOCK, signals))
    try:
        yield
    finally:
        stop_deferring()


def stop_deferring() -> None:
    """End `defer_suspension`, as before Python code of the user's runs in this process."""
    if deferred_signals:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, deferred_signals)
    deferred_signals.clear()


@contextmanager
def allow_suspension() -> Iterator[None]:
    """Unblock the stop signals. Use this in the main thread, with no transaction open."""
    if not deferred_signals:
        yield
        return
    with _turnstile, _suspension_lock:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, deferred_signals)
        try:
            yield
        finally:
            signal.pthread_sigmask(signal.SIG_BLOCK, deferred_signals)


@contextmanager
def prevent_suspension() -> Iterator[None]:
    """Keep the process from being suspended while a background thread runs the block."""
    if deferred_signals:
        with _turnstile:  # locks are not fair, so calls in a row could starve the main thread
            pass
    with _suspension_lock if deferred_signals else nullcontext():
        yield


def suspend(signum: int) -> None:
    """Deliver a stop signal that the caller has consumed. Return when the process resumes."""
    signal.raise_signal(signum)  # pending again, unless a SIGCONT discards it
    with allow_suspension():
        pass

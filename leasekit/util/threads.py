"""Start background threads that do not receive signals, and wake one thread from another."""

import os
import signal
import threading
from functools import cache
from types import BuiltinFunctionType
from typing import Final

from leases import suppress_errors

_all_signals: Final = cache(signal.valid_signals)  # as slow as starting a thread


class Wakeup:
    """A flag that any thread can set, and that one thread waits for and clears.

    `threading.Event` can keep its internal lock after a Ctrl-C, which would block the setters.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()  # unlocked while the flag is set
        self._lock.acquire()

    def set(self) -> None:
        """End the current wait, or the next one if the thread is not waiting."""
        if self._lock.locked():
            with suppress_errors(RuntimeError):  # another thread has just set it
                self._lock.release()

    def wait(self, timeout_seconds: float) -> bool:
        """Wait until the flag is set, and clear it. Return False after the timeout."""
        return self._lock.acquire(timeout=timeout_seconds)


def are_threads_greenlets() -> bool:
    """Return whether gevent or eventlet has replaced threads. Greenlets share their signals."""
    return not isinstance(threading.get_ident, BuiltinFunctionType)


def start_with_signals_blocked(thread: threading.Thread) -> None:
    """Start `thread` with all signals blocked, so that the main thread receives them."""
    if os.name != "posix" or are_threads_greenlets():
        thread.start()
        return
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, _all_signals())  # can raise a pending interrupt
        thread.start()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

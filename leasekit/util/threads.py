"""Start background threads that do not receive signals, and wake one thread from another."""

import _signal  # type: ignore[import-not-found]
import os
import signal
import threading
from collections.abc import Callable, Sequence
from functools import partial
from types import BuiltinFunctionType
lazy import select

from leases import suppress_errors


class Wakeup:
    """A flag that any thread can set, and that one thread waits for and clears.

    `threading.Event` can keep its internal lock after a Ctrl-C, which would block the setters.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()  # unlocked while the flag is set
        self._lock.acquire()

    def set(self) -> None:
        """End the current wait, or the next one if the thread is not waiting."""
        with suppress_errors(RuntimeError):  # it is already set
            self._lock.release()

    def wait(self, timeout_seconds: float) -> bool:
        """Wait until the flag is set, and clear it. Return False after the timeout."""
        return self._lock.acquire(timeout=timeout_seconds)


def wait_until_readable(descriptors: Sequence[int], timeout_seconds: float) -> list[int]:
    """Return the descriptors that have input, or none after the timeout."""
    if not hasattr(select, "poll"):  # on Windows, and under eventlet
        return select.select(descriptors, [], [], timeout_seconds)[0]
    poll = select.poll()  # which accepts any number, unlike `select`
    for descriptor in descriptors:
        poll.register(descriptor, select.POLLIN)
    return [descriptor for descriptor, _ in poll.poll(1000 * timeout_seconds)]


def are_threads_greenlets() -> bool:
    """Return whether gevent or eventlet has replaced threads. Greenlets share their signals."""
    return not isinstance(threading.get_ident, BuiltinFunctionType)


def save_signal_mask() -> Callable[[], object]:
    """Return a function that makes any thread block the signals that this one blocks now."""
    if os.name != "posix" or are_threads_greenlets():
        return lambda: None
    mask = _signal.pthread_sigmask(signal.SIG_BLOCK, ())
    return partial(_signal.pthread_sigmask, signal.SIG_SETMASK, mask)


def start_with_signals_blocked(thread: threading.Thread) -> None:
    """Start `thread` with all signals blocked, so that the main thread receives them."""
    if os.name != "posix" or are_threads_greenlets():
        thread.start()
        return
    # The wrapper in `signal` converts each number to an enum, which takes longer than the start.
    mask = _signal.pthread_sigmask(signal.SIG_BLOCK, ())
    try:
        _signal.pthread_sigmask(signal.SIG_BLOCK, _signal.valid_signals())  # can raise an interrupt
        thread.start()
    finally:
        _signal.pthread_sigmask(signal.SIG_SETMASK, mask)

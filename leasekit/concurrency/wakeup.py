"""Wake one thread from another."""

from __future__ import annotations

import threading

from leases import suppress_errors


class Wakeup:
    """A flag that any thread can set, and that one thread waits for and clears.

    Two standard classes are unsuitable. Before Python 3.13, `SimpleQueue.get` can ignore its
    timeout and block until the next item if the thread is paused until the timeout has passed.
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

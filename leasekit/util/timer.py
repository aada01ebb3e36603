"""One timer for all the time limits of a worker, because a thread for each job slows it down."""

import math
import sys
import threading
import time
from collections.abc import Callable
from typing import Final

from leasekit.util.threads import Wakeup, start_with_signals_blocked
from leases import suppress_errors

MAX_WAIT_SECONDS: Final = 3600  # eventlet cannot wait for `threading.TIMEOUT_MAX`
JOIN_SECONDS: Final = 1  # a daemon thread can hang while Python exits


def _now(fallback: Callable[[], float] = time.monotonic) -> float:
    """Read the clock of `time.monotonic` directly, because a user's test can freeze that one."""
    if sys.platform == "win32":
        return fallback()
    return time.clock_gettime(getattr(time, "CLOCK_UPTIME_RAW", time.CLOCK_MONOTONIC))


class SharedTimer:
    """Waits on its own thread, so that a limit applies even while a renewal is blocked.

    One thread at a time can schedule calls, and any can cancel them. No method holds a lock, which
    an interrupt or a fork could leave locked.
    """

    def __init__(self) -> None:
        self._deadlines: dict[Callable[[], object], float] = {}
        self._latest_deadline = -math.inf  # even if its call was cancelled
        self._wake_at = math.inf
        self._wakeup = Wakeup()
        self._thread: threading.Thread | None = None
        self._is_closed = False

    def call_later(self, seconds: float, callback: Callable[[], object]) -> None:
        """Schedule a call. Once it is due, it gets a thread, so that it delays no other."""
        self._deadlines[callback] = self._latest_deadline = deadline = _now() + seconds
        if not (self._thread and self._thread.is_alive()):  # also after a failed start or a fork
            self._thread = threading.Thread(target=self._run, name="leasekit-timer", daemon=True)
            start_with_signals_blocked(self._thread)
        elif deadline < self._wake_at:
            self._wakeup.set()

    def cancel(self, callback: Callable[[], object]) -> None:
        """Forget a call, unless it has begun."""
        self._deadlines.pop(callback, None)

    def close(self) -> None:
        """Stop the thread and wait for it."""
        self._is_closed = True
        self._wakeup.set()
        if self._thread:
            with suppress_errors(RuntimeError):  # it was never started
                self._thread.join(JOIN_SECONDS)

    def _run(self) -> None:
        while not self._is_closed:
            self._wake_at = math.inf  # so that a call which this pass misses ends the next wait
            now = _now()
            self._call_due(now)
            # Without this, an idle timer would have to be woken for each short job.
            idle_until = self._latest_deadline if self._latest_deadline > now else math.inf
            self._wake_at = min(self._deadlines.copy().values(), default=idle_until)
            self._wakeup.wait(min(max(self._wake_at - _now(), 0), MAX_WAIT_SECONDS))

    def _call_due(self, now: float) -> None:
        for callback, deadline in self._deadlines.copy().items():
            if deadline <= now and self._deadlines.pop(callback, None) is not None:
                try:
                    threading.Thread(target=callback, name="leasekit-limit", daemon=True).start()
                except RuntimeError:  # the process cannot start more threads
                    callback()

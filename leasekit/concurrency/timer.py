"""One timer for all the time limits of a worker, because a thread for each job slows it down."""

from __future__ import annotations

import math
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from leasekit.concurrency.threads import start_with_signals_blocked
from leasekit.concurrency.wakeup import Wakeup

JOIN_SECONDS: Final = 1.0  # a callback can block on a lock that a Ctrl-C has left locked


class SharedTimer:
    """Calls functions on its own thread, so that they run even while a renewal is blocked.

    One thread at a time can schedule calls, and any can cancel them. No method holds a lock, which
    an interrupt or a fork could leave locked.
    """

    _clock = staticmethod(time.monotonic)  # the real one, even while a user's test freezes time

    def __init__(self) -> None:
        self._deadlines: dict[Callable[[], object], float] = {}
        self._latest_deadline = -math.inf  # even if its call was cancelled
        self._wake_at = math.inf
        self._wakeup = Wakeup()
        self._thread: threading.Thread | None = None
        self._is_closed = False

    def call_later(self, seconds: float, callback: Callable[[], object]) -> None:
        """Schedule a call, which must not block."""
        self._deadlines[callback] = self._latest_deadline = deadline = self._clock() + seconds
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
            with suppress(RuntimeError):  # it was never started
                self._thread.join(JOIN_SECONDS)

    def _run(self) -> None:
        while not self._is_closed:
            self._wake_at = math.inf  # so that a call which this pass misses ends the next wait
            now = self._clock()
            self._call_due(now)
            # Without this, an idle timer would have to be woken for each short job.
            idle_until = self._latest_deadline if self._latest_deadline > now else math.inf
            self._wake_at = min(self._deadlines.copy().values(), default=idle_until)
            self._wakeup.wait(min(max(self._wake_at - self._clock(), 0), threading.TIMEOUT_MAX))

    def _call_due(self, now: float) -> None:
        for callback, deadline in self._deadlines.copy().items():
            if deadline <= now and self._deadlines.pop(callback, None) is not None:
                try:
                    callback()
                except Exception as error:  # the other limits must still apply
                    sys.excepthook(type(error), error, error.__traceback__)

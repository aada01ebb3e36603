"""Shut down Python workers gracefully on SIGTERM.

All workers of a process share one signal handler, which is installed while any of them listens.
"""

import os
import signal
import threading
import time
from collections.abc import Iterator
from queue import SimpleQueue
from types import FrameType
from typing import Any, Final

from leasekit.queue.worker.loop import Worker
from leasekit.util.threads import Wakeup, start_with_signals_blocked
from leases import scoped, suppress_errors

SIGTERM_STATUS: Final = 128 + signal.SIGTERM


@scoped
def handle_sigterm(worker: Worker, *, by_default: bool) -> Iterator[None]:
    """Drain `worker` on SIGTERM, and interrupt it when its grace period ends.

    Without a grace period, do so only if `by_default` is true and SIGTERM would kill the process.
    """
    is_main_thread = threading.current_thread() is threading.main_thread()
    if worker.settings.grace_seconds is None:
        is_fatal = signal.getsignal(signal.SIGTERM) == signal.SIG_DFL or _handler.is_for_default()
        if not (by_default and is_main_thread and is_fatal):
            yield
            return
    elif not is_main_thread:
        raise ValueError("grace requires the main thread, because only that thread handles signals")

    listener = _Listener(worker)
    try:
        listener.start()
        _handler.add(listener)
        yield
    finally:
        _handler.remove(listener)
        listener.close()
    if listener.was_signalled:
        _handler.call_previous()
        if not worker.settings.forever:  # returning would mean that the queue is drained
            raise SystemExit(SIGTERM_STATUS)


class _Listener:
    """Times one worker's grace period on a thread.

    The signal handler cannot set `held.lost` itself. It may have interrupted a job's handler in a
    method of that event, which holds the event's lock.
    """

    def __init__(self, worker: Worker) -> None:
        self.was_signalled = False
        self._worker = worker
        self._grace_seconds = min(worker.settings.grace_seconds or 0.0, threading.TIMEOUT_MAX)
        self._wakeups: SimpleQueue[None] = SimpleQueue()  # `put` is safe in a signal handler
        self._closed = Wakeup()
        self._thread = threading.Thread(target=self._run, name="leasekit-grace", daemon=True)

    def start(self) -> None:
        self._worker.is_draining = lambda: self.was_signalled
        start_with_signals_blocked(self._thread)

    def notify(self) -> None:
        if not self.was_signalled:  # some supervisors signal both the process and its group
            self.was_signalled = True
            if self._worker.settings.grace_seconds is not None:
                self._worker.stop_at = time.monotonic() + self._grace_seconds
            self._wakeups.put(None)

    def close(self) -> None:
        self._closed.set()
        self._wakeups.put(None)
        with suppress_errors(RuntimeError):  # it was never started
            self._thread.join()

    def _run(self) -> None:
        self._wakeups.get()  # until the signal, or until `close`
        if not self._closed.wait(self._grace_seconds):
            self._worker.interrupt()


class _SharedHandler:
    """The process's SIGTERM handler. Only the main thread uses it."""

    def __init__(self) -> None:
        self._listeners: list[_Listener] = []
        self._previous: Any = signal.SIG_DFL
        self._pid = 0

    def is_for_default(self) -> bool:
        return bool(self._listeners) and self._previous == signal.SIG_DFL

    def _is_installed(self) -> bool:
        return signal.getsignal(signal.SIGTERM) is self

    def add(self, listener: _Listener) -> None:
        if not self._is_installed():
            self._previous = signal.getsignal(signal.SIGTERM) or signal.SIG_DFL
        if self._pid != os.getpid():
            self._pid, self._listeners = os.getpid(), []
        self._listeners.append(listener)
        signal.signal(signal.SIGTERM, self)

    def remove(self, listener: _Listener) -> None:
        with suppress_errors(ValueError):
            self._listeners.remove(listener)
        if not self._listeners and self._is_installed():
            signal.signal(signal.SIGTERM, self._previous)

    def call_previous(self) -> None:
        """Pass the signal to the program's own handler, once the last worker has stopped."""
        if not self._listeners and callable(self._previous):
            self._previous(signal.SIGTERM, None)

    def __call__(self, signum: int, frame: FrameType | None) -> None:
        if os.getpid() != self._pid:  # a job forked, for example with multiprocessing
            signal.signal(signum, self._previous)
            signal.raise_signal(signum)
            return
        for listener in self._listeners:
            listener.notify()


_handler: Final = _SharedHandler()

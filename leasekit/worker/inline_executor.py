"""Run Python handlers on the worker's own thread, which is the one that called `work`.

A stuck handler blocks the whole worker. Its slot cannot go to another thread, because the handler
need not be thread-safe. A watchdog thread therefore checks the attempt in the worker's place, and
on the main thread it interrupts a stuck handler with a signal.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import copy_context
from types import FrameType
from typing import Final

from leasekit.backends.threads import are_threads_greenlets, start_with_signals_blocked
from leasekit.blocks.held import Held
from leasekit.worker.attempt import Attempt
from leasekit.worker.handlers import end_handler, run_handler
from leasekit.worker.loop import Worker
from leasekit.worker.settings import WorkerSettings
from leasekit.worker.wakeup import Wakeup

WATCH_SECONDS: Final = 0.1  # between the watchdog's checks
INTERRUPT_SECONDS: Final = 3.0  # after the limit; enough for most handlers to notice `held.lost`


class _LimitExceeded(BaseException):
    """Ends a stuck handler. Like KeyboardInterrupt, it passes through `except Exception`."""


class InlineExecutor:
    """An `Executor` that calls the handler itself. Run the worker inside `watching`."""

    def __init__(self, worker: Worker, function: Callable[[Held], object]) -> None:
        self._worker = worker
        self._function = function
        self._attempt: Attempt | None = None  # set only while its handler runs
        self._is_interruptible = False  # whether the signal may raise an exception now
        self._thread_id: int | None = None  # to which the signal can be sent
        self._watchdog_lock = threading.Lock()  # held while the watchdog uses the worker
        self._stopped = Wakeup()
        self._watchdog = threading.Thread(target=self._watch, name="leasekit-watchdog", daemon=True)
        self._sleep, worker.sleep = worker.sleep, self._interrupt_and_sleep

    @contextmanager
    def watching(self, settings: WorkerSettings) -> Iterator[None]:
        """Run the watchdog if the worker has a limit or can handle SIGTERM."""
        has_limit = settings.limit_seconds is not None
        with ExitStack() as cleanup:
            if has_limit and _can_use_signal():
                cleanup.callback(signal.signal, signal.SIGURG, signal.SIG_DFL)
                signal.signal(signal.SIGURG, self._on_signal)
                self._thread_id = threading.get_ident()
            if has_limit or settings.forever or settings.grace_seconds is not None:
                cleanup.callback(self.stop)
                start_with_signals_blocked(self._watchdog)
            yield

    def submit(self, attempt: Attempt) -> None:
        """Run the handler to its end."""
        self._attempt = attempt
        try:
            end_handler(attempt, copy_context().run(run_handler, self._call, attempt.held))
        finally:
            self._attempt = None
        with self._watchdog_lock:  # wait for a check that is in progress
            pass

    def wait(self, timeout_seconds: float) -> None:
        """Return at once, because the handler has already ended."""

    def detach(self, attempt: Attempt) -> bool:
        """Return False."""
        return False

    def stop(self) -> None:
        """End the watchdog."""
        self._stopped.set()
        with suppress(RuntimeError):  # it was never started
            self._watchdog.join()

    def is_busy(self) -> bool:
        """Return False."""
        return False

    def _call(self, held: Held) -> object:
        try:
            try:
                self._is_interruptible = True
                return self._function(held)
            finally:
                self._is_interruptible = False
        except _LimitExceeded:
            return None  # after its limit, no outcome is a success

    def _on_signal(self, signum: int, frame: FrameType | None) -> None:
        if self._is_interruptible and self._is_stuck():
            self._is_interruptible = False  # once, so that the handler's cleanup can run
            raise _LimitExceeded

    def _is_stuck(self) -> bool:
        attempt = self._attempt
        return attempt is not None and attempt.seconds_past_limit() >= INTERRUPT_SECONDS

    def _interrupt_if_stuck(self) -> None:
        if self._thread_id is not None and self._is_interruptible and self._is_stuck():
            signal.pthread_kill(self._thread_id, signal.SIGURG)

    def _interrupt_and_sleep(self, seconds: float) -> None:
        """Wait for the database, which the stuck handler itself may have locked."""
        self._interrupt_if_stuck()
        self._sleep(seconds)

    def _watch(self) -> None:
        while not self._stopped.wait(WATCH_SECONDS):
            # A lasting error also stops the worker's next call. `stop` ends a wait in the same way.
            with self._watchdog_lock, suppress(BaseException):
                if self._attempt:
                    self._worker.check_running()
            self._interrupt_if_stuck()


def _can_use_signal() -> bool:
    """Return whether this thread can handle SIGURG, which is ignored by default and rarely used."""
    return (
        os.name == "posix"
        and threading.current_thread() is threading.main_thread()
        and not are_threads_greenlets()
        and signal.getsignal(signal.SIGURG) == signal.SIG_DFL
    )

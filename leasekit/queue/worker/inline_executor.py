"""Run Python handlers on the worker's own thread, which is the one that called `work`.

A stuck handler blocks the whole worker. Its slot cannot go to another thread, because the handler
need not be thread-safe. A watchdog thread therefore checks the attempt in the worker's place, and
on the main thread it interrupts a stuck handler with a signal.
"""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from contextvars import copy_context
from types import FrameType
from typing import Final

from leasekit.holds.held import Held
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.handlers import end_handler, run_handler
from leasekit.queue.worker.loop import Executor, Worker
from leasekit.util.shutdown import LimitExceeded, is_shutdown
from leasekit.util.threads import Wakeup, are_threads_greenlets, start_with_signals_blocked
from leases import scoped, suppress_errors

WATCH_SECONDS: Final = 0.1  # between the watchdog's checks
INTERRUPT_SECONDS: Final = 3.0  # after the limit; enough for most handlers to notice `held.lost`
CLEANUP_SECONDS: Final = (
    10.0  # until the next interrupt, if the handler catches one or blocks again
)


class InlineExecutor(Executor):
    """Calls the handler itself. Run the worker inside `watching`."""

    def __init__(self, worker: Worker, function: Callable[[Held], object]) -> None:
        self._worker = worker
        self._function = function
        self._attempt: Attempt | None = None  # set only while its handler runs
        self._is_interruptible = False  # whether the signal may raise an exception now
        self._interrupted_at: float | None = None  # the latest time that it did, in this attempt
        self._thread_id: int | None = None  # to which the signal can be sent
        self._watchdog_lock = threading.Lock()  # held while the watchdog uses the worker
        self._stopped = Wakeup()
        self._watchdog = threading.Thread(target=self._watch, name="leasekit-watchdog", daemon=True)

    @scoped
    def watching(self, *, has_hook: bool) -> Iterator[None]:
        """Run the watchdog if the worker has a limit or a hook, or can handle SIGTERM."""
        settings = self._worker.settings
        has_limit = any(rules.limit_seconds for rules in settings.selection.rules.values())
        with ExitStack() as cleanup:
            if has_limit and _can_use_signal():
                cleanup.callback(signal.signal, signal.SIGURG, signal.SIG_DFL)
                signal.signal(signal.SIGURG, self._on_signal)
                self._thread_id = threading.get_ident()
            if has_limit or has_hook or settings.forever or settings.grace_seconds is not None:
                cleanup.callback(self.stop)
                start_with_signals_blocked(self._watchdog)
            yield

    def submit(self, attempt: Attempt) -> None:
        """Run the handler to its end."""
        attempt.start_timer()
        self._interrupted_at = None
        self._attempt = attempt
        try:
            end_handler(attempt, copy_context().run(run_handler, self._call, attempt.held))
        finally:
            self._attempt = None
        with self._watchdog_lock:  # wait for a check that is in progress
            pass

    def stop(self) -> None:
        """End the watchdog."""
        self._stopped.set()
        with suppress_errors(RuntimeError):  # it was never started
            self._watchdog.join()

    def _call(self, held: Held) -> object:
        try:
            try:
                self._is_interruptible = True
                return self._function(held)
            finally:
                self._is_interruptible = False
        except BaseException as error:
            # The handler can wrap the interrupt, or replace it with one that would stop the worker.
            if self._interrupted_at is None or isinstance(error, Exception) or is_shutdown(error):
                raise
            return None  # the timeout has fixed the verdict

    def _on_signal(self, signum: int, frame: FrameType | None) -> None:
        if self._must_interrupt():
            self._interrupted_at = time.monotonic()
            raise LimitExceeded("the handler has exceeded its limit")

    def _must_interrupt(self) -> bool:
        attempt, interrupted_at = self._attempt, self._interrupted_at
        if attempt is None or attempt.verdict is None or not self._is_interruptible:
            return False
        if interrupted_at is None:
            return attempt.seconds_past_limit() >= INTERRUPT_SECONDS
        return time.monotonic() - interrupted_at >= CLEANUP_SECONDS

    def _watch(self) -> None:
        while not self._stopped.wait(WATCH_SECONDS):
            # A lasting error also stops the worker's next call.
            with self._watchdog_lock, suppress_errors(Exception):
                if self._attempt:
                    self._worker.supervise()
            if self._thread_id is not None and self._must_interrupt():
                signal.pthread_kill(self._thread_id, signal.SIGURG)


def _can_use_signal() -> bool:
    """Return whether this thread can handle SIGURG, which is ignored by default and rarely used."""
    return (
        os.name == "posix"
        and threading.current_thread() is threading.main_thread()
        and not are_threads_greenlets()
        and signal.getsignal(signal.SIGURG) == signal.SIG_DFL
    )

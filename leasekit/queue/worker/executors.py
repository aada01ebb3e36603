"""Run Python handlers for a worker, on a pool of threads."""

import os
import threading
from collections.abc import Callable, Sized
from contextvars import copy_context
from queue import SimpleQueue
from typing import Final

from leasekit.holds.held import Held
from leasekit.queue.worker import django_connections
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.handlers import end_handler, run_handler
from leasekit.util.threads import Wakeup

# Less than the commit that it can save. Windows would round any wait up to about 15 ms.
BATCH_DELAY_SECONDS: Final = 0.0 if os.name == "nt" else 0.0002


def wait_for_batch(ended: Wakeup, running: Sized, timeout_seconds: float) -> None:
    """Wait for a handler to end, and then for as long as the others follow it immediately."""
    while ended.wait(timeout_seconds):
        timeout_seconds = BATCH_DELAY_SECONDS if running else 0


class ThreadExecutor:
    """An `Executor` that starts up to one thread per slot, as jobs need them.

    The threads do not block signals, because a handler's subprocesses would inherit that.
    """

    def __init__(self, function: Callable[[Held], object]) -> None:
        self._function = function
        self._context = copy_context()  # of the caller of `work`; each handler gets a copy
        self._threads: list[threading.Thread] = []
        self._submitted: SimpleQueue[Attempt | None] = SimpleQueue()  # None ends the threads
        self._ended = Wakeup()
        self._running: dict[Attempt, threading.Thread | None] = {}  # None until it starts

    def submit(self, attempt: Attempt) -> None:
        """Pass the attempt to an idle thread."""
        attempt.start_timer()
        self._running[attempt] = None
        if len(self._running) > len(self._threads):
            thread = threading.Thread(target=self._serve, name="leasekit-handler", daemon=True)
            self._threads.append(thread)
            thread.start()
        self._submitted.put(attempt)

    def wait(self, timeout_seconds: float) -> None:
        """Return when a handler has ended, or after the timeout."""
        wait_for_batch(self._ended, self._running, timeout_seconds)

    def detach(self, attempt: Attempt) -> bool:
        """Take the handler's thread out of the pool. It ends if the handler ever returns."""
        thread = self._running.pop(attempt, None) if self._running.get(attempt) else None
        if thread:
            self._threads.remove(thread)
        return thread is not None

    def stop(self) -> None:
        """Let the threads end after their handlers."""
        self._submitted.put(None)

    def is_busy(self) -> bool:
        """Return whether a handler may still be running."""
        alive = [thread for thread in self._threads if thread.is_alive()]
        if self._running:
            return bool(alive)
        for thread in alive:  # they are idle, so they end at once
            thread.join()
        return False

    def _serve(self) -> None:
        try:
            while attempt := self._submitted.get():
                self._running[attempt] = threading.current_thread()
                run = self._context.copy().run
                end_handler(attempt, run(run_handler, self._function, attempt.held))
                if self._running.pop(attempt, None) is None:  # `detach` came first
                    return
                del attempt, run  # an idle thread must not keep a payload or a traceback alive
                self._ended.set()
            self._submitted.put(None)  # for the next thread
        finally:
            django_connections.close_all()

"""Run Python handlers for a worker, on a pool of threads."""

import os
import threading
from collections import deque
from collections.abc import Callable, Sized
from contextvars import copy_context
from queue import SimpleQueue
from typing import Final
lazy import socket

from leasekit.holds.held import Held
from leasekit.queue.worker import django_connections
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.handlers import end_handler, run_handler
from leasekit.queue.worker.loop import Executor
from leasekit.util.threads import Wakeup, save_signal_mask, wait_until_readable
from leases import suppress_errors

# Less than the commit that it can save. Windows would round any wait up to about 15 ms.
BATCH_DELAY_SECONDS: Final = 0.0 if os.name == "nt" else 0.0002


class HandlerWakeup(Wakeup):
    """Wakes the worker when handlers have ended. It can wait for a descriptor at the same time."""

    _sockets: tuple[socket.socket, socket.socket] | None = None
    _is_selecting = False

    def set(self) -> None:
        """End the current wait, or the next one if the worker is not waiting."""
        super().set()
        if self._is_selecting and self._sockets:
            self._is_selecting = False
            with suppress_errors(OSError):  # the worker has stopped
                self._sockets[1].send(b"\0")

    def wait_for_batch(self, running: Sized, timeout_seconds: float, announcer: int | None) -> None:
        """Wait for a handler to end, and then for as long as the others follow it immediately."""
        if announcer is not None:
            with suppress_errors(OSError):  # the process has run out of descriptors
                self._select(announcer, timeout_seconds)
                timeout_seconds = 0
        while self.wait(timeout_seconds):
            timeout_seconds = BATCH_DELAY_SECONDS if running else 0

    def _select(self, announcer: int, timeout_seconds: float) -> None:
        reader, _ = self._sockets = self._sockets or socket.socketpair()
        self._is_selecting = True
        if self._lock.locked():  # so a later `set` finds the worker selecting
            ready = wait_until_readable([announcer, reader.fileno()], timeout_seconds)
            if reader.fileno() in ready:
                reader.recv(4096)
        self._is_selecting = False

    def close(self) -> None:
        """Release the descriptors."""
        for each in self._sockets or ():
            each.close()


class ThreadExecutor(Executor):
    """Starts up to one thread per slot, as jobs need them.

    The threads block only the signals that the caller of `work` does, because a handler's
    subprocesses inherit that.
    """

    def __init__(
        self, function: Callable[[Held], object], ended: HandlerWakeup | None = None
    ) -> None:
        self._function = function
        self._context = copy_context()  # of the caller of `work`; each handler gets a copy
        self._threads: list[threading.Thread] = []
        self._submitted: deque[Attempt] = deque()
        self._wakeups: SimpleQueue[bool] = SimpleQueue()  # False ends the threads
        self._is_waking = False  # whether a thread is about to look for an attempt
        self._ended = ended or HandlerWakeup()
        self._restore_signals = save_signal_mask()  # the worker's own thread can block them all
        self._running: dict[Attempt, threading.Thread | None] = {}  # None until it starts

    def submit(self, attempt: Attempt) -> None:
        """Queue the attempt, and make sure that a thread is free for it."""
        attempt.start_timer()
        self._running[attempt] = None
        if len(self._running) > len(self._threads):
            thread = threading.Thread(target=self._serve, name="leasekit-handler", daemon=True)
            self._threads.append(thread)
            thread.start()
        self._submitted.append(attempt)

    def start_batch(self) -> None:
        """Wake one thread, which wakes the next. Short handlers then need few switches."""
        if self._submitted and not self._is_waking:
            self._is_waking = True
            self._wakeups.put(True)

    def wait(self, timeout_seconds: float, announcer: int | None = None) -> None:
        """Return when a handler has ended or `announcer` is readable, or after the timeout."""
        self._ended.wait_for_batch(self._running, timeout_seconds, announcer)

    def detach(self, attempt: Attempt) -> bool:
        """Take the handler's thread out of the pool. It ends if the handler ever returns."""
        thread = self._running.pop(attempt, None) if self._running.get(attempt) else None
        if thread:
            self._threads.remove(thread)
        return thread is not None

    def stop(self) -> None:
        """Let the threads end after their handlers."""
        self._wakeups.put(False)
        self._ended.close()

    def is_busy(self) -> bool:
        """Return whether a handler may still be running."""
        alive = [thread for thread in self._threads if thread.is_alive()]
        if self._running:
            return bool(alive)
        for thread in alive:  # they are idle, so they end at once
            thread.join()
        return False

    def _serve(self) -> None:
        self._restore_signals()
        is_open = True
        try:
            while is_open:
                if not (is_open := self._wakeups.get()):
                    self._wakeups.put(False)  # for the next thread
                self._is_waking = False
                while attempt := self._take():
                    run = self._context.copy().run
                    end_handler(attempt, run(run_handler, self._function, attempt.held))
                    if self._running.pop(attempt, None) is None:  # `detach` came first
                        return
                    del attempt, run  # an idle thread must not keep a payload or a traceback alive
                    self._ended.set()
        finally:
            django_connections.close_all()

    def _take(self) -> Attempt | None:
        try:
            attempt = self._submitted.popleft()
        except IndexError:
            return None
        self._running[attempt] = threading.current_thread()
        self.start_batch()
        return attempt

"""Run a worker on a thread, and its handlers as tasks on the caller's event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import copy_context
from functools import partial

from leasekit.blocks.held import Held
from leasekit.jobs.outcomes import Failure, HandlerOutcome, Unfinished
from leasekit.lease.threads import start_with_signals_blocked
from leasekit.queue import handlers
from leasekit.queue.attempt import Attempt
from leasekit.queue.executors import wait_for_batch
from leasekit.queue.wakeup import Wakeup
from leasekit.queue.worker import Worker


class AsyncExecutor:
    """An `Executor` for coroutine functions. Create it, and await `run`, on the event loop."""

    def __init__(self, worker: Worker, function: Callable[[Held], Awaitable[object]]) -> None:
        self._worker = worker
        self._function = function
        self._loop = asyncio.get_running_loop()
        self._context = copy_context()  # each task gets a copy
        self._tasks: set[asyncio.Task[HandlerOutcome]] = set()
        self._running: set[Attempt] = set()
        self._wakeup = Wakeup()
        self._is_stopping = False
        self._error: BaseException | None = None
        worker.sleep = self.wait

    # ---- On the event loop

    async def run(self) -> list[str]:
        """Run the worker. A cancellation takes effect only after it has released its jobs."""
        has_ended = asyncio.Event()
        thread = threading.Thread(
            target=self._run_worker, args=[has_ended], name="leasekit-worker", daemon=True
        )
        start_with_signals_blocked(thread)
        try:
            await has_ended.wait()
        except asyncio.CancelledError:
            self._cancel()
            while not has_ended.is_set():
                try:
                    await has_ended.wait()
                except asyncio.CancelledError:
                    for task in self._tasks:
                        task.cancel()
            raise
        except BaseException:  # the coroutine was closed, so it cannot wait
            self._worker.stop()
            raise
        if self._error:
            raise self._error
        return self._worker.given_up

    def _cancel(self) -> None:
        if not self._is_stopping:
            self._is_stopping = True
            self._worker.stop()
            self._wakeup.set()
            for task in self._tasks:
                task.cancel()

    def _start_task(self, attempt: Attempt) -> None:
        if self._is_stopping:
            self._end(attempt, Unfinished())
            return
        task = self._loop.create_task(self._run_handler(attempt.held))
        self._tasks.add(task)
        task.add_done_callback(partial(self._on_task_done, attempt))

    async def _run_handler(self, held: Held) -> HandlerOutcome:
        """Await the handler; the counterpart of `handlers.run_handler`."""
        try:
            value = await self._function(held)
        except asyncio.CancelledError as error:
            await asyncio.sleep(0)  # if all tasks were cancelled at once, let `run` notice first
            if self._is_stopping:
                raise
            return Failure("the handler raised CancelledError", error, stops_worker=True)
        except BaseException as error:
            return handlers.outcome_of_exception(error)
        return handlers.outcome_of_value(value)

    def _on_task_done(self, attempt: Attempt, task: asyncio.Task[HandlerOutcome]) -> None:
        self._tasks.discard(task)
        if task.cancelled():
            self._end(attempt, Unfinished())
        elif error := task.exception():  # an interrupt just outside the handler
            self._end(attempt, Unfinished(error))
        else:
            self._end(attempt, task.result())

    def _end(self, attempt: Attempt, outcome: HandlerOutcome) -> None:
        attempt.set_outcome(outcome)
        self._running.discard(attempt)
        self._wakeup.set()

    # ---- On the worker's thread

    def _run_worker(self, has_ended: asyncio.Event) -> None:
        try:
            self._worker.run(self)
        except BaseException as error:
            self._error = error
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(has_ended.set)

    def submit(self, attempt: Attempt) -> None:
        """Start a task for the attempt."""
        self._running.add(attempt)
        self._loop.call_soon_threadsafe(self._start_task, attempt, context=self._context)

    def wait(self, timeout_seconds: float) -> None:
        """Return when a handler has ended or `run` was cancelled, or after the timeout."""
        wait_for_batch(self._wakeup, self._running, timeout_seconds)
        if self._loop.is_closed():
            self._worker.stop()

    def stop(self) -> None:
        """Cancel the running tasks."""
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._cancel)

    def is_busy(self) -> bool:
        """Return whether any task has yet to end."""
        return bool(self._running) and not self._loop.is_closed()

"""Run a worker on a thread, and its handlers as tasks on the caller's event loop."""

import asyncio
import math
import threading
from collections.abc import Awaitable, Callable
from contextvars import copy_context

from leasekit.holds.held import Held, gate_of
from leasekit.holds.participants import Participant, Role, TransactionWatcher
from leasekit.holds.stop import StopRecord
from leasekit.queue.worker import exits, handlers
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.executors import HandlerWakeup
from leasekit.queue.worker.exits import HandlerExit
from leasekit.queue.worker.loop import Worker
from leasekit.util.tasks import wait_despite_cancellation
from leasekit.util.threads import start_with_signals_blocked
from leases import suppress_errors


class _HandlerTask(Participant):
    """Notices a handler or a hook that has returned although its task was cancelled."""

    role = Role.CANCELLED_HANDLER

    def __init__(self, executor: AsyncExecutor, stop: StopRecord) -> None:
        self._executor, self._stop = executor, stop
        self._loop = asyncio.get_running_loop()

    def check_end(self) -> Exception | None:
        """Take the cancellation of all tasks for a shutdown, and fail a self-cancelled handler."""
        if self._executor.was_cancelled():
            self._stop.is_interrupted = True
        task = asyncio.current_task(self._loop)  # its frames must not keep it, in a reference cycle
        will_cancel = getattr(task, "_must_cancel", False)  # no public method predicts that
        return RuntimeError("the handler has cancelled its own task") if will_cancel else None


class AsyncExecutor:
    """An `Executor` for coroutine functions. Create it, and await `run`, on the event loop."""

    def __init__(self, worker: Worker, function: Callable[[Held], Awaitable[object]]) -> None:
        self._worker = worker
        self._function = function
        self._loop = asyncio.get_running_loop()
        self._context = copy_context()  # each task gets a copy
        self._tasks: dict[asyncio.Task[None], Attempt] = {}
        self._running: set[Attempt] = set()
        self._submitted: list[Attempt] = []  # that the loop has yet to receive
        self._timed_out: set[Attempt] = set()  # whose tasks were cancelled, and have not ended
        self._wakeup = HandlerWakeup()
        self._is_stopping = False
        self._error: BaseException | None = None
        worker.sleep = self.wait

    # ---- On the event loop

    async def run(self) -> list[str]:
        """Run the worker. A cancellation takes effect only after it has released its jobs."""
        has_ended: asyncio.Future[None] = self._loop.create_future()
        # Only `asyncio.run` and the like cancel this task. Its future shows that at once.
        self._sentinel = asyncio.shield(has_ended)
        self._sentinel_task = self._loop.create_task(asyncio.wait_for(self._sentinel, None))
        self._waiter = asyncio.shield(has_ended)
        thread = threading.Thread(
            target=self._run_worker, args=[has_ended], name="leasekit-worker", daemon=True
        )
        start_with_signals_blocked(thread)
        try:
            await self._waiter
        except asyncio.CancelledError:
            self._cancel()
            await wait_despite_cancellation(has_ended, self._cancel_again)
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
            for task, attempt in self._tasks.items():
                self._stop_task(attempt, task)

    def _cancel_again(self) -> None:
        self._worker.stop_at = -math.inf
        for task, attempt in self._tasks.items():
            if attempt.seconds_to_commit() <= 0:  # an AnyIO scope always cancels again
                task.cancel()

    def _stop_task(self, attempt: Attempt, task: asyncio.Task[None]) -> None:
        if (delay := attempt.seconds_to_commit()) > 0:
            self._loop.call_later(delay, self._stop_task, attempt, task)
        elif task.cancel():
            attempt.interrupt()

    def was_cancelled(self) -> bool:
        """Return whether all the loop's tasks were cancelled, which `run` may not have noticed."""
        return self._waiter.cancelled() and self._sentinel.cancelled()

    def _start_tasks(self, attempts: list[Attempt]) -> None:
        for attempt in attempts:
            self._loop.call_soon(self._start_task, attempt)

    def _start_task(self, attempt: Attempt) -> None:
        if attempt.seconds_past_limit() >= 0:
            attempt.time_out()
        if self._is_stopping or attempt.verdict:
            self._end(attempt, exits.stopped())
            return
        attempt.is_pending = False
        task = self._loop.create_task(self._run_attempt(attempt))
        self._tasks[task] = attempt
        self._watch_limit(attempt, task)
        task.add_done_callback(self._on_task_done)

    def _watch_limit(self, attempt: Attempt, task: asyncio.Task[None]) -> None:
        if (delay := -attempt.seconds_past_limit()) <= 0 and not task.done():
            attempt.time_out()
            task.cancel()
            self._timed_out.add(attempt)
        elif 0 < delay < math.inf:
            timer = self._loop.call_later(delay, self._watch_limit, attempt, task)
            task.add_done_callback(lambda _: timer.cancel())

    async def _run_attempt(self, attempt: Attempt) -> None:
        """End the attempt at once, because other tasks can delay a callback past the limit."""
        check = _HandlerTask(self, attempt.stop)
        gate_of(attempt.held).participants.add(check)  # so that it runs before the hook ends
        self._end(attempt, await self._run_handler(attempt.held, check))

    async def _run_handler(self, held: Held, check: _HandlerTask) -> HandlerExit:
        """Await the handler; the counterpart of `handlers.run_handler`."""
        try:
            value = await self._function(held)
        except asyncio.CancelledError:
            raise
        except BaseException as error:
            return handlers.exit_of_exception(error)
        else:
            return handlers.exit_of_value(value)
        finally:
            gate = gate_of(held)
            gate.end()  # also if the handler never started
            check.check_end()
            if transactions := gate.participants.find(TransactionWatcher):
                await transactions.roll_back()

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        attempt = self._tasks.pop(task)
        try:
            task.result()
        except asyncio.CancelledError as error:
            # If all tasks were cancelled at once, `run` has noticed by now.
            if self._is_stopping and attempt.verdict is None:  # it can have replaced a `GiveUp`
                self._end(attempt, exits.stopped()._replace(error=error))
            elif self._is_stopping or attempt in self._timed_out:
                self._end(attempt, exits.stopped())  # `error` would keep the handler's variables
            else:
                self._end(attempt, handlers.exit_of_exception(error))
        except BaseException as error:  # an interrupt just outside the handler
            self._end(attempt, exits.stopped(error))
        self._timed_out.discard(attempt)

    def _end(self, attempt: Attempt, handler_exit: HandlerExit) -> None:
        handlers.end_handler(attempt, handler_exit)
        self._running.discard(attempt)
        self._wakeup.set()

    # ---- On the worker's thread

    def _run_worker(self, has_ended: asyncio.Future[None]) -> None:
        try:
            self._worker.run(self)
        except BaseException as error:
            self._error = error
        with suppress_errors(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(has_ended.set_result, None)

    def submit(self, attempt: Attempt) -> None:
        """Start a task for the attempt, together with the others of its batch."""
        attempt.is_pending = True
        attempt.start_timer()
        self._running.add(attempt)
        self._submitted.append(attempt)

    def start_batch(self) -> None:
        """Wake the loop once, or the two threads would pass the GIL back and forth for each job."""
        attempts, self._submitted = self._submitted, []
        if attempts:
            self._loop.call_soon_threadsafe(self._start_tasks, attempts, context=self._context)

    def wait(self, timeout_seconds: float, announcer: int | None = None) -> None:
        """Like `Executor.wait`, but also return when `run` was cancelled."""
        self.start_batch()  # an error can have cut it short
        self._wakeup.wait_for_batch(self._running, timeout_seconds, announcer)
        if self._loop.is_closed():
            self._worker.stop()

    wait_while_idle = wait

    def detach(self, attempt: Attempt) -> bool:
        """Stop waiting for a task that ignores its cancellation, unless the loop is blocked."""
        if attempt not in self._timed_out:
            return False
        self._running.discard(attempt)
        return True

    def stop(self) -> None:
        """Cancel the running tasks."""
        self._wakeup.close()
        with suppress_errors(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._cancel)

    def is_busy(self) -> bool:
        """Return whether any task has yet to end."""
        return bool(self._running) and not self._loop.is_closed()

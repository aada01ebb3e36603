"""Run some of a worker's handlers on the event loop, and the others on threads."""

from collections.abc import Callable

from leasekit.queue.worker.async_executor import AsyncExecutor
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.dispatch import AsyncHandler, Handler
from leasekit.queue.worker.executors import ThreadExecutor
from leasekit.queue.worker.loop import Worker


class MixedExecutor(AsyncExecutor):
    """An `AsyncExecutor` that passes the attempts for which `is_coroutine` is false to threads."""

    def __init__(
        self,
        worker: Worker,
        call_async: AsyncHandler,
        call: Handler,
        is_coroutine: Callable[[Attempt], bool],
    ) -> None:
        super().__init__(worker, call_async)
        self._threads = ThreadExecutor(call, self._wakeup)
        self._is_coroutine = is_coroutine

    def submit(self, attempt: Attempt) -> None:
        """Give the attempt to the loop or to a thread."""
        if self._is_coroutine(attempt):
            super().submit(attempt)
        else:
            self._threads.submit(attempt)

    def start_batch(self) -> None:
        """Start the submitted handlers of both kinds."""
        super().start_batch()
        self._threads.start_batch()

    def detach(self, attempt: Attempt) -> bool:
        """Stop waiting for a stuck handler."""
        return super().detach(attempt) or self._threads.detach(attempt)

    def stop(self) -> None:
        """Cancel the tasks, and let the threads end after their handlers."""
        super().stop()
        self._threads.stop()

    def is_busy(self) -> bool:
        """Return whether a handler of either kind may still be running."""
        return super().is_busy() or self._threads.is_busy()

"""Run a call in a task of its own, so that it finishes although its caller is cancelled."""

import asyncio
import time
from collections.abc import Coroutine
from typing import Any, Final

from leasekit.holds.calls import POLL_SECONDS, Calls

_running: Final[set[asyncio.Task[Any]]] = set()  # an event loop keeps only weak references


class ProtectedTask[Result](asyncio.Task[Result]):
    """A task that also outlasts the end of `asyncio.run`, until the holder's calls are overdue."""

    def __init__(self, coroutine: Coroutine[Any, Any, Result], calls: Calls) -> None:
        super().__init__(coroutine, loop=asyncio.get_running_loop())
        self._calls = calls
        self.was_left_behind = False  # by the main coroutine of `asyncio.run`
        _running.add(self)
        self.add_done_callback(_forget)

    async def join(self) -> Result:
        """Return the task's result. Cancelling this coroutine does not cancel the task."""
        await asyncio.wait([self])  # as in `wait_despite_cancellation`
        return self.result()

    def cancel(self, msg: object = None) -> bool:
        """Cancel the task, but postpone that while its loop is stopped.

        `asyncio.run` cancels the remaining tasks then, and waits for them. The call's own timeouts
        come from a running loop.
        """
        if self.done() or self.get_loop().is_running():
            return super().cancel(msg)
        self.was_left_behind = True
        self._cancel_when_overdue(time.monotonic())
        return True

    def _cancel_when_overdue(self, waiting_since: float) -> None:
        if self.done() or self._calls.is_overdue(waiting_since):
            super().cancel()
        else:
            self.get_loop().call_later(POLL_SECONDS, self._cancel_when_overdue, waiting_since)


def _forget(task: asyncio.Task[Any]) -> None:
    _running.discard(task)
    if not task.cancelled():
        task.exception()  # asyncio would log an exception that is never retrieved

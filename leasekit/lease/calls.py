"""Track the effects, tools and checkpoints of one holder, so that its work can wait for them."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:  # slow to import
    from asyncio import AbstractEventLoop

POLL_SECONDS: Final = 0.01  # no standard primitive wakes both threads and tasks
UNWIND_SECONDS: Final = 0.25  # for a cancelled call to end; less than it takes to count as stuck

# The tokens of the calls inside whose functions the current code runs.
enclosing_calls: Final[ContextVar[tuple[object, ...]]] = ContextVar("enclosing_calls", default=())


class _Flight(NamedTuple):
    """Where a call is running."""

    thread_id: int
    loop: AbstractEventLoop | None
    cancel: Callable[[], object] | None  # only for a task that this library has created
    is_step: bool  # an effect or a tool, and not a checkpoint


class Calls:
    """Any thread can use it. All times are those of `time.monotonic`.

    Attributes:
        decision: The exception with which a tool has decided the work, even if it is caught.
        failure: The first of that decision, and the error with which the work waits for its calls.
        has_async_tools: Whether the work has made a tool of a coroutine function.
        is_closed: Whether the user's code has ended, so that no call starts.
        is_interrupted: Whether the worker will requeue the job. Only nested calls start then.
        limit_at: When `limit` passes.
        stop_at: Returns when the worker's grace period ends, or infinity if none is running.
    """

    def __init__(self, ttl_seconds: float) -> None:
        self.decision: Exception | None = None
        self.failure: Exception | None = None
        self.has_async_tools = False
        self.is_closed = False
        self.is_interrupted = False
        self.limit_at = math.inf
        self.stop_at: Callable[[], float] = lambda: math.inf
        self._ttl_seconds = ttl_seconds
        self._flights: dict[object, _Flight] = {}
        self._lock = threading.Lock()

    def decide(self, error: Exception) -> None:
        """Make `error` the outcome of the work, unless the work has already failed."""
        with self._lock:
            if self.failure is None:
                self.decision = self.failure = error

    def note_failure(self, error: Exception) -> None:
        """Keep anything that happens during the wait from replacing the work's own error."""
        with self._lock:
            if self.failure is None:
                self.failure = error

    def are_running(self) -> bool:
        """Return whether any call is in flight."""
        return bool(self._flights)

    def are_steps_running(self) -> bool:
        """Return whether any effect or tool is in flight."""
        return any(flight.is_step for flight in self._flights.copy().values())

    @contextmanager
    def running(
        self, *, is_async: bool, cancel: Callable[[], object] | None = None, is_step: bool = True
    ) -> Iterator[None]:
        """Mark a call. It must ask the gate inside the block, or the wait could miss it."""
        token, loop = object(), None
        if is_async:
            import asyncio  # slow to import

            loop = asyncio.get_running_loop()
        self._flights[token] = _Flight(threading.get_ident(), loop, cancel, is_step)
        try:
            yield
        finally:
            del self._flights[token]

    def is_overdue(self, waiting_since: float) -> bool:
        """Return whether `limit` or the grace period has passed or, without those, one `ttl`."""
        deadline = min(self.limit_at, self.stop_at())
        if deadline == math.inf:
            deadline = waiting_since + self._ttl_seconds
        return time.monotonic() >= deadline

    def wait(self) -> None:
        """Block until the calls have ended or are overdue."""
        for _ in self._polls():
            flights = self._flights.copy().values()
            own = [flight for flight in flights if flight.thread_id == threading.get_ident()]
            if any(_try_to_run(flight.loop) for flight in own):
                continue
            if len(own) == len(flights):  # none can continue while this thread is blocked
                return
            time.sleep(POLL_SECONDS)

    async def wait_async(self) -> None:
        """Like `wait`, on an event loop. A cancellation takes effect only afterwards."""
        import asyncio  # slow to import

        cancellation = None
        for _ in self._polls():
            try:
                await asyncio.sleep(POLL_SECONDS)
            except asyncio.CancelledError as error:
                cancellation = error
        if cancellation:
            raise cancellation

    def _polls(self) -> Iterator[None]:
        """Yield whenever the caller should sleep. Cancel the overdue calls that allow it."""
        started = time.monotonic()
        while self._flights and not self.is_overdue(started):
            yield
        cancelled = set()
        for token, (_, loop, cancel, _) in self._flights.copy().items():
            if cancel and loop and not loop.is_closed():
                loop.call_soon_threadsafe(cancel)
                cancelled.add(token)
        deadline = time.monotonic() + UNWIND_SECONDS
        while any(token in self._flights for token in cancelled) and time.monotonic() < deadline:
            yield


def _try_to_run(loop: AbstractEventLoop | None) -> bool:
    """Briefly run a loop that stopped with tasks pending, as after a framework's `run_sync`."""
    if loop is None or loop.is_closed():
        return False
    import asyncio  # slow to import

    if asyncio._get_running_loop():
        return False
    loop.run_until_complete(asyncio.sleep(POLL_SECONDS))
    return True

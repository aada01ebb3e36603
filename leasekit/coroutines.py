"""Versions of `hold`, `edit` and `work` for asyncio.

    from leasekit.coroutines import hold, work

    async with hold("report/2026-12-02", output="report.md", once=True) as held:
        held.output.write_text(await summary())

    await work(report, output="reports/{name}.md")  # awaits report(held) for each job

Database calls run in threads, so a busy database does not block the event loop. When a block or a
job ends, even through Ctrl-C, a timeout or task cancellation, its lease is released before control
returns to the caller. If the database is unavailable then, the lease expires instead.

Losing a lease or exceeding `limit` does not cancel the task. Long-running work should check
`held.lost.is_set()`. `held.lost` is a `threading.Event`, and cannot be awaited.

`Done`, `Held` and `Taken` are the same classes as in `leasekit`.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from functools import cache, partial, wraps
from inspect import getdoc, iscoroutinefunction
from itertools import count
from types import TracebackType
from typing import Final, Generic, ParamSpec, Protocol, TypeVar

from leasekit.backends.retry import POLL_SECONDS, RetryPolicy
from leasekit.errors import Closed, Done, Taken
from leasekit.files.edit import edit as blocking_edit
from leasekit.lease.block import Held
from leasekit.lease.hold import hold as blocking_hold
from leasekit.queue import handlers
from leasekit.queue.attempt import Attempt
from leasekit.queue.outcomes import Failure
from leasekit.queue.worker import LogReporter, Worker

__all__ = ["Done", "Held", "Taken", "edit", "hold", "work"]

_Result = TypeVar("_Result")
_Held = TypeVar("_Held", bound=Held, covariant=True)
_Parameters = ParamSpec("_Parameters")

# SQLite has one writer at a time, so more threads would only compete with the event loop. Each hold
# stays on one of them, because a connection belongs to the thread that opened it.
HOLD_THREADS: Final = 3
MAX_CONCURRENT_JOBS: Final = 50
_hold_counter: Final = count()


@cache
def _hold_thread(pid: int, index: int) -> ThreadPoolExecutor:
    """Return one of the shared threads. `pid` is in the cache key because of forks."""
    return ThreadPoolExecutor(1)


async def _run_in(thread: ThreadPoolExecutor, call: Callable[[], _Result]) -> _Result:
    """Run `call` in a thread. A cancellation takes effect only after the call has ended."""
    future = asyncio.get_running_loop().run_in_executor(thread, call)
    try:
        # Not shield(): since Python 3.14 it logs any exception raised after a cancellation.
        await asyncio.wait([future])
    except asyncio.CancelledError:
        while not future.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([future])
        future.exception()  # asyncio would log an exception that is never retrieved
        raise
    return future.result()


class _BlockingHold(Protocol[_Held]):
    """The context manager that the synchronous `hold` or `edit` returns."""

    wait: float

    def enter(self, wait_seconds: float) -> _Held: ...

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None: ...


class _AsyncHold(Generic[_Held]):
    """Enters and leaves a synchronous hold in a thread.

    Between tries it sleeps on the event loop, which can be cancelled and frees the shared thread.
    """

    def __init__(self, create: Callable[[], _BlockingHold[_Held]]) -> None:
        self._create = create
        self._entered: _BlockingHold[_Held] | None = None
        self._in_use = False

    async def __aenter__(self) -> _Held:
        thread = _hold_thread(os.getpid(), next(_hold_counter) % HOLD_THREADS)
        holding = await _run_in(thread, self._create)  # validation accesses the file system
        retry = RetryPolicy(holding.wait)
        while True:
            try:
                return await self._try_enter(thread, holding)
            except Taken as taken:
                if isinstance(taken, Closed) or retry.has_expired():
                    raise
            except Exception as error:
                if not retry.should_retry(error):
                    raise
            await asyncio.sleep(retry.next_delay())

    async def _try_enter(self, thread: ThreadPoolExecutor, holding: _BlockingHold[_Held]) -> _Held:
        def enter() -> _Held:
            held = holding.enter(wait_seconds=0)
            self._entered = holding
            return held

        if self._in_use:
            raise RuntimeError("this context manager is already in use; create a new one")
        self._in_use = True
        self._thread = thread
        try:
            return await _run_in(thread, enter)
        except BaseException as error:
            # If the task was cancelled, the thread may still have acquired the lease.
            await self.__aexit__(type(error), error, None)
            raise

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        entered, self._entered = self._entered, None
        try:
            if entered:
                await _run_in(self._thread, partial(entered.__exit__, kind, error, traceback))
        finally:
            self._in_use = False


def _make_async(
    function: Callable[_Parameters, _BlockingHold[_Held]],
) -> Callable[_Parameters, _AsyncHold[_Held]]:
    """Adapt `hold` or `edit` for `async with`."""

    @wraps(function, updated=())
    def wrapper(*args: _Parameters.args, **kwargs: _Parameters.kwargs) -> _AsyncHold[_Held]:
        return _AsyncHold(partial(function, *args, **kwargs))

    wrapper.__doc__ = (
        f"Asynchronous version of `leasekit.{function.__name__}`, for use with `async with`.\n\n"
        "Exceptions that the synchronous version raises from the call itself are raised on\n"
        f"entering the block instead. Its documentation follows.\n\n{getdoc(function)}"
    )
    return wrapper


hold = _make_async(blocking_hold)
"""Hold a lease while an `async with` block runs.

The arguments, the yielded `Held` and the exceptions are those of `leasekit.hold`, except that the
arguments are validated on entering the block. Waiting for another holder can be cancelled.
"""

edit = _make_async(blocking_edit)
"""Change a shared file in an `async with` block, without overwriting concurrent changes.

The arguments, the yielded `HeldCopy` and the exceptions are those of `leasekit.edit`, except that
the arguments are validated on entering the block. Waiting for another holder can be cancelled.
"""


async def work(
    function: Callable[[Held], Awaitable[object]],
    *,
    output: str | os.PathLike[str] | None = None,
    attempts: int = 5,
    ttl: float | timedelta = 30.0,
    limit: float | timedelta | None = None,
    db: str | os.PathLike[str] | None = None,
    together: int = 10,
) -> list[str]:
    """Await `function` for each job in the queue, running up to `together` jobs concurrently.

    Retries, publishing and exceptions are as in `leasekit.work`. Execution is at-least-once, and
    completion is recorded once.

    Cancelling this coroutine cancels the running handlers. Their jobs are requeued, without
    counting the attempts, before the cancellation propagates.

    Args:
        function: The handler, a coroutine function that is called with a `Held` for each attempt.
        output: Path pattern of each job's output file, which must contain `{name}`.
        attempts: Maximum number of attempts per job, counted across all workers. At least 1.
        ttl: Lease duration in seconds, at least 0.1. The lease is renewed automatically.
        limit: Maximum run time of an attempt in seconds, or `None` for no limit. When it passes,
            `held.lost` is set and the attempt can no longer succeed. The handler is not cancelled.
        db: Database path or URL. Defaults to the `LEASES_DB` environment variable.
        together: Maximum number of concurrent jobs, from 1 to 50.

    Returns:
        The names of the jobs that this call gave up.

    Raises:
        TypeError: `function` is not a coroutine function, or returns an unstarted coroutine, task
            or generator.
        asyncio.CancelledError: This coroutine was cancelled, or a handler raised `CancelledError`
            itself. The second case counts as a failed attempt.
    """
    if not iscoroutinefunction(function):
        raise TypeError(f"function must be a coroutine function, not {function!r}")
    if type(together) is not int:
        raise TypeError(f"together must be an int, not {type(together).__name__}")
    if not 1 <= together <= MAX_CONCURRENT_JOBS:
        raise ValueError(f"together must be from 1 to {MAX_CONCURRENT_JOBS}, not {together}")
    stopping = threading.Event()

    def sleep(seconds: float) -> None:
        """Sleep in the worker's thread, which task cancellation does not reach."""
        if stopping.wait(seconds):
            raise asyncio.CancelledError

    worker = Worker(
        output=output,
        attempts=attempts,
        ttl=ttl,
        limit=limit,
        db=db,
        reporter=LogReporter(),
        sleep=sleep,
    )
    with ThreadPoolExecutor(1) as thread:
        await _AsyncWorker(worker, function, thread, stopping).run(together)
    return worker.given_up


class _AsyncWorker:
    """Runs handlers in concurrent tasks, and makes all calls to one `Worker` in one thread."""

    def __init__(
        self,
        worker: Worker,
        function: Callable[[Held], Awaitable[object]],
        thread: ThreadPoolExecutor,
        stopping: threading.Event,
    ) -> None:
        self._worker = worker
        self._function = function
        self._thread = thread
        self._stopping = stopping
        self._polling = asyncio.Lock()

    async def run(self, concurrency: int) -> None:
        """Run jobs until the queue is drained or one task raises an exception."""
        tasks = [asyncio.create_task(self._run_jobs()) for _ in range(concurrency)]
        try:
            for finished in asyncio.as_completed(tasks):
                await finished
        finally:
            self._stopping.set()
            for task in tasks:
                task.cancel()
            try:
                await asyncio.gather(*tasks, return_exceptions=True)
            finally:
                await _run_in(self._thread, self._worker.close)

    async def _run_jobs(self) -> None:
        """Run one job after another."""
        attempt = await _run_in(self._thread, self._start_next) or await self._wait_for_job()
        while attempt:
            try:
                failure = await self._run_handler(attempt.held)
            except BaseException as error:
                await _run_in(self._thread, partial(attempt.abort, error))
                raise
            attempt = await _run_in(self._thread, partial(self._advance, attempt, failure))
            attempt = attempt or await self._wait_for_job()

    async def _wait_for_job(self) -> Attempt | None:
        async with self._polling:  # one idle task polls, and the others queue behind it
            while not self._stopping.is_set():
                if attempt := await _run_in(self._thread, self._start_next):
                    return attempt
                if await _run_in(self._thread, self._worker.is_queue_drained):
                    break
                await asyncio.sleep(POLL_SECONDS)
        return None

    async def _run_handler(self, held: Held) -> Failure | None:
        """Await the handler; the counterpart of `handlers.run_handler`."""
        try:
            result = await self._function(held)
        except asyncio.CancelledError as error:
            await asyncio.sleep(0)  # if all tasks were cancelled at once, let `run` notice first
            if self._stopping.is_set():
                raise
            return Failure("the handler raised CancelledError", error, stops_worker=True)
        except BaseException as error:
            if failure := handlers.failure_from(error):
                return failure
            raise
        handlers.check_result(result)
        return None

    # These methods run in the worker's thread.

    def _advance(self, attempt: Attempt, failure: Failure | None) -> Attempt | None:
        """Finish one attempt and start the next, with a single switch between threads."""
        self._worker.finish(attempt, failure)
        if self._stopping.is_set():
            self._worker.flush()  # now, because other handlers may take long to stop
            return None
        return self._start_next()

    def _start_next(self) -> Attempt | None:
        while not self._stopping.is_set() and (attempt := self._worker.claim_next()):
            if self._worker.start(attempt):
                return attempt
        return None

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
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import AbstractContextManager, suppress
from datetime import timedelta
from functools import cache, partial, wraps
from inspect import getdoc, iscoroutinefunction
from itertools import count
from types import TracebackType
from typing import Any, Final, Generic, ParamSpec, TypeVar

from leasekit.backends.base import is_transient
from leasekit.errors import Closed, Done, Taken
from leasekit.files import edit as editing
from leasekit.lease.hold import Held
from leasekit.lease.hold import hold as blocking_hold
from leasekit.lease.keeper import POLL_SECONDS
from leasekit.queue import handlers
from leasekit.queue.attempt import Attempt, FatalFailure, Over, Unable
from leasekit.queue.worker import Worker, log

__all__ = ["Done", "Held", "Taken", "edit", "hold", "work"]

_Answer = TypeVar("_Answer")
_Given = TypeVar("_Given")  # to the block
_Options = ParamSpec("_Options")

# SQLite lets one write at a time: more threads would only wait for it, and take their share of the
# loop's time. Each hold keeps to one, since what SQLite has open belongs to the thread it is in.
THREADS: Final = 3
MOST: Final = 50  # jobs side by side: each has files open and a thread that renews its lease
_turns: Final = count()


@cache
def _thread(process: int, number: int) -> ThreadPoolExecutor:
    """Return one of the threads; a forked process has its own."""
    return ThreadPoolExecutor(1)


async def _do(thread: Executor, call: Callable[[], _Answer]) -> _Answer:
    """Make a call in a thread, and wait for its end also if cancelled meanwhile."""
    made = asyncio.get_running_loop().run_in_executor(thread, call)
    try:
        # Not shield(): since Python 3.14 it logs any exception raised after a cancellation.
        await asyncio.wait([made])
    except asyncio.CancelledError:
        while not made.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([made])
        made.exception()  # which says less, and would be logged if nobody had asked for it
        raise
    return made.result()


class _Block(Generic[_Given]):
    """`async with` for a `with` that blocks: a thread enters and leaves it."""

    _wait = 0.0

    def __init__(self, opens: Callable[[], AbstractContextManager[_Given]]) -> None:
        self._opens = opens
        self._entered: AbstractContextManager[_Given] | None = None
        self._in_use = False

    async def __aenter__(self) -> _Given:
        began = time.monotonic()
        while True:
            try:
                return await self._begin()
            except Exception as error:
                left = began + self._wait - time.monotonic()
                passes = isinstance(error, Taken) and not isinstance(error, Closed)
                if left <= 0 or not (passes or is_transient(error)):
                    raise
            await asyncio.sleep(min(left, POLL_SECONDS))  # in a thread it could not be cancelled

    async def _begin(self) -> _Given:
        if self._in_use:
            raise RuntimeError("this context manager is already in use; create a new one")
        self._in_use = True
        self._thread = _thread(os.getpid(), next(_turns) % THREADS)
        try:
            return await _do(self._thread, self._enter)
        except BaseException as error:
            await self.__aexit__(type(error), error, None)  # it may have been cancelled meanwhile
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
                await _do(self._thread, partial(entered.__exit__, kind, error, traceback))
        finally:
            self._in_use = False

    def _enter(self) -> _Given:
        entered: Any = self._opens()
        self._wait, entered.wait = entered.wait, 0.0
        given: _Given = entered.__enter__()
        self._entered = entered
        return given


def _awaited(
    opens: Callable[_Options, AbstractContextManager[_Given]],
) -> Callable[_Options, _Block[_Given]]:
    """Return the same for coroutines, with all errors raised as the block is entered or left."""

    @wraps(opens, updated=())
    def _made(*names: _Options.args, **options: _Options.kwargs) -> _Block[_Given]:
        return _Block(partial(opens, *names, **options))

    _made.__doc__ = (
        f"Asynchronous version of `leasekit.{opens.__name__}`, for use with `async with`.\n\n"
        "Exceptions that the synchronous version raises from the call itself are raised on\n"
        f"entering the block instead. Its documentation follows.\n\n{getdoc(opens)}"
    )
    return _made


hold = _awaited(blocking_hold)
"""Hold a lease while an `async with` block runs.

The arguments, the yielded `Held` and the exceptions are those of `leasekit.hold`, except that the
arguments are validated on entering the block. Waiting for another holder can be cancelled.
"""

edit = _awaited(editing.edit)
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
    if not 1 <= together <= MOST:
        raise ValueError(f"together must be from 1 to {MOST}, not {together}")
    ended, waiting = threading.Event(), asyncio.Lock()

    def sleep(seconds: float) -> None:
        """Wait in a thread, and end with the jobs: no `cancel` of a coroutine reaches there."""
        if ended.wait(seconds):
            raise asyncio.CancelledError

    worker = Worker(
        output=output, attempts=attempts, ttl=ttl, limit=limit, db=db, tell=log, sleep=sleep
    )
    with ThreadPoolExecutor(1) as thread:

        async def find(place: _Place) -> bool:
            """Hold the next job, once there is one; False when nothing is left for anybody."""
            if await _do(thread, place.advance):
                return True
            async with waiting:  # one looks for all
                while not await _do(thread, place.advance):
                    if await _do(thread, worker.is_over):
                        return False
                    await asyncio.sleep(POLL_SECONDS)
            return True

        async def follow() -> None:
            """Do one job after the other."""
            place = _Place(worker)
            try:
                while not ended.is_set() and await find(place):
                    try:
                        await _run_handler(function, place.held, ended)
                    except Exception as error:
                        await _do(thread, partial(place.leave, error))
                await _do(thread, place.end)
            except BaseException as error:
                await _do(thread, partial(place.leave, error))
                raise

        following = [asyncio.create_task(follow()) for _ in range(together)]
        try:
            for one in asyncio.as_completed(following):
                await one
        except Unable as error:
            raise TypeError(*error.args) from None
        finally:
            ended.set()
            for task in following:
                task.cancel()
            try:
                await asyncio.gather(*following, return_exceptions=True)
            finally:
                await _do(thread, worker.close)
    return worker.given_up


async def _run_handler(
    function: Callable[[Held], Awaitable[object]], held: Held, stopping: threading.Event
) -> None:
    """Await a handler, and raise each failure of its own as an ordinary Exception."""
    try:
        result = await function(held)
    except asyncio.CancelledError as error:
        await asyncio.sleep(0)  # if all tasks were cancelled at once, let `work` notice first
        if stopping.is_set():
            raise
        raise FatalFailure("the handler raised CancelledError") from error
    except BaseException as error:
        handlers.raise_if_job_exited(error)
        raise
    handlers.check_result(result)


class _Place:
    """Has one job at a time, beside others; its calls are made in the worker's thread."""

    held: Held

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self._attempt: Attempt | None = None
        self._entered: AbstractContextManager[Held] | None = None

    def advance(self) -> bool:
        """Leave a job whose work is done, and hold the next one; False if none is free."""
        self.leave(None)
        ended, self._attempt = self._attempt, None
        while attempt := self._worker.step(ended):
            ended, entering = None, attempt.hold()
            try:
                self.held = entering.__enter__()
                self._attempt, self._entered = attempt, entering
                return True
            except Over as over:
                self._worker.settle(over)
        return False

    def leave(self, error: BaseException | None) -> None:
        """Leave a job, if there is one, after an error or without."""
        entered, self._entered = self._entered, None
        if entered:
            try:
                entered.__exit__(type(error) if error else None, error, None)
            except Over as over:
                self._worker.settle(over)

    def end(self) -> None:
        """Leave a job whose work is done, and have it on record."""
        self.leave(None)
        if self._attempt:
            self._worker.record(self._attempt)

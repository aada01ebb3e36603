"""Let the concurrent calls that add one job each through a handle share a transaction and a sync.

A call adds its job *alone* if the handle has room for another transaction. Otherwise it waits for
the handle's *committer*, a thread that exists while calls are waiting, and that adds their jobs as
a *group*. No caller works for another, so an exception from a signal handler cannot leave the
outcome of another call unknown.

The committer answers only the calls whose job is new or is stored unchanged. Any other call then
runs alone, and gets its own error or waits for its own lock. That is safe because the group has not
added its job. After a lost reply, each call continues as it would have alone.
"""

import os
import sys
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from itertools import chain, compress
from typing import Final
from weakref import WeakKeyDictionary
lazy import asyncio

from leasekit.backends.base import MAX_BATCH_BYTES, Backend, Session
from leasekit.backends.connection_pool import can_wait, queued_since
from leasekit.backends.handle import Database
from leasekit.backends.pool import POOL_SIZE
from leasekit.backends.sqlite.backend import is_in_transaction
from leasekit.backends.urls import locate_pooled
from leasekit.errors import ServerError
from leasekit.records.jobs import adding
from leasekit.records.jobs.new_jobs import NewJob
from leasekit.util.threads import Wakeup, are_threads_greenlets, start_with_signals_blocked
from leases import OutcomeUnknown, raise_if_interrupt, suppress_errors
lazy from leasekit.queue.shared_threads import add_in_thread

MAX_GROUP_JOBS: Final = 500
MAX_SERVER_JOB_BYTES: Final = 16 * 1024  # a server stores larger ones faster side by side
MAX_LONE_WAIT_SECONDS: Final = 0.05  # for a call that runs alone, which can be blocked
MAX_RETURN_WAIT_SECONDS: Final = 0.001  # for the callers of a group to call again
CHECK_SECONDS: Final = 0.25  # between the checks that a waiting thread has a committer

_own_thread: Final = threading.local()

type Prepare = Callable[[], NewJob]  # validates and encodes, which must not block an event loop


class _Call:
    """A call that waits for the committer, which sets the other attributes and then wakes it."""

    job: NewJob | None = None
    count: int | None = None  # what the call returns
    lost_reply: OutcomeUnknown | None = None
    was_dropped = False  # see `Session.was_dropped`

    def __init__(self, prepare: Prepare, waiter: Wakeup | asyncio.Future[None]) -> None:
        self.prepare = prepare
        self.waiter = waiter
        self.queued_at = time.monotonic()
        self.is_abandoned = False


class GroupCommit:
    """The calls of one handle in one process. Every step that they share is one call to C."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._pid = os.getpid()
        # A server can commit several transactions at once, so a few calls are faster alone.
        self._width = POOL_SIZE if backend.is_server else 1
        self._lone = set[object]()  # a token for each call that runs alone; only speed relies on it
        self._waiting = deque[_Call]()
        self._has_committer = threading.Lock()  # which that thread takes itself
        self._wakeup = Wakeup()  # the committer's
        self._expected_count = 0  # of waiting calls, at which that is set

    # ---- The callers

    def add(self, job: NewJob) -> int:
        """Add a job, and return 1 if it is new."""
        if self._has_room() or not _can_wait_for_committer():
            token = object()
            try:
                self._lone.add(token)
                return self._add_alone(job)
            finally:
                self._end_lone_call(token)
        call = _Call(lambda: job, answered := Wakeup())
        try:
            if self._join(call):
                self._wait_for_answer(call, answered)
        finally:
            call.is_abandoned = True
        return copy_context().run(self._finish, call) if call.count is None else call.count

    async def add_async(self, prepare: Prepare, db: Database) -> int:
        """Like `add`, for a coroutine."""
        if self._has_room() or are_threads_greenlets():
            token = object()
            try:
                self._lone.add(token)
                return await add_in_thread(db, partial(self._add_for_coroutine, prepare, token))
            finally:
                self._end_lone_call(token)
        call = _Call(prepare, answered := asyncio.get_running_loop().create_future())
        try:
            if self._join(call):
                await answered
        finally:
            call.is_abandoned = True
        if call.count is None:
            return await add_in_thread(db, partial(self._finish, call))
        return call.count

    def _has_room(self) -> bool:
        if not self._has_committer.locked():
            return len(self._lone) < self._width
        return len(self._lone) + 1 < self._width and self._expected_count <= self._width

    def _add_alone(self, job: NewJob) -> int:
        return self._backend.call(partial(adding.add_jobs, [job.name], job.options, ()))

    def _add_for_coroutine(self, prepare: Prepare, token: object) -> int:
        try:
            return self._add_alone(prepare())
        finally:
            self._end_lone_call(token)  # now, because the event loop can be busy

    def _end_lone_call(self, token: object) -> None:
        self._lone.discard(token)
        if self._waiting:
            self._wakeup.set()

    def _join(self, call: _Call) -> bool:
        """Leave a call to the committer. Return False if no thread can start."""
        self._waiting.append(call)
        if self._has_committer.locked():
            if len(self._waiting) == self._expected_count:
                self._wakeup.set()
            return True
        try:
            thread = threading.Thread(target=self._run, name="leasekit committer", daemon=True)
            start_with_signals_blocked(thread)
            return True
        except RuntimeError as error:
            raise_if_interrupt(error)
            raise_if_interrupt(error.__context__ or error)  # which `Thread.start` can replace
        return not self._withdraw(call)

    def _wait_for_answer(self, call: _Call, answered: Wakeup) -> None:
        while not answered.wait(CHECK_SECONDS):
            if os.getpid() != self._pid:  # a signal handler has forked
                raise RuntimeError("a forked child cannot continue a call of its parent")
            # A new thread needs a lock of `threading`, whose holder this call may have interrupted.
            if not self._has_committer.locked() and self._withdraw(call):
                return

    def _withdraw(self, call: _Call) -> bool:
        """Return False if a committer has already taken the call."""
        with suppress_errors(ValueError):
            self._waiting.remove(call)
            return True
        return False

    def _finish(self, call: _Call) -> int:
        """Continue a call that has no `count`, in a context of its own."""
        queued_since.set(call.queued_at)
        job = call.job or call.prepare()
        if call.lost_reply is None:
            return self._add_alone(job)
        with suppress(ServerError):
            if call.was_dropped and self._backend.call(partial(adding.add_again, job)):
                return 1
        raise OutcomeUnknown(*call.lost_reply.args) from call.lost_reply.__cause__

    # ---- The committer

    def _run(self) -> None:
        _own_thread.is_committer = True
        # A call that has found the lock taken relies on this second look at the waiting ones.
        while self._waiting and self._has_committer.acquire(blocking=False):
            try:
                self._wait_until(lambda: len(self._lone) < self._width, MAX_LONE_WAIT_SECONDS)
                if len(self._lone) >= self._width:
                    self._lone.clear()  # so that they delay only one group
                while self._waiting:
                    self._serve_group()
            finally:
                self._expected_count = 0
                self._has_committer.release()

    def _wait_until(self, condition: Callable[[], bool], seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while not condition() and (remaining := deadline - time.monotonic()) > 0:
            self._wakeup.wait(remaining)

    def _serve_group(self) -> None:
        """Commit a group, and give its callers a moment to join the next one."""
        group = _Group(self._backend, self._waiting)
        try:
            with suppress(Exception):  # each call meets it again, unless another one has caused it
                group.commit()
        finally:
            answered = sum(call.count is not None for call in group.calls)
            count = min(answered + len(self._waiting), MAX_GROUP_JOBS)
            self._expected_count = count
            _wake(group.calls)
        # Otherwise, callers that add in a loop would form two groups that take turns.
        if count > self._width:
            self._wait_until(lambda: len(self._waiting) >= count, MAX_RETURN_WAIT_SECONDS)


class _Group:
    """The calls of one transaction."""

    def __init__(self, backend: Backend, waiting: deque[_Call]) -> None:
        self.calls: list[_Call] = []
        self._backend = backend
        self._waiting = waiting
        self._jobs: dict[_Call, NewJob] = {}  # of the calls that can share the transaction
        self._inserted: dict[str, _Call] = {}  # the first call for each name

    def commit(self) -> None:
        """Take waiting calls, add their jobs, and store the answers in them."""
        jobs = self._take_jobs()
        if first := next(jobs, None):  # without one, a closed handle must not connect again
            queued_since.set(self.calls[0].queued_at)
            self._backend.call(partial(self._add, chain([first], jobs)))

    def _take_jobs(self) -> Iterator[NewJob]:
        """Yield jobs with distinct names, also those of the calls that arrive meanwhile."""
        size = 0
        while len(self.calls) < MAX_GROUP_JOBS and size < MAX_BATCH_BYTES:
            try:
                call = self._waiting.popleft()
            except IndexError:
                return
            if call.is_abandoned:
                continue
            self.calls.append(call)
            with suppress(Exception):  # the call raises it when it runs alone
                call.job = call.prepare()
            if (job := call.job) is None:
                continue
            job_size = len(job.name) + len(job.options.payload or "")
            size += job_size
            if job_size <= MAX_SERVER_JOB_BYTES or not self._backend.is_server:
                self._jobs[call] = job
                if self._inserted.setdefault(job.name, call) is call:
                    yield job

    def _add(self, jobs: Iterable[NewJob], session: Session) -> None:
        try:
            new_names = adding.add_group(jobs, session)
        except OutcomeUnknown as error:
            for call in self._inserted.values():
                call.lost_reply, call.was_dropped = error, session.was_dropped(error)
            raise
        if new_names is None:
            return
        for name, call in self._inserted.items():
            call.count = 1 if name in new_names else None
        if others := {call: job for call, job in self._jobs.items() if call.count is None}:
            are_stored = adding.list_stored(list(others.values()), session)
            for call in compress(others, are_stored):
                call.count = 0


def _wake(calls: Iterable[_Call]) -> None:
    """Wake the callers, with one message to each event loop."""
    futures: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = defaultdict(list)
    for call in calls:
        if isinstance(call.waiter, Wakeup):
            call.waiter.set()
        else:
            futures[call.waiter.get_loop()].append(call.waiter)
    for loop, of_loop in futures.items():
        with suppress(RuntimeError):  # it is closed
            loop.call_soon_threadsafe(_resolve, of_loop)


def _resolve(futures: Iterable[asyncio.Future[None]]) -> None:
    for future in futures:
        if not future.cancelled():
            future.set_result(None)


def _can_wait_for_committer() -> bool:
    """Return whether the committer can make progress while this thread waits.

    Not if a finalizer or a signal handler has interrupted something that it needs, or if Python is
    exiting. A greenlet would receive the signals of the whole process.
    """
    is_needed = hasattr(_own_thread, "is_committer") or not can_wait() or is_in_transaction()
    return not (is_needed or sys.is_finalizing() or are_threads_greenlets())


_by_handle: Final[WeakKeyDictionary[Database, dict[int, GroupCommit]]] = WeakKeyDictionary()


def group_commit_of(db: Database) -> GroupCommit:
    """Return the object through which this process adds single jobs with a handle."""
    by_pid, pid = _by_handle.get(db) or _by_handle.setdefault(db, {}), os.getpid()
    return by_pid.get(pid) or by_pid.setdefault(pid, GroupCommit(locate_pooled(db)))

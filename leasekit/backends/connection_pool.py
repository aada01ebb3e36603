"""Lend a few connections to the threads of a process, for one call at a time."""

import math
import os
import threading
import time
from collections.abc import Callable, Generator
from contextvars import ContextVar
from functools import partial
from itertools import chain
from typing import Any, Final
lazy import copy
lazy import queue

from leasekit.backends.base import Backend
from leasekit.backends.lazy_session import LazySession
from leasekit.backends.retry import is_transient
from leasekit.util.context import new_variable
from leasekit.util.threads import are_threads_greenlets
from leases import raise_if_interrupt

# When a coroutine's call began to wait for the thread that now makes it.
queued_since: Final[ContextVar[float | None]] = new_variable("queued_since", None)
_borrowers: Final = set[tuple[int, int]]()  # their process and thread IDs


def can_wait() -> bool:
    """Return False in a signal handler or a finalizer that has interrupted a borrower.

    It must wait for no `Lender`, because it could be waiting for the call that it has interrupted.
    """
    return (os.getpid(), threading.get_ident()) not in _borrowers


class Lender[Item]:
    """Has `size` items in each process, so a child never gets those of its parent."""

    def __init__(self, create: Callable[[], Item], size: int) -> None:
        self._idle: dict[int, list[Item]] = {}  # by process ID; the latest one is lent first
        self._permits: dict[object, tuple[queue.SimpleQueue[None], threading.Lock]] = {}
        self._create, self._size = create, size

    def borrow(self, count: int = 1, *, waits: bool | None = None) -> Generator[list[Item]]:
        """Yield `count` items once, or only those that are idle unless it `waits`.

        By default, it waits if the caller `can_wait`. The caller can replace an item in the list.
        Closing or freeing the generator gives them back. They are taken and given back inside calls
        to C, so no interrupt loses one.
        """
        borrower = pid, _ = os.getpid(), threading.get_ident()
        process = pid, threading.get_ident  # which gevent replaces
        permits, lock = self._permits.get(process) or self._stock(process)
        is_outermost, idle = borrower not in _borrowers, self._idle[pid]
        taken: list[None] = []
        lent: list[Item] = []
        waits = is_outermost if waits is None else waits
        if (
            are_threads_greenlets()
            and threading.get_native_id() != threading.main_thread().native_id
        ):
            count = 0  # gevent's queues and selectors cannot move to another native thread
        taking = map(permits.get, [waits] * count)
        giving_back = chain(map(idle.append, lent), map(permits.put, taken))
        try:
            _borrowers.add(borrower)
            try:
                if count > 1 and waits:
                    with lock:  # or two threads could each get a part
                        taken.extend(taking)
                taken.extend(taking)
            except queue.Empty:
                pass
            lent.extend(map(list.pop, [idle] * len(taken)))
            yield lent
        finally:
            try:
                list(giving_back)
            finally:
                if is_outermost:
                    _borrowers.discard(borrower)

    def _stock(self, process: object) -> tuple[queue.SimpleQueue[None], threading.Lock]:
        self._idle.setdefault(os.getpid(), [self._create() for _ in range(self._size)])
        permits: Any = queue.Queue() if are_threads_greenlets() else queue.SimpleQueue()
        for _ in range(self._size):
            permits.put(None)
        return self._permits.setdefault(process, (permits, threading.Lock()))


class LatestOutage:
    """Spares the callers in a queue from waiting out an outage one after another.

    A caller that has waited for `patience` seconds when another one fails raises the same error.
    """

    def __init__(self, patience: float) -> None:
        self._patience = patience
        self._failure: tuple[float, Exception] | None = None  # the latest call's, with its time

    def check(self, queued_at: float) -> None:
        """Raise that error for a caller whose turn has come."""
        if (failure := self._failure) and failure[0] - queued_at >= self._patience:
            raise copy.copy(failure[1])

    def note(self, error: Exception | None) -> None:
        """Take note of how a call has ended."""
        self._failure = (
            (time.monotonic(), copy.copy(error)) if error and is_transient(error) else None
        )


class ConnectionPool(Lender[LazySession]):
    """Runs calls on `size` connections, in the order of their arrival. See also `LatestOutage`."""

    def __init__(
        self, backend: Backend, size: int, timeout_seconds: float, patience: float = math.inf
    ) -> None:
        super().__init__(partial(LazySession, backend, timeout_seconds), size)
        self._outage = LatestOutage(patience)
        self._taken_out: tuple[int, LazySession] | None = None  # with its process ID

    def run[Result](self, operation: Callable[[LazySession], Result]) -> Result:
        """Call `operation` with a connection. A caller that cannot wait may get an extra one."""
        loan, queued_at = self.borrow(), queued_since.get() or time.monotonic()
        try:
            lent = next(loan)
            self._outage.check(queued_at)
            connection = lent[0] if lent else self._create()
            if connection.is_unfinished:  # it is closed, unless another interrupt prevented that
                connection.close()
            try:
                connection.is_unfinished = True
                result = operation(connection)
                self._outage.note(None)
                connection.finish()
            except Exception as error:
                raise_if_interrupt(error)
                self._outage.note(error)
                connection.finish()
                raise
            finally:
                if connection.is_unfinished or not lent:
                    connection.close()
            next(loan, None)  # which is faster than closing it
            return result
        finally:
            loan.close()

    def take_out(self) -> LazySession | None:
        """Remove an idle connection for a hold, which may have to open it. Nothing waits for it.

        Only one is out at a time, because the other holds of a thread can share a connection.
        """
        for lent in self.borrow(waits=False):
            taken_out = self._taken_out
            if lent and (taken_out is None or taken_out[0] != os.getpid()):
                connection = self._create()
                if lent[0].is_open():
                    connection, lent[0] = lent[0], connection
                self._taken_out = os.getpid(), connection
                return connection
        return None

    def put_back(self, connection: LazySession, *, is_sound: bool) -> None:
        """Return the result of `take_out`. Close it if the pool is full or has been closed."""
        for lent in self.borrow(self._size, waits=False):
            if self._taken_out == (os.getpid(), connection):
                self._taken_out = None
                lent.sort(key=LazySession.is_open)
                if is_sound and lent and not lent[0].is_open():
                    connection.finish()
                    lent[:], connection = [*lent[1:], connection], lent[0]
        connection.close()

    def close(self) -> None:
        """Wait for the calls in progress, and close the connections. A later call opens one."""
        if self._idle:
            self.pause().close()

    def pause(self, *, must_wait: bool = False) -> Generator[object]:
        """Like `close`, but lend no connection until the result is closed or freed."""
        loan = self.borrow(self._size, waits=must_wait or None)
        try:
            for connection in next(loan):
                connection.close()
            self._taken_out = None  # so that `put_back` closes it
            return loan
        except BaseException:
            loan.close()
            raise

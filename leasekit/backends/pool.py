"""`connect`: share a few open connections among the threads of a process.

A connection belongs to the thread that opened it. The main thread lasts as long as the process, so
it has its own. Other threads come and go, and pass their calls to a few background threads.
"""

from __future__ import annotations

import atexit
import copy
import math
import os
import queue
import threading
import time
import weakref
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractContextManager, nullcontext
from contextvars import Context, copy_context
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from leasekit.backends.base import (
    BUSY_TIMEOUT_SECONDS,
    Backend,
    Query,
    ServerLocation,
    Session,
    Snapshot,
)
from leasekit.backends.handle import Database, DatabaseArgument
from leasekit.backends.kept_connection import KeptConnection
from leasekit.backends.retry import is_transient
from leasekit.backends.spool import RowSpool
from leasekit.backends.threads import start_with_signals_blocked
from leasekit.backends.urls import locate

MAX_THREADS: Final = 4

_Result = TypeVar("_Result")


def connect(db: DatabaseArgument = None) -> Database:
    """Return a handle that keeps connections to a database open between calls.

        db = connect("jobs.db")
        add("mail/42", payload={"to": "ops@example.com"}, db=db)

    The handle connects on first use, so it can be created when a module is imported. Threads and
    asyncio tasks can share it, and a forked child opens its own connections. It has at most five:
    one for the main thread, and four for which the other threads take turns. It replaces any that
    the server has closed. A hold or a worker that receives the handle opens its own connections.

    Args:
        db: Database path or URL. Defaults to the current value of the `LEASES_DB` environment
            variable.

    Returns:
        A `Database`, which every function accepts as `db`.
    """
    return _PooledDatabase(locate(db))


class _PooledDatabase(Database):
    _pool: PooledBackend

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._pool = PooledBackend(backend)

    def close(self) -> None:
        self._pool.close()


class _Task(NamedTuple):
    operation: Callable[[KeptConnection], Any]
    context: Context  # the caller's, for its log filters
    future: Future[Any]
    submitted_at: float


class _Threads:
    """Background threads that take tasks in order, each with its own connection."""

    def __init__(self, backend: Backend, open_connections: list[KeptConnection]) -> None:
        self._new_connection = partial(KeptConnection, backend, open_connections)
        self._threads: list[threading.Thread] = []
        # Look the class up now, because gevent may have replaced it. None ends the threads.
        self._tasks: queue.SimpleQueue[_Task | None] = queue.SimpleQueue()
        self._unfinished: set[Future[Any]] = set()
        self._outage: tuple[float, BaseException] | None = None  # the latest task's, with its time

    def submit(self, operation: Callable[[KeptConnection], _Result]) -> Future[_Result]:
        """Queue a task, and start a thread if none is idle. Callers must exclude each other."""
        if len(self._threads) < min(len(self._unfinished) + 1, MAX_THREADS):
            thread = threading.Thread(target=self._serve, name="leasekit-pool", daemon=True)
            self._threads.append(thread)  # first, because other greenlets can run meanwhile
            try:
                start_with_signals_blocked(thread)
            except RuntimeError:  # the process cannot start more threads
                self._threads.remove(thread)
                raise
        future: Future[_Result] = Future()
        self._unfinished.add(future)
        self._tasks.put(_Task(operation, copy_context(), future, time.monotonic()))
        return future

    def stop(self) -> None:
        """Let the threads end after the queued tasks. A finalizer can call this method."""
        self._tasks.put(None)

    def join(self) -> None:
        """Wait until the stopped threads have closed their connections."""
        for thread in self._threads:
            if thread is not threading.current_thread():
                thread.join()

    def _serve(self) -> None:
        connection = self._new_connection()
        while task := self._tasks.get():
            try:
                finish = partial(task.future.set_result, self._run(task, connection))
            except BaseException as error:
                finish = partial(task.future.set_exception, error)
            self._unfinished.discard(task.future)
            finish()
            del task, finish  # an idle thread must not keep a payload alive
        self._tasks.put(None)  # for the next thread
        connection.close()

    def _run(self, task: _Task, connection: KeptConnection) -> Any:
        # If each task waited out its own timeout, the last caller would wait for all of them.
        if outage := self._outage:
            failed_at, error = outage
            if failed_at - task.submitted_at >= BUSY_TIMEOUT_SECONDS:
                raise copy.copy(error)
        try:
            result = task.context.run(task.operation, connection)
        except Exception as error:
            self._outage = (time.monotonic(), copy.copy(error)) if is_transient(error) else None
            raise
        self._outage = None
        return result


class PooledBackend:
    """A `Backend` that keeps the connections of another one open."""

    is_pooled = True
    location: ServerLocation | None = None  # only holds and workers need it

    def __init__(self, plain: Backend) -> None:
        self._plain = plain
        self.address = plain.address
        self.is_server = plain.is_server
        self.local_host = plain.local_host
        self._open_connections: list[KeptConnection] = []
        self._main = KeptConnection(plain, self._open_connections)
        self._is_main_busy = False  # a signal handler can call during a call
        self._threads: _Threads | None = None  # until another thread makes a call
        self._lock = threading.RLock()  # protects `_threads`
        with _pools_lock:
            _pools.add(self)

    def exists(self) -> bool:
        """Return whether the database has been set up, without creating anything."""
        if not self.is_server:
            return self._plain.exists()
        return self._run(lambda connection: connection.connected_backend().exists())

    def session(self, timeout_seconds: float, max_connect_seconds: float = math.inf) -> Session:
        """Open a session outside the pool."""
        return self._plain.session(timeout_seconds, max_connect_seconds)

    def call(self, operation: Callable[[Session], _Result]) -> _Result:
        """Call `operation` with a kept session, possibly on another thread."""
        return self._run(lambda connection: connection.call(operation))

    def read(self, *queries: Query) -> Snapshot:
        """Run queries on one snapshot, without creating a table or a file."""
        return self._run(lambda connection: connection.read(queries))

    def scan(self, *queries: Query) -> tuple[int, list[RowSpool]]:
        """Like `read`, for queries that can take long or have any number of rows."""
        return self._run(lambda connection: connection.connected_backend().scan(*queries))

    def keep_connected(self) -> AbstractContextManager[object]:
        """Do nothing, because the connections stay open anyway."""
        return nullcontext()

    def close(self) -> None:
        """End the background threads and, on the main thread, close its connection too."""
        with self._lock:
            threads, self._threads = self._threads, None
            if threads:
                threads.stop()
                threads.join()
            if self._can_use_main():
                self._main.close()

    def __del__(self) -> None:
        if self._threads:
            self._threads.stop()
        if self._can_use_main():
            self._main.close()

    def _can_use_main(self) -> bool:
        return threading.get_ident() == threading.main_thread().ident and not self._is_main_busy

    def _run(self, operation: Callable[[KeptConnection], _Result]) -> _Result:
        if not self._can_use_main():
            with self._lock:
                self._threads = self._threads or _Threads(self._plain, self._open_connections)
                future = self._threads.submit(operation)
            return future.result()
        try:
            self._is_main_busy = True
            return operation(self._main)
        finally:
            self._is_main_busy = False


# ---- Forking and exiting

_pools: Final[weakref.WeakSet[PooledBackend]] = weakref.WeakSet()
_pools_lock: Final = threading.RLock()
_forking: Final[list[PooledBackend]] = []  # locked until the fork has happened


def _close_before_fork() -> None:
    """Close every pool, because a child cannot use a SQLite file that its parent had open."""
    _pools_lock.acquire()
    for pool in list(_pools):
        pool._lock.acquire()
        _forking.append(pool)
        pool.close()


def _unlock_after_fork() -> None:
    while _forking:
        _forking.pop()._lock.release()
    _pools_lock.release()


def _reset_in_child() -> None:
    """Drop the main thread's connections, which are still open if another thread has forked."""
    for pool in _forking:
        pool._main.close()  # leaves the parent's connection alone
        pool._is_main_busy = False
    _unlock_after_fork()


@atexit.register
def _close_at_exit() -> None:
    """Let SQLite checkpoint and delete the WAL, which a daemon thread would leave behind."""
    with _pools_lock:
        for pool in list(_pools):
            pool.close()


if hasattr(os, "register_at_fork"):
    # The threads can log, so this must run before `logging` locks itself for the fork. It does,
    # because `concurrent.futures` has imported that module, and later hooks run first.
    os.register_at_fork(
        before=_close_before_fork,
        after_in_parent=_unlock_after_fork,
        after_in_child=_reset_in_child,
    )

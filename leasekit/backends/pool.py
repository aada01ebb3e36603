"""`connect`: share a few open connections among the threads of a process.

A connection belongs to the thread that opened it. The main thread lasts as long as the process, so
it has its own. Other threads come and go, and pass their calls to a few background threads.
"""

import copy
import math
import os
import queue
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractContextManager, nullcontext
from contextvars import Context, copy_context
from functools import partial
from typing import Any, Final, NamedTuple

from leasekit.backends import pool_hooks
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
from leasekit.backends.urls import locate
from leasekit.util.threads import start_with_signals_blocked

MAX_THREADS: Final = 4


def connect(db: DatabaseArgument = None) -> Database:
    """Return a handle that keeps connections to a database open between calls.

        db = connect("jobs.db")
        add("mail/42", payload={"to": "ops@example.com"}, db=db)

    The handle connects on first use, so it can be created when a module is imported. Threads and
    asyncio tasks can share it. It has at most five connections: one for the main thread, and four
    for which the other threads take turns. It replaces any that the server has closed. A hold or a
    worker that receives the handle opens its own connections, and so does a process that inherits
    or unpickles it. A pickled handle includes any password in the URL.

    Args:
        db: Database path or URL. Defaults to the current value of the `LEASES_DB` environment
            variable.

    Returns:
        A `Database`, which every function accepts as `db`.
    """
    return _PooledDatabase(locate(db))


class _PooledDatabase(Database):
    """The handle that `connect` returns."""

    _pool: PooledBackend

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._pool = PooledBackend(backend)

    def close(self) -> None:
        self._pool.close()

    def __reduce__(self) -> tuple[Callable[..., Database], tuple[object]]:
        if address := self._backend.full_address():
            return connect, (address,)
        return _PooledDatabase, (self._backend,)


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

    def submit[Result](self, operation: Callable[[KeptConnection], Result]) -> Future[Result]:
        """Queue a task, and start a thread if none is idle. Callers must exclude each other."""
        if len(self._threads) < min(len(self._unfinished) + 1, MAX_THREADS):
            thread = threading.Thread(target=self._serve, name="leasekit-pool", daemon=True)
            self._threads.append(thread)  # first, because other greenlets can run meanwhile
            try:
                start_with_signals_blocked(thread)
            except RuntimeError:  # the process cannot start more threads
                self._threads.remove(thread)
                raise
        future: Future[Result] = Future()
        future.set_running_or_notify_cancel()  # so that no caller can cancel it
        self._unfinished.add(future)
        self._tasks.put(_Task(operation, copy_context(), future, time.monotonic()))
        return future

    def are_busy(self) -> bool:
        """Return whether another task would have to wait."""
        return len(self._unfinished) >= MAX_THREADS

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


class _ProcessPool:
    """The connections of one handle in one process."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._pid = os.getpid()
        self._open_connections: list[KeptConnection] = []
        self._main = KeptConnection(backend, self._open_connections)
        self._is_main_busy = False  # a signal handler can call during a call
        self._threads: _Threads | None = None  # until another thread makes a call
        self.lock = threading.RLock()  # protects `_threads`
        pool_hooks.register(self, is_file=not backend.is_server)

    def run[Result](self, operation: Callable[[KeptConnection], Result]) -> Result:
        """Call `operation` with the main thread's connection, or on a background thread."""
        if not self._can_use_main():
            with self.lock:
                future = self._submit(operation)
            return future.result()
        try:
            self._is_main_busy = True
            return operation(self._main)
        finally:
            self._is_main_busy = False

    def try_submit[Result](
        self, operation: Callable[[KeptConnection], Result]
    ) -> Future[Result] | None:
        """Pass `operation` to a background thread, if one is free and `close` is not running."""
        if not self.lock.acquire(blocking=False):
            return None
        try:
            return None if self._threads and self._threads.are_busy() else self._submit(operation)
        finally:
            self.lock.release()

    def _submit[Result](self, operation: Callable[[KeptConnection], Result]) -> Future[Result]:
        self._threads = self._threads or _Threads(self._backend, self._open_connections)
        return self._threads.submit(operation)

    def close(self) -> None:
        """End the background threads and, on the main thread, close its connection too."""
        with self.lock:
            threads, self._threads = self._threads, None
            if threads:
                threads.stop()
                threads.join()
            if self._can_use_main():
                self._main.close()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if is_finalizing() or os.getpid() != self._pid:  # at exit, any module can be gone
            return
        if self._threads:
            self._threads.stop()
        if self._can_use_main():
            self._main.close()

    def _can_use_main(self) -> bool:
        return threading.get_ident() == threading.main_thread().ident and not self._is_main_busy


class PooledBackend:
    """A `Backend` that keeps the connections of another one open."""

    is_pooled = True
    location: ServerLocation | None = None  # only holds and workers need it

    def __init__(self, plain: Backend) -> None:
        self._plain = plain
        self.address = plain.address
        self.is_server = plain.is_server
        self.local_host = plain.local_host
        # By process ID, so that a child leaves its parent's alone, however it was forked.
        self._pools: dict[int, _ProcessPool] = {}

    def full_address(self) -> str | None:
        """See `Backend`."""
        return self._plain.full_address()

    def exists(self) -> bool:
        """Return whether the database has been set up, without creating anything."""
        if not self.is_server:
            return self._plain.exists()
        return self._run(lambda connection: connection.connected_backend().exists())

    def session(self, timeout_seconds: float, max_connect_seconds: float = math.inf) -> Session:
        """Open a session outside the pool."""
        return self._plain.session(timeout_seconds, max_connect_seconds)

    def call[Result](self, operation: Callable[[Session], Result]) -> Result:
        """Call `operation` with a kept session, possibly on another thread."""
        return self._run(lambda connection: connection.call(operation))

    def try_submit[Result](
        self, operation: Callable[[KeptConnection], Result]
    ) -> Future[Result] | None:
        """Start `operation` on a background thread, or return None if it would have to wait."""
        return None if self._must_close() else self._own_pool().try_submit(operation)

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
        """Close the connections of this process."""
        if pool := self._pools.get(os.getpid()):
            pool.close()

    def _run[Result](self, operation: Callable[[KeptConnection], Result]) -> Result:
        pool = self._own_pool()
        try:
            return pool.run(operation)
        finally:
            if self._must_close():
                pool.close()

    def _own_pool(self) -> _ProcessPool:
        pid = os.getpid()
        return self._pools.get(pid) or self._pools.setdefault(pid, _ProcessPool(self._plain))

    def _must_close(self) -> bool:
        return not self.is_server and pool_hooks.will_fork_without_hooks()

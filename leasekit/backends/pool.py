"""`connect`: share a few open connections among the threads of a process.

They close at exit and, on SQLite, before a fork, because a child cannot use a file that its parent
had open. A child ignores its parent's connections to a server.
"""

import atexit
import logging  # noqa: F401  # see the end of this module
import os
import sys
import threading
from collections.abc import Callable
from contextlib import nullcontext, suppress
from functools import partial
from typing import Any, Final
from weakref import WeakSet

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, Backend, Query, Session, Snapshot
from leasekit.backends.connection_pool import ConnectionPool, Lender, can_wait
from leasekit.backends.handle import Database, DatabaseArgument
from leasekit.backends.lazy_session import LazySession
from leasekit.backends.retry import is_transient, retry_briefly
from leasekit.backends.spool import RowSpool
from leasekit.backends.sqlite.backend import SQLiteSession
from leasekit.backends.urls import locate
from leasekit.errors import ServerError
from leases import describe_shared_mount

POOL_SIZE: Final = 4
LIST_OWN_TABLES: Final[Query] = "SELECT 1 FROM {tables} WHERE name IN ('lease', 'sink')", {}

_backends: Final[WeakSet[PooledBackend]] = WeakSet()
_fork_lock: Final = Lender(object, 1)  # keeps a new handle from opening a file during a fork
_forking: Final = threading.local()


def connect(db: DatabaseArgument = None) -> Database:
    """Return a handle that keeps connections to a database open between calls.

        db = connect("jobs.db")
        add("mail/42", payload={"to": "ops@example.com"}, db=db)

    The handle connects on first use, so it can be created when a module is imported. Threads and
    asyncio tasks can share it, and take turns on at most four connections. It replaces any that
    the server has closed. Concurrent calls of `add` with one name each share a commit.

    One hold at a time can use one of the handle's connections for its block. Other holds and
    workers open their own, and so does a process that inherits or unpickles the handle. A pickled
    handle includes any password in the URL.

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
        self._connections = self._pool.pool

    def close(self) -> None:
        self._connections.close()

    def __reduce__(self) -> tuple[Callable[..., Database], tuple[object]]:
        if address := self._backend.full_address():
            return connect, (address,)
        return _PooledDatabase, (self._backend,)


class PooledBackend:
    """A `Backend` that keeps the connections of another one open."""

    is_pooled = True
    keep_connected = staticmethod(nullcontext)  # the connections stay open anyway

    def __init__(self, plain: Backend) -> None:
        self._plain = plain
        self.pool = ConnectionPool(plain, POOL_SIZE, BUSY_TIMEOUT_SECONDS, BUSY_TIMEOUT_SECONDS)
        for _ in _fork_lock.borrow():
            _backends.add(self)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._plain, name)

    def exists(self) -> bool:
        """Return whether the database has been set up, without creating anything."""
        if not self.is_server:
            return self._plain.exists()
        return self._run(lambda connection: connection.backend().exists())

    def call[Result](self, operation: Callable[[Session], Result]) -> Result:
        """Call `operation` with a kept session."""

        def call(connection: LazySession) -> Result:
            session = connection.resume() or retry_briefly(connection.open)
            try:
                return operation(session)
            except ServerError as error:
                if not is_transient(error):  # if tables were dropped, a new session creates them
                    connection.close()
                raise

        return self._run(call)

    def read(self, *queries: Query) -> Snapshot:
        """Run queries on one snapshot, without creating a table or a file."""

        def read(connection: LazySession) -> Snapshot:
            session = connection.resume()
            if session is None and not self.is_server and self._can_open_file():
                with suppress(PermissionError):  # this user can only read
                    session = connection.open()
            if isinstance(session, SQLiteSession) and len(queries) == 1:
                return session.read_one(*queries[0])
            return connection.backend().read(*queries)

        return self._run(read)

    def scan(self, *queries: Query) -> tuple[int, list[RowSpool]]:
        """Like `read`, for queries that can take long or have any number of rows."""
        return self._run(lambda connection: connection.backend().scan(*queries))

    def _run[Result](self, operation: Callable[[LazySession], Result]) -> Result:
        try:
            return self.pool.run(operation)
        finally:
            if is_uwsgi_master() and not self.is_server:
                self.pool.close()

    def _can_open_file(self) -> bool:
        """Return whether a session on SQLite would create nothing, and would not be refused."""
        has_tables = self.exists() and len(self._plain.read(LIST_OWN_TABLES).results[0]) == 2
        return has_tables and not describe_shared_mount(os.path.realpath(self.address))


def close_handles(address: str) -> None:
    """Close the connections that this process's handles have to a database."""
    for backend in list(_backends):
        if backend.address == address:
            backend.pool.close()


def is_uwsgi_master() -> bool:
    """Return whether this process will fork without Python's hooks."""
    uwsgi = sys.modules.get("uwsgi")  # which can also be a module of the application
    if uwsgi is None or not hasattr(uwsgi, "worker_id"):
        return False
    return not uwsgi.worker_id() and not uwsgi.mule_id()


def _close_before_fork() -> None:
    must_wait = can_wait()
    next(lock := _fork_lock.borrow())
    pauses = [each.pool.pause(must_wait=must_wait) for each in _backends if not each.is_server]
    _forking.loans = lock, pauses  # they end when they are freed, which no interrupt prevents


@atexit.register
def _close_at_exit() -> None:
    """Let SQLite checkpoint and delete the WAL."""
    for backend in _backends:
        backend.pool.close()


if hasattr(os, "register_at_fork"):
    # A call can log, so the wait must come before `logging` locks itself for the fork. It does,
    # because that module was imported first, and later hooks run first.
    _resume = partial(setattr, _forking, "loans", None)
    os.register_at_fork(before=_close_before_fork, after_in_parent=_resume, after_in_child=_resume)

"""One thread's connection for a `Database`, which stays open between calls."""

import os
import sqlite3
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Final

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, Backend, Query, Session, Snapshot
from leasekit.backends.retry import is_transient, retry_briefly
from leasekit.backends.sqlite.backend import SQLiteSession
from leasekit.errors import ServerError
from leases import FILE_REPLACED, describe_shared_mount, suppress_errors

LIST_OWN_TABLES: Final[Query] = "SELECT 1 FROM {tables} WHERE name IN ('lease', 'sink')", {}


class KeptConnection:
    """Connects on first use. Only one thread may use it, and only that thread may close it.

    Args:
        backend: The database.
        open_connections: Those of the same `Database`. This one is in the list while it is open.
    """

    def __init__(self, backend: Backend, open_connections: list[KeptConnection]) -> None:
        self._backend = backend
        self._open_connections = open_connections
        self._session: Session | None = None
        self._cleanup: ExitStack | None = None  # None while it is closed

    def call[Result](self, operation: Callable[[Session], Result]) -> Result:
        """Call `operation` with a session, as `Backend.call` does."""
        session = self._usable_session() or self._open_session()
        try:
            return operation(session)
        except ServerError as error:
            if not is_transient(error):  # if tables were dropped, a new session creates them
                self.close()
            raise

    def read(self, queries: tuple[Query, ...]) -> Snapshot:
        """Run queries on one snapshot, without creating a table or a file."""
        if self._backend.is_server:
            return self.connected_backend().read(*queries)
        session = self._usable_session()
        if session is None and self._has_tables() and not self._is_on_shared_mount():
            with suppress(PermissionError):  # this user can only read
                session = self._open_session()
        if isinstance(session, SQLiteSession) and len(queries) == 1:
            return session.read_one(*queries[0])
        return self._backend.read(*queries)

    def connected_backend(self) -> Backend:
        """Return the backend, whose reads on this thread leave a server's connection open."""
        self._keep_open()
        return self._backend

    def close(self) -> None:
        """Close the connection, and ignore any error."""
        cleanup, self._cleanup, self._session = self._cleanup, None, None
        if cleanup:
            with suppress_errors(Exception):
                cleanup.close()

    def _keep_open(self) -> ExitStack:
        if self._cleanup is None:
            self._cleanup = ExitStack()
            self._open_connections.append(self)
            self._cleanup.callback(self._open_connections.remove, self)
            self._cleanup.enter_context(self._backend.keep_connected())
        return self._cleanup

    def _usable_session(self) -> Session | None:
        """Return the open session, unless its SQLite file was removed or replaced."""
        if self._session and self._session.is_usable():
            return self._session
        # Opening another file beside the WAL of the old one would copy the old pages into it.
        for other in self._open_connections.copy():
            session = other._session
            if isinstance(session, SQLiteSession) and session.has_left_wal_behind():
                address = self._backend.address
                raise sqlite3.OperationalError(f"{FILE_REPLACED} (database: {address})")
        if self._session:
            self.close()
        return None

    def _open_session(self) -> Session:
        cleanup = self._keep_open()
        self._session = retry_briefly(lambda: self._backend.session(BUSY_TIMEOUT_SECONDS))
        cleanup.callback(self._session.close)
        return self._session

    def _has_tables(self) -> bool:
        """Return whether opening a session would create nothing."""
        return self._backend.exists() and len(self._backend.read(LIST_OWN_TABLES).results[0]) == 2

    def _is_on_shared_mount(self) -> bool:
        """Return whether a session would be refused. A report works without one."""
        return bool(describe_shared_mount(os.path.realpath(self._backend.address)))

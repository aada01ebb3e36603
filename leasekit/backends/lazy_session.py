"""A session that connects only when it has work to do, and that belongs to no thread."""

import math
import sqlite3
import threading
from contextlib import ExitStack
from typing import Final
from weakref import WeakSet

from leasekit.backends.base import Backend, Session
from leasekit.backends.sqlite.backend import SQLiteSession
from leases import FILE_REPLACED, suppress_errors

_opened: Final[WeakSet[LazySession]] = WeakSet()


class LazySession:
    """Opens a session on first use, and again after `close`. Only one thread uses it at a time."""

    is_unfinished = False  # whether a borrower has yet to call `finish`
    _session: Session | None = None
    _cleanup: ExitStack | None = None

    def __init__(
        self, backend: Backend, timeout_seconds: float, max_connect_seconds: float = math.inf
    ) -> None:
        self._backend = backend
        self._timeouts = timeout_seconds, max_connect_seconds
        self._detached = backend.detach()  # which adapts to its server, even across `close`

    def backend(self) -> Backend:
        """Return the backend that reads through this session's connection to a server."""
        if self._cleanup is None:
            self._cleanup, connected = ExitStack(), self._detached.keep_connected()
            self._cleanup.callback(connected.__exit__, None, None, None)
            connected.__enter__()  # `enter_context` would import `inspect`
        return self._detached

    def open(self) -> Session:
        """Return the session, and open it first if necessary."""
        if self._session is None:
            _opened.add(self)
            self._session = self.backend().session(*self._timeouts)
        return self._session

    def is_open(self) -> bool:
        """Return whether it has a session whose latest call was not interrupted."""
        return self._session is not None and not self.is_unfinished

    def resume(self) -> Session | None:
        """Give any open session to the calling thread, unless its SQLite file was replaced."""
        if self._session:
            self._session.set_thread(threading.get_ident())
            if self._session.is_usable():
                return self._session
        # Opening another file beside the WAL of the old one would copy the old pages into it.
        for session in [each._session for each in _opened if each._backend is self._backend]:
            if isinstance(session, SQLiteSession) and session.has_left_wal_behind():
                address = self._backend.address
                raise sqlite3.OperationalError(f"{FILE_REPLACED} (database: {address})")
        if self._session:
            self.close()
        return None

    def finish(self) -> None:
        """Take the session from its thread, so that code which has kept it cannot use it."""
        if self._session:
            self._session.set_thread(None)
        self.is_unfinished = False

    def close(self) -> None:
        """Close the session and its connection, and ignore any error."""
        self.is_unfinished = True  # until the next call, in case this one is interrupted
        with suppress_errors(Exception), self._cleanup or ExitStack():
            if self._session:
                self._session.set_thread(None)
                self._session.close()
        self._session = self._cleanup = None

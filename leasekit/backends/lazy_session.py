"""The session of a background thread, which connects only when it has work to do."""

import math

from leasekit.backends.base import Backend, Session
from leases import suppress_errors


class LazySession:
    """Opens a session on first use, and again after `close`. Only one thread uses it at a time."""

    def __init__(
        self, backend: Backend, timeout_seconds: float, max_connect_seconds: float = math.inf
    ) -> None:
        self._backend = backend
        self._timeouts = timeout_seconds, max_connect_seconds
        self._session: Session | None = None

    def open(self) -> Session:
        """Return the session, and open it first if necessary."""
        if self._session is None:
            self._session = self._backend.session(*self._timeouts)
        return self._session

    def close(self) -> None:
        """Close the session if it is open, and ignore any error."""
        session, self._session = self._session, None
        if session:
            with suppress_errors(Exception):
                session.close()

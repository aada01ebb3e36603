"""Notice that the jobs share a psycopg connection that is closed, so that every one would fail.

A LangGraph saver without a pool is the usual case. This module does not import psycopg.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from typing import Final
from weakref import WeakKeyDictionary

from leasekit.events.exceptions import walk_exceptions

CLOSED_REASON: Final = "a PostgreSQL connection that the worker's jobs share is closed"


class ConnectionWatch:
    """One worker's view of its handlers' connections. Any thread can call `note_failure`.

    Attributes:
        fault: What the worker raises once its running jobs have ended. It claims no more.
    """

    def __init__(self) -> None:
        self.fault: ConnectionError | None = None
        self._first_failures: WeakKeyDictionary[object, float] = WeakKeyDictionary()

    def note_failure(self, error: BaseException | None, started_at: float) -> bool:
        """Return whether the same connection had failed a job before this attempt started.

        The first failure is the job's own, and its handler may have replaced the connection.
        `started_at` is a value of `time.perf_counter`.
        """
        for connection in _list_closed_connections(error):
            if self._first_failures.setdefault(connection, time.perf_counter()) < started_at:
                self.fault = ConnectionError(
                    f"{CLOSED_REASON}, so it stops instead of failing them all; "
                    "restart it, and use a connection pool"
                )
                self.fault.__cause__ = error
                return True
        return False


def _list_closed_connections(error: BaseException | None) -> Iterator[object]:
    """Search the tracebacks, because psycopg's exceptions do not refer to their connection.

    An exception that the handler has caught does not count, because it may be reconnecting.
    """
    operational_error = getattr(sys.modules.get("psycopg"), "OperationalError", ())
    for each in walk_exceptions(error, includes_caught=False):
        entry = each.__traceback__ if isinstance(each, operational_error) else None
        while entry:
            if str(entry.tb_frame.f_globals.get("__name__")).startswith("psycopg."):
                receiver = entry.tb_frame.f_locals.get("self")
                if hasattr(receiver, "broken") and getattr(receiver, "closed", False):
                    yield receiver
            entry = entry.tb_next

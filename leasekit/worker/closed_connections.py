"""Notice that the jobs share a psycopg connection that is closed, so that every one would fail.

A LangGraph saver without a pool is the usual case. This module does not import psycopg.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Final
from weakref import WeakKeyDictionary

from leasekit.events.exceptions import walk_exceptions

CLOSED_MESSAGE: Final = (
    "a PostgreSQL connection that the jobs share is closed, so the worker stops instead of "
    "failing them all; restart it, and use a connection pool"
)

# When each closed connection first failed an attempt, by `time.perf_counter`.
_first_failures: Final[WeakKeyDictionary[object, float]] = WeakKeyDictionary()


def note_failure(error: BaseException | None, started_at: float) -> ConnectionError | None:
    """Return the worker's error if the same connection failed a job before this attempt started.

    The first failure is the job's own, and its handler may have replaced the connection.
    """
    for connection in _list_closed_connections(error):
        if _first_failures.setdefault(connection, time.perf_counter()) < started_at:
            fault = ConnectionError(CLOSED_MESSAGE)
            fault.__cause__ = error
            return fault
    return None


def _list_closed_connections(error: BaseException | None) -> Iterator[object]:
    """Search the tracebacks, because psycopg's exceptions do not refer to their connection."""
    for each in walk_exceptions(error):
        entry = each.__traceback__
        while entry:
            if str(entry.tb_frame.f_globals.get("__name__")).startswith("psycopg."):
                receiver = entry.tb_frame.f_locals.get("self")
                if hasattr(receiver, "broken") and getattr(receiver, "closed", False):
                    yield receiver
            entry = entry.tb_next

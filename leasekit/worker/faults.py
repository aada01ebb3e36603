"""Notice a fault of the worker's own process, with which every job would fail.

    connection = psycopg.connect(url)  # closed for good once the server restarts
    work(lambda held: save(connection, held.payload), forever=True)

A worker can run out of file descriptors, or its jobs can share a psycopg connection that is closed,
as with a LangGraph saver that has no pool. This module does not import psycopg.
"""

from __future__ import annotations

import errno
import gc
import math
import os
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Final
from weakref import WeakKeyDictionary

from leasekit.events.exceptions import walk_exceptions
from leases import raise_if_interrupt

SPARE_DESCRIPTORS: Final = 8  # starting a child process with pipes takes as many
MAX_PAUSE_SECONDS: Final = 1.0  # before a handler gets another chance to reconnect
SHORTAGE_REASON: Final = "the worker has run out of file descriptors"
CLOSED_REASON: Final = "a PostgreSQL connection that the worker's jobs share is closed"


class FaultWatch:
    """Any thread can call `explain_failure`. A worker that has a fault claims no jobs."""

    def __init__(self, ttl_seconds: float) -> None:
        self._ttl_seconds = ttl_seconds
        self._lacks_descriptors = False
        self._connection_error: ConnectionError | None = None
        self._paused_until = -math.inf
        # When each closed connection first failed, and when it first did so a `ttl` later.
        self._first_failures: WeakKeyDictionary[object, float] = WeakKeyDictionary()
        self._late_failures: WeakKeyDictionary[object, float] = WeakKeyDictionary()

    def has_fault(self) -> bool:
        """Return whether a fault has been noticed, and is not known to be over."""
        is_paused = time.perf_counter() < self._paused_until
        return is_paused or self._lacks_descriptors or self._connection_error is not None

    def explain_failure(
        self, error: BaseException | None, started_at: float, *, can_requeue: bool
    ) -> str:
        """Return the fault behind a failure, or nothing. `started_at` is by `time.perf_counter`.

        The first failure is always the job's own, and its handler may have replaced the connection.
        Unless the job can be requeued, waiting for that would make one job after another unknown.
        """
        was_lacking = self._lacks_descriptors
        self._lacks_descriptors = _lacks_descriptors()
        if was_lacking and self._lacks_descriptors:
            return SHORTAGE_REASON
        for connection in _list_closed_connections(error):
            if self._first_failures.setdefault(connection, time.perf_counter()) < started_at:
                pause = min(MAX_PAUSE_SECONDS, self._ttl_seconds / 4)
                self._paused_until = time.perf_counter() + pause
                if not can_requeue or self._stays_closed(connection, started_at):
                    self._connection_error = ConnectionError(
                        f"{CLOSED_REASON}, so it stops instead of failing them all; "
                        "restart it, and use a connection pool"
                    )
                    self._connection_error.__cause__ = error
                return CLOSED_REASON
        return ""

    def _stays_closed(self, connection: object, started_at: float) -> bool:
        """Only an attempt that starts after a failure shows that no handler has reconnected."""
        now = time.perf_counter()
        is_late = now - self._first_failures[connection] >= self._ttl_seconds
        return is_late and self._late_failures.setdefault(connection, now) < started_at

    def check(self, *, is_idle: bool) -> None:
        """End a fault that is over. Raise it if it lasts although all attempts are recorded."""
        if self._lacks_descriptors:
            if is_idle:
                gc.collect()  # which closes the files that only a traceback refers to
            self._lacks_descriptors = _lacks_descriptors()
        if self._lacks_descriptors and is_idle:
            raise OSError(
                errno.EMFILE,
                f"{SHORTAGE_REASON}, so it stops instead of failing more jobs; "
                "restart it, and find what leaks them or raise `ulimit -n`",
            )
        if self._connection_error and is_idle:
            raise self._connection_error


def _lacks_descriptors() -> bool:
    with ExitStack() as opened:
        try:
            for _ in range(SPARE_DESCRIPTORS):
                opened.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        except OSError as error:
            raise_if_interrupt(error)
            return error.errno in (errno.EMFILE, errno.ENFILE)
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

"""Run an idle worker's poll directly on libpq.

A psycopg cursor, with the settings that precede each transaction, takes about three times as much
CPU time. The probe handles only success, and leaves errors and reconnecting to the ordinary path.
That path starts with a rollback, which disconnects if a reply is incomplete.
"""

from __future__ import annotations

import selectors
import time
from contextlib import suppress
from functools import lru_cache
from typing import Final

import psycopg
from psycopg.pq import ExecStatus, TransactionStatus

from leasekit.backends.base import Parameters
from leasekit.postgres.connection import ConnectionManager
from leasekit.postgres.driver import Selector

# A busy server is left to the ordinary path early, so that the two waits add up to little more.
STATEMENT_TIMEOUT_MS: Final = 100
RESPONSE_TIMEOUT_SECONDS: Final = 1.0
# Only the ordinary path notices a switchover, so it gets a turn this often.
SERVER_CHECK_SECONDS: Final = 1.0
# Statements that are sent together form one transaction, which is the scope of SET LOCAL.
SETTINGS: Final = "SET LOCAL search_path = {}, pg_temp; SET LOCAL statement_timeout = {}; "


class Probe:
    """Tests whether a query has any rows, on a connection that is already open."""

    def __init__(self, manager: ConnectionManager) -> None:
        self._manager = manager
        self._bind = lru_cache(maxsize=64)(self._bind_uncached)

    def has_rows(self, sql: str, parameters: Parameters) -> bool | None:
        """Return whether the query has rows, or None if it must be run in the ordinary way."""
        writable_at = self._manager.writable_at
        if writable_at is None or time.monotonic() > writable_at + SERVER_CHECK_SECONDS:
            return None
        pgconn = self._manager.connection.pgconn
        if pgconn.transaction_status != TransactionStatus.IDLE:
            return None
        with suppress(psycopg.Error, OSError):
            return self._run(self._bind(sql, *parameters.items()))
        return None

    def _bind_uncached(self, sql: str, *parameters: tuple[str, str | int | None]) -> bytes:
        settings = SETTINGS.format(self._manager.quoted_schema, STATEMENT_TIMEOUT_MS)
        return (settings + self._manager.bind(sql, dict(parameters))).encode()

    def _run(self, statements: bytes) -> bool | None:
        pgconn = self._manager.connection.pgconn
        deadline = time.monotonic() + RESPONSE_TIMEOUT_SECONDS
        pgconn.send_query(statements)
        has_rows = None
        with Selector() as selector:
            selector.register(pgconn.socket, selectors.EVENT_READ)
            while True:
                while pgconn.is_busy():
                    if not selector.select(max(0, deadline - time.monotonic())):
                        return None
                    pgconn.consume_input()
                if (result := pgconn.get_result()) is None:
                    return has_rows
                has_rows = result.ntuples > 0 if result.status == ExecStatus.TUPLES_OK else None

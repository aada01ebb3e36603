"""The location of a PostgreSQL database, and each thread's connection to it."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, OLD_QUEUE_TABLE, Query, Snapshot
from leasekit.backends.passwords import redact
from leasekit.backends.server.session import PostgresSession, read_snapshot
from leasekit.postgres.connection import ConnectionManager
from leasekit.postgres.urls import check_schema_name, split_schema, to_libpq

HAS_TABLES: Final = f"SELECT 1 FROM {{tables}} WHERE name IN ('lease', '{OLD_QUEUE_TABLE}')"


class _ThreadConnections(threading.local):
    """A thread's sessions share one connection to each database, because a server allows few."""

    def __init__(self) -> None:
        self._managers: dict[tuple[int, str, str], ConnectionManager] = {}

    def get(self, conninfo: str, schema: str) -> ConnectionManager:
        """Return the calling thread's manager. A forked child gets a new one."""
        key = (os.getpid(), conninfo, schema)
        if key not in self._managers:
            self._managers[key] = ConnectionManager(conninfo, schema, has_response_timeout=True)
        return self._managers[key]


_connections = _ThreadConnections()


class PostgresBackend:
    """A `Backend` for one schema on a server. Raises ValueError if the URL is invalid."""

    is_server = True

    def __init__(self, address: str) -> None:
        self.address = redact(address)
        self.local_host = socket.gethostname()
        # The connection string includes the password: never print or store it.
        self._schema, self._conninfo = split_schema(to_libpq(address))

    def exists(self) -> bool:
        """Return whether the schema has a lease table or a queue, without creating either."""
        (rows,) = self.read((HAS_TABLES, {})).results
        return bool(rows)

    def session(self, timeout_seconds: float) -> PostgresSession:
        """Open a session on the calling thread's connection."""
        check_schema_name(self._schema)
        manager = _connections.get(self._conninfo, self._schema)
        return PostgresSession(self, manager, timeout_seconds)

    def read(self, *queries: Query) -> Snapshot:
        """Run queries on one snapshot, without creating a table."""
        with self.keep_connected() as manager:
            return read_snapshot(manager, queries, BUSY_TIMEOUT_SECONDS)

    @contextmanager
    def keep_connected(self) -> Iterator[ConnectionManager]:
        """Keep the calling thread's connection open during the block, once it has been opened."""
        manager = _connections.get(self._conninfo, self._schema)
        user = object()
        try:
            manager.add_user(user)
            yield manager
        finally:
            manager.remove_user(user)

"""Find out whether worker B is waiting for a lock of the paused worker A.

A timeout alone would be slow if it is long. If it is short, a loaded machine would make a schedule
resume A too early, and miss a violation.
"""

import gc
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple

from leasekit.util.callables import has_type

COUNT_WAITERS: Final = """
SELECT count(*) FROM pg_locks WHERE NOT granted AND %s = ANY(pg_blocking_pids(pid))
"""


class ServerSession(NamedTuple):
    """A worker's connection to PostgreSQL."""

    driver: str
    dsn: str
    password: str | None
    pid: int  # of its server process; behind a pooler, it matches none


class WorkerLocks(NamedTuple):
    """What a paused worker may be holding."""

    has_lock: bool  # on a file, or in a transaction about which no server can be asked
    sessions: list[ServerSession]


def find_locks() -> WorkerLocks:
    """Examine the calling worker. The objects that it inherited are frozen, and so are left out."""
    objects = gc.get_objects()
    has_transaction = _has_sqlite_transaction(objects) or _has_asyncpg_transaction(objects)
    return WorkerLocks(has_transaction or _has_write_lock(), list(_find_sessions(objects)))


def _has_sqlite_transaction(objects: list[object]) -> bool:
    for connection in _instances(objects, sqlite3.Connection):
        with suppress(sqlite3.Error):  # it is closed
            if connection.in_transaction:
                return True
    return False


def _has_asyncpg_transaction(objects: list[object]) -> bool:
    connections = _instances(objects, _find_class("asyncpg", "Connection"))
    return any(not each.is_closed() and each.is_in_transaction() for each in connections)


def _has_write_lock() -> bool:
    """Return whether Linux lists an exclusive `flock` or `fcntl` lock of this process."""
    for path in Path("/proc/self/fdinfo").glob("*"):
        with suppress(OSError):
            if " WRITE " in path.read_text(encoding="utf-8", errors="replace"):
                return True
    return False


def _find_sessions(objects: list[object]) -> Iterator[ServerSession]:
    for each in _instances(objects, _find_class("psycopg", "BaseConnection")):
        if not each.closed:
            info = each.info
            yield ServerSession("psycopg", info.dsn, info.password, info.backend_pid)
    for each in _instances(objects, _find_class("psycopg2.extensions", "connection")):
        if not each.closed:
            yield ServerSession("psycopg2", each.dsn, each.info.password, each.info.backend_pid)


def _find_class(module: str, name: str) -> type | None:
    """Do not wait for an import, which a paused handler can have begun."""
    return getattr(sys.modules.get(module), name, None)


def _instances(objects: list[object], cls: type | None) -> Iterator[Any]:
    return (each for each in objects if has_type(each, cls)) if cls else iter(())


def is_blocking(session: ServerSession) -> bool:
    """Return whether the server reports that another session is waiting for this one."""
    driver = import_module(session.driver)
    with (
        suppress(driver.Error),  # the schedule then relies on its timeout
        closing(driver.connect(session.dsn, password=session.password)) as connection,
    ):
        cursor = connection.cursor()
        cursor.execute(COUNT_WAITERS, [session.pid])
        return bool(cursor.fetchone()[0])
    return False

"""Choose the adapter for a connection, without importing a driver that is not in use."""

import sqlite3
import sys
from typing import Any, Final

from leasekit.sql.adapters.base import Adapter
from leasekit.sql.adapters.for_sqlite3 import SQLiteAdapter

SUPPORTED: Final = (
    "a sqlite3 or psycopg 3 connection, a SQLAlchemy Connection or Session, "
    "or a Django connection, to SQLite or PostgreSQL"
)


def adapt(connection: object, *, is_async: bool) -> Adapter:
    """Return the adapter for a connection. Raise TypeError or ValueError if it is unsupported."""
    adapter = _find_adapter(connection)
    kind = f"{type(connection).__module__}.{type(connection).__qualname__}"
    if adapter is None:
        raise TypeError(f"connection must be {SUPPORTED}, not {kind}")
    if adapter.is_async and not is_async:
        raise TypeError(
            f"{kind} is asynchronous; use the functions of leasekit.sql.coroutines, or a task's "
            "add_async"
        )
    if is_async and not adapter.is_async:
        raise TypeError(
            f"{kind} is synchronous; use the functions of leasekit.sql, or a task's add"
        )
    return adapter


def _find_adapter(connection: Any) -> Adapter | None:
    if isinstance(connection, sqlite3.Connection):
        return SQLiteAdapter(connection)
    is_async = _is_instance(connection, "psycopg", "AsyncConnection")
    if is_async or _is_instance(connection, "psycopg", "Connection"):
        from leasekit.sql.adapters.for_psycopg import AsyncPsycopgAdapter, PsycopgAdapter

        return AsyncPsycopgAdapter(connection) if is_async else PsycopgAdapter(connection)
    if _is_instance(connection, "django.utils.connection", "ConnectionProxy") or _is_instance(
        connection, "django.db.backends.base.base", "BaseDatabaseWrapper"
    ):
        from leasekit.sql.adapters.for_django import DjangoAdapter

        return DjangoAdapter(connection)
    return _find_sqlalchemy_adapter(connection)


def _find_sqlalchemy_adapter(connection: Any) -> Adapter | None:
    if _is_instance(connection, "sqlalchemy.orm", "scoped_session") or _is_instance(
        connection, "sqlalchemy.ext.asyncio", "async_scoped_session"
    ):
        connection = connection()
    if _is_instance(connection, "sqlalchemy.ext.asyncio", "AsyncSession"):
        target, run_sync = connection.sync_session, connection.run_sync
    elif _is_instance(connection, "sqlalchemy.ext.asyncio", "AsyncConnection"):
        target, run_sync = connection.sync_connection, connection.run_sync
    else:
        target, run_sync = connection, None
    if _is_instance(target, "sqlalchemy.orm", "Session") or _is_instance(
        target, "sqlalchemy", "Connection"
    ):
        from leasekit.sql.adapters.for_sqlalchemy import SQLAlchemyAdapter

        return SQLAlchemyAdapter(target, run_sync)
    return None


def _is_instance(value: object, module: str, class_name: str) -> bool:
    """Like `isinstance`, but return False if the module is not loaded, instead of importing it."""
    return isinstance(value, getattr(sys.modules.get(module), class_name, ()))

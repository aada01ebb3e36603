"""Keep the connections of a `Tasks`, whose database can change from one use to the next."""

import os
from collections.abc import Callable
from weakref import WeakValueDictionary

from leasekit.backends.base import Backend
from leasekit.backends.handle import Database, DatabaseArgument
from leasekit.backends.pool import connect
from leasekit.backends.urls import DB_VARIABLE, locate
from leasekit.holds.default_database import check_default_database, temporary_databases

type DatabaseSource = DatabaseArgument | Callable[[], DatabaseArgument]


class CurrentDatabase:
    """Finds the database, and has a handle for the latest one. Any thread can use it."""

    def __init__(self, source: DatabaseSource) -> None:
        is_fixed = not (source is None or callable(source) or isinstance(source, Database))
        self._source = connect(source) if is_fixed else source  # type: ignore[arg-type]
        self._latest: tuple[object, Database] | None = None
        self._in_use = WeakValueDictionary[object, Database]()  # by calls, if databases alternate

    def find(self) -> Database:
        """Return a handle for the database that applies now."""
        db = self._source() if callable(self._source) else self._source
        if isinstance(db, Database):
            return db
        check_default_database(db)
        return self._connect(db)

    def find_if_set(self) -> Backend | None:
        """Return the database that the program has chosen, if it has chosen one."""
        db = self._source() if callable(self._source) else self._source
        if db is None and os.environ.get(DB_VARIABLE, "") in ("", *temporary_databases):
            return None
        return locate(db if isinstance(db, Database) else self._connect(db))

    def _connect(self, db: str | os.PathLike[str] | None) -> Database:
        key = os.environ.get(DB_VARIABLE) if db is None else db
        if isinstance(key, str | os.PathLike) and "://" not in str(key):
            key = os.path.abspath(key)
        latest = self._latest
        if latest and latest[0] == key:
            return latest[1]
        handle = self._in_use.setdefault(key, connect(db))
        self._latest = key, handle
        if latest and latest[1] is not handle:
            latest[1].close()
        return handle

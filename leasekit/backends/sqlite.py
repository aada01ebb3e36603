"""The SQLite backend. Each session uses one connection for the leases, the sink and the queue."""

from __future__ import annotations

import errno
import os
import sqlite3
import stat
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from functools import cache
from typing import Any, Final

from leasekit.backends.base import (
    BUSY_TIMEOUT_SECONDS,
    NOTHING,
    Backend,
    Dialect,
    Query,
    Snapshot,
    clock,
)
from leasekit.backends.suspension import prevent_suspension
from leasekit.errors import TransactionConflict
from leases import MOUNTED_ALONE, FencedSink, Lease, LeaseRow, LeaseTable, SinkRow, is_mounted

BESIDE: Final = "-wal", "-shm", "-journal"  # what SQLite has beside a database that is in use

WORDS: Final = Dialect(
    ":{}",
    serial="INTEGER",
    integer="INTEGER",
    text="TEXT",
    tables="sqlite_master",
    locked="",  # whoever writes is alone
    skipping="",
    indexed="INDEXED BY leases_job_due",
    each=":name",
    added="",
    one="= :name",
)


@cache
def render_sql(statement: str) -> str:
    return statement.format_map(WORDS)


class _Leases(LeaseTable):
    """A lease table in which a thread renews while the main thread may have to stop."""

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Renew, and be stopped only before or after."""
        with prevent_suspension():
            return super().renew(lease, now=now, ttl=ttl)

    def query(self, statement: str, values: Mapping[str, Any]) -> list[tuple[Any, ...]]:
        """Return a query's rows. Wait BUSY seconds for a lock, even if the timeout is shorter."""
        deadline = time.monotonic() + BUSY_TIMEOUT_SECONDS
        while True:
            try:
                return self._db.query(statement, **values)
            except sqlite3.OperationalError as error:
                if "is locked" not in str(error) or time.monotonic() >= deadline:
                    raise

    def execute_batch(self, statements: Iterable[str], rows: list[dict[str, str]]) -> list[int]:
        """Run each statement for all rows in one transaction; return the changed row counts.

        Unlike a block's SQL, the statements may change leases and fences. A separate connection
        would lose its write lock if another thread copied the database.
        """
        with self.together():
            return [self._db.execute_in_block(statement, rows) for statement in statements]


class SQLiteBackend:
    """A database in a file."""

    machine = ""

    def __init__(self, address: str) -> None:
        self.address = address

    def exists(self) -> bool:
        """Tell whether it was ever used, and make none."""
        try:
            is_file = stat.S_ISREG(os.stat(self.address).st_mode)
        except (FileNotFoundError, NotADirectoryError):
            return False
        if is_file and is_mounted(self.address):
            raise sqlite3.OperationalError(f"{MOUNTED_ALONE} (database: {self.address})")
        return is_file

    def leases(self, timeout: float) -> _Leases:
        """Open the lease table."""
        if not os.path.isdir(folder := os.path.dirname(self.address)):
            raise FileNotFoundError(errno.ENOENT, "no such directory", folder)
        if os.path.exists(self.address) and not _can_write(self.address):
            # SQLite would try, and leave a log beside it that its owner can't write either.
            told = "the database is not writable by this user, or its file system is read-only"
            raise PermissionError(errno.EACCES, told, self.address)
        folder = os.path.dirname(real := os.path.realpath(self.address))
        if not os.path.exists(f"{real}-shm") and not _can_write(folder):
            told = "cannot create the WAL because the database directory is not writable"
            raise PermissionError(errno.EACCES, told, folder)
        return _Leases(self.address, timeout=timeout)

    def session(self, timeout: float) -> SQLiteSession:
        """Open a session."""
        return SQLiteSession(self, timeout)

    def read(self, *questions: Query) -> Snapshot:
        """Ask without writing anything.

        To read a database that nobody has open would leave files beside it, and can't be done in a
        folder of somebody else's. So it is read as a file that does not change, if that proves
        true.
        """
        unchanged = idle_version(self.address)
        if unchanged:
            with suppress(sqlite3.Error):  # it may change as it is read
                seen = self._look("mode=ro&immutable=1", questions)
                if idle_version(self.address) == unchanged:
                    return seen
        return self._look("mode=ro", questions)

    def _look(self, how: str, questions: Iterable[Query]) -> Snapshot:
        now = clock()
        with connect(self.address, how) as connection:
            connection.execute("BEGIN")  # all is read of one moment
            return Snapshot(now, _ask(connection, questions, now))


class SQLiteSession:
    """A thread's connection to a file."""

    def __init__(self, database: SQLiteBackend, timeout: float) -> None:
        self.database: Backend = database
        self.leases = database.leases(timeout)
        try:
            self.sink = FencedSink(self.leases)
        except BaseException:
            self.leases.close()
            raise
        self._thread, self._file = threading.get_ident(), _identity(database.address)
        self.close = self.leases.close

    def read(self, *questions: Query) -> Snapshot:
        """Run queries on one snapshot; if possible on this connection, which keeps its locks."""
        if len(questions) != 1 or not self.is_usable():
            return self.database.read(*questions)
        ((statement, values),) = questions
        now = clock()
        return Snapshot(now, [self.leases.query(render_sql(statement), {**values, "now": now})])

    def is_usable(self) -> bool:
        """Tell whether it belongs to this thread, and to the file that is there now."""
        there = _identity(self.database.address)
        return threading.get_ident() == self._thread and there == self._file

    @contextmanager
    def transaction(self, *questions: Query) -> Iterator[SQLiteTransaction]:
        """Ask, decide in the block, and have all that it changes on disk at its end, or nothing."""
        with self.leases.together() as connection:
            yield SQLiteTransaction(self, connection, questions)

    def change(self, names: Iterable[str], *statements: str) -> list[int]:
        """Run statements for {each} of many names, in one transaction."""
        values = [{"name": name} for name in names]
        return self.leases.execute_batch(map(render_sql, statements), values)


class SQLiteTransaction:
    """A transaction, as `leasekit.backends.base.Transaction` says: the library's calls do the rest."""

    def __init__(
        self, session: SQLiteSession, connection: sqlite3.Connection, questions: Iterable[Query]
    ) -> None:
        self._leases, self._sink, self._connection = session.leases, session.sink, connection
        self.now = clock()
        self.results = _ask(connection, questions, self.now)

    def tell(self, statement: str, values: Mapping[str, Any] = NOTHING) -> None:
        """Make a table, or change a row."""
        if self._connection.execute(render_sql(statement), values).rowcount == 0 and values:
            raise TransactionConflict

    def lease(self, before: LeaseRow, after: LeaseRow) -> None:
        """Change a row of the lease table."""
        name, owner, epoch, deadline, result = after
        now, lease, made = self.now, Lease(*after[:4]), True
        if before.deadline > now and (epoch > before.epoch or not deadline):
            made = self._leases.release(Lease(*before[:4]), now=now)
        if epoch > before.epoch:
            ttl = max(1, deadline - now)
            made = self._leases.claim(name, owner, now=now, ttl=ttl, above=epoch - 1) is not None
            if not deadline:
                self._leases.release(lease, now=now)
        if result is not None:
            made = made and self._leases.complete(lease, result, now=now)
        if not made:
            raise TransactionConflict

    def fence(self, before: SinkRow, after: SinkRow) -> None:
        """Change a row of the sink."""
        if after.value is None or after[2:] == before[2:]:
            made = self._sink.seal(after.resource, after.fence)
        else:
            made = self._sink.write(after.resource, after.epoch, after.value, seq=after.seq)
        if made not in ("sealed", "written"):
            raise TransactionConflict


@contextmanager
def connect(path: str, how: str = "mode=rw") -> Iterator[sqlite3.Connection]:
    """Open a database that is there; its path is in the message of each error."""
    from pathlib import Path  # a plain `leases run` starts faster without

    address = f"{Path(path).as_uri()}?{how}"
    try:
        with closing(
            sqlite3.connect(address, uri=True, timeout=BUSY_TIMEOUT_SECONDS, isolation_level=None)
        ) as connection:
            yield connection
    except sqlite3.Error as error:
        error.args = (f"{error} (database: {path})",)
        raise


def database_files(database: str) -> list[str]:
    """Return the real paths of a database and of what SQLite may have beside it."""
    real = os.path.realpath(database)
    return [real + ending for ending in ("", *BESIDE)]


def _ask(
    connection: sqlite3.Connection, questions: Iterable[Query], now: int
) -> list[list[tuple[Any, ...]]]:
    return [
        connection.execute(render_sql(statement), {**values, "now": now}).fetchall()
        for statement, values in questions
    ]


def _can_write(path: str) -> bool:
    effective = os.access in os.supports_effective_ids
    return os.access(path, os.W_OK, effective_ids=effective)


def _identity(path: str) -> tuple[int, int] | None:
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_dev, found.st_ino


def idle_version(path: str) -> tuple[int, int, int] | None:
    """Return a value that changes when the file does, or None if it has a WAL or a journal."""
    path = os.path.realpath(path)  # what SQLite has beside it is not beside a link
    if os.path.exists(f"{path}-wal") or os.path.exists(f"{path}-journal"):
        return None
    found = os.stat(path)
    return found.st_ino, found.st_mtime_ns, found.st_size

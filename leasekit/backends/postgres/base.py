"""What the lease table and the sink share: opening, closing, reading and locking rows."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from typing import Final

import psycopg
from psycopg.rows import TupleRow

from leasekit.backends.postgres.connection import ConnectionManager
from leasekit.backends.postgres.driver import describe_server, located
from leasekit.backends.postgres.prepared import Values
from leasekit.backends.postgres.timeouts import clamp_timeout
from leasekit.backends.postgres.user_block import UserBlock
from leases import LeaseRow, LeasesError, SinkRow, check_name

MAX_LOCK_ATTEMPTS: Final = 5  # a row that disappears this often is hidden, not deleted
# Concurrent CREATE ... IF NOT EXISTS statements can fail, so they take this lock first.
LOCK_FOR_CREATE: Final = "SELECT pg_advisory_xact_lock(7809632219779425)"
LIST_COLUMNS: Final = """
SELECT attname FROM pg_attribute
WHERE attrelid = to_regclass(quote_ident(%s) || '.' || %s) AND attnum > 0 AND NOT attisdropped
ORDER BY attnum
"""


class PostgresTable[RowT: (LeaseRow, SinkRow)]:
    """A table with one row for each resource. The constructor creates it if it is missing.

    Args:
        manager: Runs the transactions. Other tables of the same thread can share it.
        timeout_seconds: The total time that one call waits for locks.
        translate_errors: Returns a context manager that surrounds each transaction, and can replace
            psycopg's exceptions.
    """

    _row_type: type[RowT]
    _table_name: str
    _create_sql: str
    _insert_sql: str
    _lock_sql: str
    _get_sql: str
    _page_sql: str
    _reads_need_writable = True  # an old primary would confirm a lease that has been taken over

    def __init__(
        self,
        manager: ConnectionManager,
        timeout_seconds: float,
        translate_errors: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        self._manager = manager
        self._timeout_seconds = clamp_timeout(timeout_seconds)
        self._translate_errors = translate_errors
        self._pid = os.getpid()
        self._thread_id = threading.get_ident()
        self._is_closed = False
        self._open_block: UserBlock | None = None
        try:
            manager.add_user(self)
            with translate_errors():
                self._open()
        except BaseException:
            self.close()
            raise

    def __repr__(self) -> str:
        location = f"schema {self._manager.schema!r}, {describe_server(self._manager.conninfo)}"
        return f"<{type(self).__name__} ({location})>"

    def _open(self) -> None:
        manager = self._manager.available()
        manager.ensure_connected(self._timeout_seconds)  # its errors already name the server
        try:
            self._ensure_table()
        except psycopg.Error as error:
            raise located(error, manager.conninfo, f"schema {manager.schema!r}, ") from None

    def _ensure_table(self) -> None:
        columns = self._run(self._column_names, commit=False) or self._run(self._create_table)
        if columns != self._row_type._fields:
            raise psycopg.ProgrammingError(
                f"table {self._table_name} has the columns {columns}, "
                f"not {self._row_type._fields}; use a different schema"
            )

    def _create_table(self) -> tuple[str, ...]:
        self._execute(LOCK_FOR_CREATE)
        self._execute(self._create_sql)
        return self._column_names()

    def _column_names(self, table: str | None = None) -> tuple[str, ...]:
        rows = self._execute(LIST_COLUMNS, (self._manager.schema, table or self._table_name))
        return tuple(name for (name,) in rows)

    def get(self, resource: str) -> RowT | None:
        """Return the resource's row, or None if it has none, as `get` in `leases` does."""
        check_name("resource", resource)
        return self._transact(lambda: self._fetch_row(self._get_sql, resource), commit=False)

    def rows(self) -> Iterator[RowT]:
        """Iterate over all rows, ordered by resource.

        Same contract as `rows` in `leases`. Rows are fetched 100 at a time and no lock is held in
        between, so the result is not a snapshot. You can call other methods while iterating.
        """
        page = self._read_page(after="")
        while page:
            for row in page:
                yield row
                self._check_usable()
            page = self._read_page(after=page[-1].resource)

    def close(self) -> None:
        """Close the connection. Does nothing if it is already closed, or in a forked child.

        Raises:
            RuntimeError: A `guard` or `transaction` block of this object is open.
        """
        if os.getpid() == self._pid:
            self._check_no_open_block()
            self._is_closed = True
            self._manager.remove_user(self)

    def _check_usable(self) -> None:
        """Reject a call that would join another caller's transaction, or that follows `close`."""
        self._check_owner()
        self._check_no_open_block()
        if self._is_closed:
            raise psycopg.ProgrammingError(f"cannot operate on a closed object: {self!r}")

    def _check_owner(self) -> None:
        if os.getpid() != self._pid or threading.get_ident() != self._thread_id:
            raise RuntimeError(
                f"{self!r} was opened in another process or thread; open it again here"
            )

    def _check_no_open_block(self) -> None:
        if self._open_block:
            raise RuntimeError(
                f"table {self._table_name} in schema {self._manager.schema!r} is in use by an open "
                "guard() or transaction() block; make this call after the block ends"
            )

    def _transact[Result](self, operation: Callable[[], Result], *, commit: bool = True) -> Result:
        with self._translate_errors():
            self._check_usable()
            return self._run(operation, commit=commit)

    def _run[Result](self, operation: Callable[[], Result], *, commit: bool = True) -> Result:
        needs_writable = commit or self._reads_need_writable
        usual = self._manager
        try:
            self._manager = usual.available()  # `operation` uses this attribute
            return self._manager.run(
                operation, self._timeout_seconds, commit=commit, needs_writable=needs_writable
            )
        finally:
            self._manager = usual

    def _execute(self, statement: str, values: Values = ()) -> psycopg.Cursor[TupleRow]:
        """Run a statement in which `{schema}` stands for the schema's name."""
        schema = self._manager.quoted_schema
        if values:
            schema = schema.replace("%", "%%")
        return self._manager.execute(statement.replace("{schema}", schema), values)

    def _fetch_row(self, query: str, resource: str) -> RowT | None:
        row = self._execute(query, (resource,)).fetchone()
        return None if row is None else self._row_type._make(row)

    def _read_page(self, after: str) -> list[RowT]:
        rows = self._transact(
            lambda: self._execute(self._page_sql, (after,)).fetchall(), commit=False
        )
        return [self._row_type._make(row) for row in rows]

    def _insert_or_lock(self, new_row: RowT, *, exists: bool = False) -> RowT | None:
        """Insert `new_row` and return None, or lock and return the resource's existing row.

        The insert waits for another transaction's uncommitted insert. It is skipped if the caller
        has just seen that the row `exists`.
        """
        for _ in range(MAX_LOCK_ATTEMPTS):
            if not exists and self._execute(self._insert_sql, new_row).rowcount:
                return None
            if row := self._fetch_row(self._lock_sql, new_row.resource):
                return row
            exists = False  # it was deleted in between
        raise LeasesError(
            f"cannot insert or lock the row for {new_row.resource!r} in table {self._table_name}; "
            "check its row-level security policies and triggers"
        )

"""The public lease table and fenced sink on PostgreSQL."""

from __future__ import annotations

import math
import os
import re
import secrets
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from datetime import timedelta
from typing import TypeVar

import psycopg
from psycopg import sql
from psycopg.pq import TransactionStatus
from psycopg.rows import TupleRow

from leasekit.postgres.driver import ENDED, Connection, Unanswered, connect, located, parse
from leasekit.postgres.tables import LeaseCalls, SinkCalls, Table
from leasekit.postgres.urls import to_libpq
from leases import (
    PASSWORD_PATTERN,
    Lease,
    LeaseRow,
    OutcomeUnknown,
    SinkRow,
    check_int,
    check_lease,
    check_name,
    to_seconds,
)

_Answer = TypeVar("_Answer")
_Row = TypeVar("_Row", LeaseRow, SinkRow)
_Self = TypeVar("_Self", bound="Schema")  # type: ignore[type-arg]  # of any rows
_Values = tuple[str | int | None, ...]
_Block = AbstractContextManager[psycopg.Connection[TupleRow]]

BEGIN = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE;"
COMMIT = "COMMIT"
# For one transaction each: a block may change the session's own, and a pooler its session. Without
# pg_temp at the end, a block's temporary table named sink would hide the real one.
SETTINGS = """
SET LOCAL search_path = {}, pg_temp;
SET LOCAL client_encoding = 'UTF8';
SELECT set_config('synchronous_commit', CASE current_setting('synchronous_commit')
                  WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true);
"""
# The server counts lock_timeout anew for each lock, and a statement may wait for several.
# And who is paused between two statements loses the transaction, with all that it has locked.
LIMITS = """
SET LOCAL lock_timeout = {}; SET LOCAL statement_timeout = {};
SET LOCAL idle_in_transaction_session_timeout = {}
"""
LEAST = 1000  # milliseconds that a statement may take which need not wait: the machine may be busy
# Tell the transaction of a block, to which the call's limits don't apply.
LEND = """
SELECT pg_current_xact_id()::text, current_setting('synchronous_commit');
SET LOCAL lock_timeout = {};
SET LOCAL statement_timeout TO DEFAULT;
SET LOCAL idle_in_transaction_session_timeout TO DEFAULT
"""
# A block may have lowered synchronous_commit, and what counts is its value at COMMIT.
TAKE_BACK = """
SELECT pg_current_xact_id()::text,
       set_config('synchronous_commit', CASE current_setting('synchronous_commit')
                  WHEN 'remote_apply' THEN 'remote_apply' ELSE %s END, true)
"""
OPENING = "SELECT pg_advisory_xact_lock(7809632219779425)"  # CREATE … IF NOT EXISTS itself races
COLUMNS = """
SELECT attname FROM pg_attribute
WHERE attrelid = to_regclass(quote_ident(%s) || '.' || %s) AND attnum > 0 AND NOT attisdropped
ORDER BY attnum
"""
CREATE_SCHEMAS = "CREATE SCHEMA {}; CREATE SCHEMA {}"
DROP_SCHEMAS = "SET lock_timeout = '10s'; DROP SCHEMA IF EXISTS {}, {} CASCADE"


class Schema(Table[_Row]):
    """The base of both tables: manages a connection, its transactions and reconnection."""

    def __init__(
        self, database: str, *, timeout: float | timedelta = 5.0, server: str = ""
    ) -> None:
        timeout = to_seconds("timeout", timeout)
        check_name("database", database)
        if "://" in database or re.search(PASSWORD_PATTERN, database):  # errors quote the schema
            raise ValueError("database must be a schema name; pass a connection string as server=")
        server = to_libpq(server)
        parse(server)
        if len(database.encode()) > 63:  # the server would cut it off there
            raise ValueError(f"database must be a schema name of at most 63 bytes: {database!r}")
        # The server's largest timeout is 2**31 - 1 ms, and 0 would be no limit at all.
        self._timeout = max(0.001, min(timeout, 2_147_483))
        self._until = math.inf  # when the current call has waited enough for locks
        self._left = self._timeout  # seconds of it, as the server was told last
        self._database, self._server = database, server
        self._schema = sql.Identifier(database)
        self._settings = sql.SQL(SETTINGS).format(self._schema)
        self._process, self._thread = os.getpid(), threading.get_ident()
        self._closed = self._inside = False
        self._begun = ("", "")  # the newest block's transaction, and its synchronous_commit
        self._guarded = False  # while a block of `guard` is open
        self._connect()
        try:
            self._transact(self._open)
        except BaseException as error:
            self.close()
            if isinstance(error, psycopg.Error):
                raise located(error, server, f"schema {database!r}, ") from None
            raise

    def _connect(self) -> None:
        self._use(connect(self._server, max(2, math.ceil(self._timeout))))  # libpq's least

    def _use(self, connection: Connection) -> None:
        self._connection = connection
        # Ours alone: what a block does to the connection's row_factory or adapters is not seen.
        self._cursor = connection.cursor()

    def _open(self) -> None:
        if not self._columns():
            self._execute(OPENING)
            # By its full name: in a schema that is missing it would be a temporary table.
            self._execute(self._create)
        if (found := self._columns()) != self._type._fields:
            message = f"table {self._table} has the columns {found}, not {self._type._fields}"
            raise psycopg.ProgrammingError(f"{message}; use a different schema")

    def _columns(self) -> tuple[str, ...]:
        return tuple(name for (name,) in self._execute(COLUMNS, (self._database, self._table)))

    def close(self) -> None:
        """Close the connection. Does nothing if it is already closed, or in a forked child.

        Raises:
            RuntimeError: A `guard` or `transaction` block of this object is open.

        """
        if os.getpid() == self._process:
            self._refuse_inside()
            self._closed = True
            self._connection.close()

    def __enter__(self: _Self) -> _Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _ready(self) -> None:
        """Refuse a call that would slip into another's transaction, or come after the end."""
        self._refuse_elsewhere()
        self._refuse_inside()
        if self._closed:
            raise psycopg.ProgrammingError("cannot operate on a closed object")

    def _refuse_elsewhere(self) -> None:
        if (os.getpid(), threading.get_ident()) != (self._process, self._thread):
            raise RuntimeError(
                f"table {self._table} was opened in another process or thread; open it again here"
            )

    def _refuse_inside(self) -> None:
        if self._inside:
            raise RuntimeError(
                f"table {self._table} in schema {self._database!r} is in use by an open "
                "guard() or transaction() block; make this call after the block ends"
            )

    def _execute(self, query: str | sql.Composed, values: _Values = ()) -> psycopg.Cursor[TupleRow]:
        """Run a statement, in whose text {} stands for the schema."""
        if isinstance(query, str) and "{}" in query:
            name = self._schema.as_string(self._connection)
            query = query.replace("{}", name.replace("%", "%%") if values else name)
        try:
            self._hurry()
            return self._cursor.execute(query, values or None)
        except psycopg.errors.QueryCanceled as error:
            if time.monotonic() < self._until:
                raise  # by somebody else
            message = f"timed out after {self._timeout:g} s waiting for a database lock"
            raise psycopg.errors.LockNotAvailable(message) from error
        except psycopg.Error as error:
            if error.diag.severity_nonlocalized in ("FATAL", "PANIC"):
                self._connection.close()  # the server has ended it, and libpq may not know yet
            raise

    def _hurry(self) -> None:
        """Tell the server how long locks may yet be waited for, if the call has waited already."""
        left = max(0.001, self._until - time.monotonic())
        if left < 0.9 * self._left:
            self._left = left
            self._cursor.execute(limits(left))

    def _begin(self, *, lent: bool = False) -> None:
        """Begin a transaction, on a new connection where the last one is lost or can't write."""
        self._roll_back()  # in case an interrupt cut the last call's own rollback short
        try:
            if not self._connection.closed:
                self._start(lent)
                return
        except Unanswered:
            raise  # a new connection would wait as long
        except psycopg.Error:  # also of a standby, which would answer that for ever
            self._connection.close()
        self._connect()
        self._start(lent)

    def _start(self, lent: bool) -> None:
        # Without autocommit psycopg sends the BEGIN itself, again after a block has sent COMMIT,
        # so that what follows there is not committed. Otherwise one trip does for both.
        self._connection.autocommit = not lent
        self._left, self._until = self._timeout, time.monotonic() + self._timeout
        self._execute(sql.SQL("" if lent else BEGIN) + self._settings + limits(self._timeout))

    def _commit(self) -> None:
        try:
            self._execute(COMMIT)
        except psycopg.Error as error:
            if self._connection.closed:
                told = " ".join(str(error).split())
                raise OutcomeUnknown(f"the reply to COMMIT was lost: {told}") from error
            raise

    def _roll_back(self, *, renew: bool = False) -> None:
        """Leave no transaction open, be it by closing the connection, as `renew` always does."""
        if os.getpid() == self._process:
            with suppress(psycopg.Error):
                psycopg.Connection.rollback(self._connection)
            if renew or self._connection.pgconn.transaction_status != TransactionStatus.IDLE:
                self._connection.close()

    def _transact(self, decide: Callable[[], _Answer], *, joins: bool = False) -> _Answer:
        """Answer with what `decide` reads and writes in one transaction, or change nothing.

        What `joins` is a part of the block's, where one of `guard` is open.
        """
        if joins and self._guarded:
            self._refuse_elsewhere()
            self._refuse_ended()
            return decide()
        self._ready()
        try:
            self._begin()
            answer = decide()
            self._commit()
        except BaseException:
            self._roll_back()
            raise
        return answer

    def _read(self, query: str, resource: str) -> list[_Row]:
        self._ready()
        try:
            self._begin()
            return [self._type._make(row) for row in self._execute(query, (resource,))]
        finally:
            self._roll_back()  # there is nothing to commit, and so no outcome to be unsure of

    @contextmanager
    def _block(self, admit: Callable[[], None], *, guarded: bool = False) -> Iterator[Connection]:
        """Lend the connection for the caller's own SQL, in a transaction that `admit` begins."""
        self._ready()
        try:
            self._begin(lent=True)
            admit()
            self._until = math.inf  # each of the block's own locks has its time
            lent = self._execute(sql.SQL(LEND).format(_milliseconds(self._timeout)))
            self._begun = lent.fetchone() or self._begun
            self._inside, self._guarded = True, guarded
            try:
                yield self._connection
                self._refuse_elsewhere()
                self._refuse_ended()
            except BaseException:
                # The next call gets a new connection: a block that has ended its transaction may
                # have set another isolation_level as well.
                self._roll_back(renew=True)
                raise
            finally:
                self._inside = self._guarded = False
            self._commit()
        except BaseException:
            self._roll_back()
            raise

    def _refuse_ended(self) -> None:
        # Behind the end of the block's transaction psycopg has begun another, without its checks.
        transaction, durable = self._begun
        ended = self._connection.ended
        found = None if ended else self._execute(TAKE_BACK, (durable,)).fetchone()
        if found is None or found[0] != transaction:
            raise psycopg.ProgrammingError(ENDED)


class LeaseTable(LeaseCalls, Schema[LeaseRow]):
    """A lease table in PostgreSQL, with the contract of `leases.LeaseTable`.

    The constructor connects to the server and creates the table `lease` if it is missing. Use the
    object only in the thread and process that created it. Call `close` when you are done, or use
    the object as a context manager.

    The exceptions below apply to all methods. After an error, no transaction is left open and the
    object remains usable. If the connection was lost, the next call reconnects.

    Args:
        database: The name of an existing schema, at most 63 bytes in UTF-8.
        timeout: The total time that one call waits for locks, in seconds or as a `timedelta`.
            Values below 1 ms are treated as 1 ms. It is also the connection timeout for each host,
            with a minimum of 2 seconds. It does not limit the wait for a server that hangs with the
            connection open, or for synchronous standbys at commit.
        server: A PostgreSQL URL or libpq connection string. Parameters that it omits come from
            libpq's environment variables and defaults.

    Raises:
        TypeError: An argument has the wrong type. Nothing was sent to the server.
        ValueError: An argument has an invalid value. Nothing was sent to the server.
        RuntimeError: The object was used in another thread or process, or inside one of its own
            blocks. (`complete` is allowed inside `guard`.)
        psycopg.errors.LockNotAvailable: The call waited longer than `timeout` for locks. Nothing
            has changed.
        psycopg.Error: The connection failed, the server reported an error, or the object is closed.
            Nothing has changed.
        OutcomeUnknown: The reply to `COMMIT` was lost, so the change may have been committed.
        LeasesError: Row-level security or a trigger hides the resource's row.

    """

    def guard(self, lease: Lease, *, now: int) -> _Block:
        """Check the lease and run your own SQL in the same transaction.

        The lease's row is locked until the `with` block ends, so other calls that change this
        resource wait. The rules of `FencedSink.transaction` apply, except that the block can call
        `complete` for its own lease to commit the data and the result atomically.

        Args:
            lease: The lease that the caller must still hold.
            now: The current time, in ticks.

        Yields:
            The psycopg connection, inside an open transaction.

        Raises:
            LeaseLost: The lease is not held at `now`. The block does not run.
            psycopg.ProgrammingError: The block ended the transaction itself, or tried to.

        """
        holder = check_lease(lease, now)
        return self._block(lambda: self._admit(holder), guarded=True)


class FencedSink(SinkCalls, Schema[SinkRow]):
    """A fenced sink in PostgreSQL, with the contract of `leases.FencedSink`.

    The constructor connects to the server and creates the table `sink` if it is missing. The sink
    never reads the lease table, which can be in another database or another kind of store. The
    threading rules and exceptions are those of `leasekit.postgres.LeaseTable`.

    Args:
        database: The name of an existing schema, at most 63 bytes in UTF-8.
        timeout: The lock and connection timeout, in seconds or as a `timedelta`. See `LeaseTable`.
        server: A PostgreSQL URL or libpq connection string. Parameters that it omits come from
            libpq's environment variables and defaults.

    """

    def transaction(self, resource: str, epoch: int) -> _Block:
        """Check the fence and run your own SQL in the same transaction.

        Entering the `with` block raises the fence to `epoch` and locks the resource's row. The new
        fence and your changes are committed together when the block ends, or rolled back together
        if it raises an exception. Unqualified table names refer to the sink's schema. Your SQL
        waits up to `timeout` for each lock. Calling another method of this object inside the block
        raises `RuntimeError`.

        Do not end the transaction yourself. The connection's `commit()` and `rollback()` raise an
        error, and the whole block is then rolled back. The SQL statements `COMMIT`, `ROLLBACK` and
        `PREPARE TRANSACTION` cannot be intercepted, and are detected only when the block ends. In
        that case, whatever the block committed stays committed, the rest is rolled back, and the
        fence has protected only the SQL before the first such statement.

        You can use savepoints. A statement that fails outside a savepoint fails the whole block,
        even if you catch its exception.

        Unlike SQLite, PostgreSQL has no authorizer to stop the block from changing or dropping the
        tables `lease` and `sink`. To prevent that, start the block with `SET LOCAL ROLE` and a role
        that has no privileges on them. (In a `guard` block, run `RESET ROLE` before `complete`.)
        This protects against mistakes only, because any SQL in the block can reset the role.

        Args:
            resource: The name of the resource whose fence protects the SQL.
            epoch: The epoch of the caller's lease, at least 1.

        Yields:
            The psycopg connection, inside an open `READ COMMITTED` transaction.

        Raises:
            Fenced: `epoch` is below the fence. The block does not run.
            psycopg.ProgrammingError: The block ended the transaction itself, or tried to.

        """
        check_name("resource", resource)
        check_int("epoch", epoch, 1)
        return self._block(lambda: self._admit(resource, epoch))


@contextmanager
def fresh() -> Iterator[tuple[str, str]]:
    """Create two temporary schemas for a test, and drop them when the `with` block ends.

    The server comes from libpq's environment variables. If the process is killed, the schemas are
    left behind. Their names start with `leases_`.

    Yields:
        The names of two empty schemas: one for a lease table and one for a sink.

    Raises:
        psycopg.Error: The server is unavailable, or the schemas cannot be created or dropped.

    """
    locations = (f"leases_{secrets.token_hex(8)}", f"leases_{secrets.token_hex(8)}")
    _run(CREATE_SCHEMAS, locations)
    try:
        yield locations
    finally:
        _run(DROP_SCHEMAS, locations)


def _run(statement: str, names: tuple[str, str]) -> None:
    with closing(connect("", 5)) as connection:
        connection.execute(sql.SQL(statement).format(*map(sql.Identifier, names)))
        psycopg.Connection.commit(connection)


def limits(seconds: float) -> sql.Composed:
    """Return the SQL that sets the current transaction's lock, statement and idle timeouts."""
    wait = _milliseconds(seconds)
    return sql.SQL(LIMITS).format(wait, max(wait, LEAST), max(wait, LEAST))


def _milliseconds(seconds: float) -> int:
    return math.ceil(seconds * 1000)

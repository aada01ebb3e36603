"""The public lease table and fenced sink on PostgreSQL."""

import secrets
import sys
import weakref
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from datetime import timedelta
from functools import partial
from typing import Final, Self

import psycopg
from psycopg import sql
from psycopg.rows import TupleRow

from leasekit.backends.postgres.base import PostgresTable
from leasekit.backends.postgres.connection import ConnectionManager
from leasekit.backends.postgres.driver import Connection, connect, parse
from leasekit.backends.postgres.tables import LeaseOperations, SinkOperations
from leasekit.backends.postgres.urls import check_schema_name, to_libpq
from leasekit.backends.postgres.user_block import UserBlock, refuse_outside_calls
from leases import (
    BlockOpener,
    Lease,
    LeaseRow,
    SinkRow,
    check_int,
    check_lease,
    check_name,
    scoped,
    to_seconds,
)

_Block = AbstractContextManager[psycopg.Connection[TupleRow]]

CREATE_SCHEMAS: Final = "CREATE SCHEMA {}; CREATE SCHEMA {}"
DROP_SCHEMAS: Final = "SET lock_timeout = '10s'; DROP SCHEMA IF EXISTS {}, {} CASCADE"
FRESH_CONNECT_TIMEOUT_SECONDS: Final = 5


class _StandaloneTable[Row: (LeaseRow, SinkRow)](PostgresTable[Row]):
    """A table with a connection of its own, on which the user can also run SQL."""

    _reads_need_writable = False

    def __init__(
        self, database: str, *, timeout: float | timedelta = 5.0, server: str = ""
    ) -> None:
        timeout_seconds = to_seconds("timeout", timeout)
        check_schema_name(database)
        conninfo = to_libpq(server)
        parse(conninfo)  # raises ValueError without quoting a password
        super().__init__(ConnectionManager(conninfo, database), timeout_seconds)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @scoped
    def _user_transaction(self, check_and_lock: Callable[[], None]) -> Iterator[Connection]:
        """Run `check_and_lock` and then the user's block in one transaction."""
        self._check_usable()
        usual = self._manager
        manager = usual.available()
        try:
            self._manager = manager
            manager.is_busy = True
            manager.begin_for_user(self._timeout_seconds)
            check_and_lock()
            opener = BlockOpener(sys._getframe(1))
            block = UserBlock(manager, self._timeout_seconds, opener)
            connection = manager.connection
            check_after_block = partial(refuse_outside_calls, weakref.ref(manager))
            try:
                try:
                    self._open_block, connection.check_block = block, block.check_may_send
                    yield connection
                finally:
                    self._open_block, connection.check_block = None, check_after_block
                self._check_owner()
                block.finish()
            except BaseException:
                # Do not reuse the connection: a block that ended its transaction may also have
                # changed `isolation_level`. Rolling back first releases the locks synchronously.
                manager.rollback()
                manager.disconnect()
                raise
            manager.commit()
        finally:
            self._manager = usual
            manager.is_busy = False
            manager.rollback()


class LeaseTable(LeaseOperations, _StandaloneTable[LeaseRow]):
    """A lease table in PostgreSQL, with the contract of `leases.LeaseTable`.

    The constructor connects to the server and creates the table `lease` if it is missing. Use the
    object only in the thread and process that created it. Call `close` when you are done, or use
    the object as a context manager.

    The exceptions below apply to all methods. After an error, no transaction is left open and the
    object remains usable. If the connection was lost, the next call reconnects.

    Args:
        database: The name of an existing schema, at most 63 bytes in UTF-8.
        timeout: The total time that one call waits for locks, in seconds or as a `timedelta`.
            Values below 1 ms are treated as 1 ms. Unless libpq's `connect_timeout` is set, it is
            also the connection timeout for each host, with a minimum of 2 seconds. It does not
            limit the wait for a server that hangs with the connection open, or for synchronous
            standbys at commit.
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
        OutcomeUnknown: The reply to `COMMIT` was lost, or its wait for a synchronous standby was
            cancelled. The change may have been committed.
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
        return self._user_transaction(lambda: self._lock_held_lease(holder))


class FencedSink(SinkOperations, _StandaloneTable[SinkRow]):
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
        raises `RuntimeError`. Do not `await` or `yield` inside the block, except in a context
        manager or a `def` fixture that wraps it: while it is suspended, every call raises too.

        Do not end the transaction yourself. The connection's `commit()` and `rollback()` raise an
        error, and so do the statements `COMMIT` and `PREPARE TRANSACTION`, and any call after
        `ROLLBACK`. The whole block is then rolled back, as it is after `CLOSE ALL`. The one gap is
        a `ROLLBACK` that is followed by more SQL in the same string, or by `AND CHAIN`: that SQL
        and later statements can commit without the fence, and the block raises only when it ends.

        `COPY ... FREEZE` fails in a block, because the library keeps a cursor open in order to
        refuse `COMMIT`.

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
        return self._user_transaction(lambda: self._lock_fence(resource, epoch))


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
    schemas = (f"leases_{secrets.token_hex(8)}", f"leases_{secrets.token_hex(8)}")
    _execute_for_schemas(CREATE_SCHEMAS, schemas)
    try:
        yield schemas
    finally:
        _execute_for_schemas(DROP_SCHEMAS, schemas)


def _execute_for_schemas(statement: str, names: tuple[str, str]) -> None:
    with closing(connect("", FRESH_CONNECT_TIMEOUT_SECONDS)) as connection:
        connection.execute(sql.SQL(statement).format(*map(sql.Identifier, names)))
        psycopg.Connection.commit(connection)  # `Connection` disables its own method

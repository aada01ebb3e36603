"""Keep leases and fences in PostgreSQL 15 or newer: a store with the answers of leases.py.

It needs psycopg (`pip install '.[postgres]'`), and finds the server by libpq's variables (PGHOST,
PGPORT, PGUSER, PGDATABASE …), or by an address: `server="postgresql://USER@HOST/DATABASE"`.

    >>> from leasekit.postgres import FencedSink, LeaseTable
    >>> leases, sink = LeaseTable("public"), FencedSink("public")

A location is the name of a schema that exists ("public"). Lease table and sink may share one, or
lie in two databases: the sink is at home where the business tables are. What each call decides is
in `leasekit.postgres.tables`; here is the connection, its transactions and its errors.

An answer is durable: synchronous_commit is `on` for each transaction, or `remote_apply` where that
is the default. The engine can still lose answered calls in a failover to a standby that was behind
(asynchronous replication, or a synchronous one whose waiting was cancelled), in a restored dump,
and with fsync off. Run `reconcile` then, before workers are let in. No client finds out that a
server lies.

An error before COMMIT means that nothing has changed; a reply to COMMIT that was lost raises
OutcomeUnknown. Ask again: the same write is a "replay", the same result True; a claim that may
have been granted ends at its deadline. A lost connection is made anew by the next call, with a
server that writes: of several (PGHOST=a,b) no standby, unless PGTARGETSESSIONATTRS asks for one.

CockroachDB, YugabyteDB, AlloyDB, Aurora and others speak the protocol; they were not tried, and
some differ in just what is used here: what READ COMMITTED means, lock_timeout, advisory locks.

Differs from leases.py: an index entry has at most 2704 bytes, so a longer resource that doesn't
compress below that is refused by the server; and in a database whose encoding isn't UTF8, so is
text that it can't hold.
"""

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

__all__ = ["FencedSink", "LeaseTable", "fresh"]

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
    """One connection to one schema: its transactions, its errors, its way back after a loss."""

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
            raise ValueError(f"database must be a schema's name, at most 63 bytes: {database!r}")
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
            wrong = f"table {self._table} has the columns {found}, not {self._type._fields}"
            raise psycopg.ProgrammingError(wrong)

    def _columns(self) -> tuple[str, ...]:
        return tuple(name for (name,) in self._execute(COLUMNS, (self._database, self._table)))

    def close(self) -> None:
        """Close the connection; a second time, or in a forked process, do nothing.

        Raises RuntimeError inside a block of this object.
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
            raise RuntimeError("opened in another process or thread; open it anew in this one")

    def _refuse_inside(self) -> None:
        if self._inside:
            raise RuntimeError(f"{self._database} is in use by a block that has not ended")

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
            wrong = f"locks were waited for longer than {self._timeout:g} s"
            raise psycopg.errors.LockNotAvailable(wrong) from error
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
    """The authority that says who may work: one row a resource, one epoch a claim.

    `database` is the name of a schema, and `server` a URL or libpq connection string;
    libpq's variables say what that leaves open. A call waits for locks up to `timeout`
    seconds in all (at least a millisecond), then raises psycopg.errors.LockNotAvailable; connecting
    takes up to as many, but two at least, for each server. Without a limit are waited for: a server
    that is stopped without its connection being lost, and synchronous standbys at COMMIT. Use the
    object in one thread of one process, and close it, or use it as a context manager.

    Raises TypeError and ValueError for wrong arguments, before anything is sent; RuntimeError in
    another process or thread; psycopg.Error for what the server reports, after which nothing has
    changed; OutcomeUnknown if the reply to COMMIT was lost. After any error no transaction is open
    and the object works on, on a new connection if it must.
    """

    def guard(self, lease: Lease, *, now: int) -> _Block:
        """Check the lease and run the block's own SQL in one transaction of this database.

        The lease's row is locked until the block ends: other calls on its resource wait. Raises
        LeaseLost without running the block unless the lease is held at `now`. For the block hold
        the rules of `FencedSink.transaction`, but that it may call `complete` for its own lease.
        """
        holder = check_lease(lease, now)
        return self._block(lambda: self._admit(holder), guarded=True)


class FencedSink(SinkCalls, Schema[SinkRow]):
    """The receiver that says what may still be written: one fence and one value a resource.

    It never reads the lease table, which may be in another database or another engine.
    Its arguments and errors are those of `LeaseTable`.
    """

    def transaction(self, resource: str, epoch: int) -> _Block:
        """Check the fence and run the block's own SQL in one transaction of the sink's database.

        Raises the fence to `epoch`, gives the connection, commits both at the block's end, and
        rolls back both after any exception. Raises Fenced below the fence without running the
        block. The resource's row is locked until the block ends. Names without a schema are looked
        up in the sink's, and each lock that its SQL needs is waited for up to `timeout` seconds.

        The connection's commit() and rollback() raise psycopg.ProgrammingError, and nothing of the
        block is kept. SQL for them (COMMIT, ROLLBACK, PREPARE TRANSACTION) can't be refused. It is
        found out at the block's end, which then raises psycopg.ProgrammingError: what the block
        itself has committed stays, the fence protects only what came before the first such
        statement, and what is still open is rolled back. Savepoints are yours to use.

        A statement that failed, also where the block caught its error, fails the block at its end,
        unless it was inside a savepoint. Other calls on this object raise RuntimeError in a block.

        SQL of the block that changes or drops the tables lease and sink can't be refused here:
        PostgreSQL has no authorizer, and the block has the object's own privileges. What refuses
        it is a role without them: begin the block with SET LOCAL ROLE, which ends with it, and
        RESET ROLE before `complete`. Whoever writes the SQL can reset it, too: it keeps mistakes
        out, not malice.
        """
        check_name("resource", resource)
        check_int("epoch", epoch, 1)
        return self._block(lambda: self._admit(resource, epoch))


@contextmanager
def fresh() -> Iterator[tuple[str, str]]:
    """Yield two empty schemas, for a lease table and for a sink, and drop them afterwards.

    A process that is killed meanwhile leaves them behind: their names begin with leases_.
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
    """Return what limits a transaction's waiting to so many seconds."""
    wait = _milliseconds(seconds)
    return sql.SQL(LIMITS).format(wait, max(wait, LEAST), max(wait, LEAST))


def _milliseconds(seconds: float) -> int:
    return math.ceil(seconds * 1000)

"""Connect, begin, commit, roll back and reconnect, for the tables and the backend alike.

What happens when the connection is lost depends on when the loss is noticed:

- At BEGIN, the transaction starts again on a new connection, immediately and only once.
- During the transaction, psycopg's error propagates. Nothing has changed.
- At COMMIT, `OutcomeUnknown` is raised, unless the server reports that it had already rolled back.

`run_once` sends BEGIN and COMMIT together, so any loss that it notices afterwards is one at COMMIT.
The next transaction reconnects. Waiting for an unavailable server is left to the caller.

A signal handler or a finalizer can make a call during another call of the same thread. While the
manager `is_busy`, it gets a spare connection, because psycopg would deadlock. Between the round
trips of a session's transaction, it rolls that transaction back, which then fails and is retried.

A primary that was closed to writes counts as unavailable; see `read_only`. A commit returns only
when the synchronous standbys have all that its transaction read; see
`leasekit.backends.postgres.replication`.

The server lets a hold or a worker run a statement, or idle in a transaction, for its busy timeout,
but at least MIN_STATEMENT_TIMEOUT_SECONDS. Both limits double after a slow transaction: the idle
one up to MAX_SLOW_FACTOR times as long, and that of a statement up to MAX_SLOW_STATEMENT_SECONDS.
The client waits RESPONSE_MARGIN_SECONDS longer than the statement's limit for a silent server.
"""

import math
import os
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial, wraps
from typing import Concatenate, Final

import psycopg
from psycopg.pq import Escaping, TransactionStatus
from psycopg.rows import TupleRow
from psycopg.sql import Identifier

from leasekit.backends.postgres.driver import (
    Connection,
    Unanswered,
    connect,
    effective_options,
    one_line,
)
from leasekit.backends.postgres.prepared import MARK, NamedValues, PreparedStatements, Values
from leasekit.backends.postgres.read_only import (
    OBEY_ANY_DEFAULT,
    OBEY_SERVER_DEFAULT,
    READ_ONLY_SERVER,
    find_writable,
)
from leasekit.backends.postgres.replication import (
    HAS_NOT_WRITTEN,
    WAIT_CANCELLED,
    WAIT_FUNCTION,
    WRITE_TO_LOG,
)
from leasekit.backends.postgres.settings import (
    SET_SEARCH_PATH,
    SET_TIMEOUTS,
    ServerState,
    apply_settings,
)
from leasekit.backends.postgres.timeouts import (
    CONNECT_TIMEOUT_SECONDS,
    FAILOVER_TIMEOUT_SECONDS,
    LARGE_MESSAGE_BYTES,
    MAX_SLOW_FACTOR,
    MIN_BYTES_PER_SECOND,
    MIN_CONNECT_TIMEOUT_SECONDS,
    MIN_LOCK_TIMEOUT_SECONDS,
    RESPONSE_MARGIN_SECONDS,
    SLOW_RESET_SECONDS,
    TIMEOUT_UPDATE_THRESHOLD,
    clamp_timeout,
    statement_timeout,
    timeout_settings,
    to_milliseconds,
)
from leases import OutcomeUnknown

Statement = tuple[str, NamedValues]


BEGIN: Final = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE;"
COMMIT: Final = "COMMIT"
UNLISTEN: Final = "UNLISTEN *"
MANY_QUERIES: Final = 20  # planning so many takes longer than a round trip that prepares them
# A server process keeps waiting for the standbys after its client has gone. With the lock, that
# client's retries time out instead of using up the server's connections.
COMMIT_WITH_STANDBYS: Final = f"""
SELECT pg_advisory_xact_lock({{client_key}}) WHERE {HAS_NOT_WRITTEN};
{"; ".join(WRITE_TO_LOG)}; {COMMIT}"""
ALLOW_TRANSFER: Final = """
SET LOCAL statement_timeout = {ms}; SET LOCAL idle_in_transaction_session_timeout = {ms}
"""
# A prepared statement is missing, or exists already.
WRONG_SESSION_SQLSTATES: Final = ("26000", "42P05")
# Those, a connection exception, and a standby's response to BEGIN READ WRITE.
RECONNECT_SQLSTATES: Final = (*WRONG_SESSION_SQLSTATES, "08", "0A000")
INTERRUPTED: Final = "a call from a signal handler or a finalizer has rolled back this transaction"


def _busy[**Arguments, Result](
    method: Callable[Concatenate[ConnectionManager, Arguments], Result],
) -> Callable[Concatenate[ConnectionManager, Arguments], Result]:
    """Set `is_busy` during a method. An interrupt could skip the exit of a context manager."""

    @wraps(method)
    def call(
        manager: ConnectionManager, /, *args: Arguments.args, **kwargs: Arguments.kwargs
    ) -> Result:
        was_busy = manager.is_busy
        try:
            manager.is_busy = True
            return method(manager, *args, **kwargs)
        finally:
            manager.is_busy = was_busy

    return call


class ConnectionManager:
    """One thread's connection to a schema. Its users run their transactions one at a time.

    Call each `begin` method inside a `try` whose `finally` clause calls `rollback`.

    Args:
        conninfo: A libpq connection string. It can contain a password: never print or store it.
        schema: The schema that unqualified table names refer to.
        has_response_timeout: Whether to disconnect from a server that stops responding, and to
            adapt the timeouts to slow transactions.

    Attributes:
        server: What the latest transaction found.
        is_busy: Whether a call is in progress. An open transaction is no evidence of that, because
            an interrupt can leave one behind.
    """

    def __init__(self, conninfo: str, schema: str, *, has_response_timeout: bool = False) -> None:
        self.conninfo = conninfo
        self.select_schema(schema)
        self.max_connect_seconds = math.inf
        self.server = ServerState()
        self.is_busy = False
        self._spare: ConnectionManager | None = None
        self._server_seen_at = 0.0
        self._read_only_check = OBEY_ANY_DEFAULT
        self._next_search_at = 0.0  # when a read may look for a writable server again
        self._client_key = int.from_bytes(os.urandom(7), "big")
        self._has_response_timeout = has_response_timeout
        self._pid = os.getpid()
        self._notice_sources: set[str | None] = set()  # of the latest round trip
        self._users_lock = threading.RLock()
        self._user_ids: set[int] = set()
        self._connection: Connection | None = None
        self._prepared = PreparedStatements()
        self._may_prepare = True  # until the connection turns out to go through a pooler
        # The current transaction's total lock timeout, the monotonic time at which it expires, and
        # the part of it that remained when the server's timeouts were last set.
        self._timeout_seconds = 0.0
        self._lock_deadline = math.inf
        self._server_timeout_seconds = 0.0
        self._began_at: float | None = None  # until `rollback`, if the timeouts adapt
        self._slow_factor = 1
        self._slow_reset_at = 0.0

    def select_schema(self, schema: str) -> None:
        """Use another schema in the following transactions."""
        self.schema = schema
        self.quoted_schema = Identifier(schema).as_string()

    def available(self) -> ConnectionManager:
        """Return this manager or, if it is busy, a spare one that has the same users."""
        if not self.is_busy:
            return self
        self._spare = self._spare or ConnectionManager(
            self.conninfo, self.schema, has_response_timeout=self._has_response_timeout
        )
        return self._spare.available()

    # ---- Connecting

    @property
    def connection(self) -> Connection:
        """The latest connection, which may be closed."""
        if self._connection is None:
            raise psycopg.OperationalError("the connection has not been opened")
        if os.getpid() != self._pid:
            raise RuntimeError("a forked child cannot use the connection of its parent")
        return self._connection

    def is_connected(self) -> bool:
        """Return whether a connection is open, as far as the client knows."""
        return self._connection is not None and not self._connection.closed

    @_busy
    def ensure_connected(self, timeout_seconds: float) -> None:
        """Connect, unless a connection is open."""
        if not self.is_connected():
            self._adopt(connect(self.conninfo, self._connect_timeout(timeout_seconds)))

    def _move_to_writable(self, timeout_seconds: float) -> None:
        """Replace the connection with one to a writable server, if there is one."""
        started = time.monotonic()
        seconds = self._connect_timeout(timeout_seconds)
        self.ensure_connected(timeout_seconds)  # a rollback that fails disconnects
        if connection := find_writable(self.conninfo, self.connection, seconds):
            self.disconnect()
            self._adopt(connection)
            return
        # A report makes several reads, which must not each wait for a host that is down.
        now = time.monotonic()
        self._next_search_at = now + (now - started)

    def _connect_timeout(self, timeout_seconds: float) -> int:
        seconds = timeout_seconds
        if self._has_response_timeout:
            options = effective_options(self.conninfo)
            has_several = "," in options["host"] + options["hostaddr"]
            seconds = FAILOVER_TIMEOUT_SECONDS if has_several else CONNECT_TIMEOUT_SECONDS
        seconds = min(seconds, self.max_connect_seconds)
        return max(MIN_CONNECT_TIMEOUT_SECONDS, math.ceil(seconds))

    def _adopt(self, connection: Connection) -> None:
        # Existing cursors are unaffected if user code changes the row factory or the adapters.
        self._cursor = connection.cursor()
        self._escaping = Escaping(connection.pgconn)
        self._prepared = PreparedStatements()
        sources = self._notice_sources  # a reference to `self` would keep the connection open
        connection.add_notice_handler(lambda notice: sources.add(notice.source_function))
        self._connection = connection

    def disconnect(self) -> None:
        """Close the connection. A forked child leaves its parent's connection alone."""
        if self._connection is not None and os.getpid() == self._pid:
            self._connection.close()

    def add_user(self, user: object) -> None:
        """Keep the connection open until `user` is removed."""
        with self._users_lock:
            self._user_ids.add(id(user))

    def remove_user(self, user: object) -> None:
        """Remove `user` if it is present, and disconnect if no user remains. It is thread-safe."""
        with self._users_lock:
            self._user_ids.discard(id(user))
            if not self._user_ids:
                self.disconnect()
                if self._spare:
                    self._spare.remove_user(user)

    # ---- Beginning a transaction

    @_busy
    def run[Result](
        self,
        operation: Callable[[], Result],
        timeout_seconds: float,
        *,
        commit: bool = True,
        needs_writable: bool = True,
    ) -> Result:
        """Call `operation` in a transaction. A read needs no commit, whose reply could be lost."""
        try:
            self.begin(BEGIN, timeout_seconds, needs_writable=needs_writable)
            result = operation()
            if commit:
                self.commit()
            return result
        finally:
            self.rollback()

    @_busy
    def begin(
        self,
        begin_sql: str,
        timeout_seconds: float,
        queries: Sequence[Statement] = (),
        *,
        needs_writable: bool = True,
    ) -> list[list[TupleRow]]:
        """Begin a transaction and run `queries`, in one round trip. Return their result sets.

        Without `needs_writable`, accept a read-only server if there is no other.
        """
        begin = partial(self._begin_or_reconnect, begin_sql, timeout_seconds, queries)
        results = begin()
        if not self.server.is_writable and self._read_only_check == OBEY_ANY_DEFAULT:
            self._read_only_check = OBEY_SERVER_DEFAULT
            results = begin()
        may_search = needs_writable or time.monotonic() >= self._next_search_at
        if not self.server.is_writable and may_search:
            self.rollback()  # the search can outlast the idle timeout
            self._move_to_writable(timeout_seconds)
            results = begin()
        if not self.server.is_writable and needs_writable:
            self.rollback()
            self.disconnect()  # a proxy can send the next connection elsewhere
            raise psycopg.errors.ReadOnlySqlTransaction(READ_ONLY_SERVER)
        return results

    def _begin_or_reconnect(
        self, begin_sql: str, timeout_seconds: float, queries: Sequence[Statement]
    ) -> list[list[TupleRow]]:
        self.rollback()  # an interrupt may have cut the previous rollback short
        if self.is_connected():
            try:
                return self._send_begin(begin_sql, timeout_seconds, queries)
            except Unanswered:
                raise  # a new connection would wait just as long
            except psycopg.Error as error:
                if queries and not self._is_connection_failure(error):
                    raise
                self.disconnect()
        self.ensure_connected(timeout_seconds)
        return self._send_begin(begin_sql, timeout_seconds, queries)

    @_busy
    def run_once(
        self,
        queries: Sequence[Statement],
        timeout_seconds: float,
        describe_error: Callable[[psycopg.Error], str],
    ) -> list[TupleRow] | None:
        """Send queries with their BEGIN and COMMIT, and return the last result set.

        Return None if nothing was done, and `begin` must first find a server. Raise OutcomeUnknown
        as `commit` does. Unless a query writes, the commit does not wait for the standbys.
        """
        if not (self.is_connected() and self._is_idle()) or self.connection.has_input():
            return None
        try:
            with self._detect_lost_commit(describe_error):
                results = self._send_begin(BEGIN, timeout_seconds, [*queries, (COMMIT, {})])
        except psycopg.Error as error:
            if not self._is_connection_failure(error):
                raise
            return None
        return results[-1] if self.server.is_writable else None

    def estimate_server_time(self) -> int:
        """Return a time in milliseconds that the server's clock has reached."""
        return self.server.now + int(1000 * (time.monotonic() - self._server_seen_at))

    def begin_for_user(self, timeout_seconds: float) -> None:
        """Begin a transaction for user SQL, by turning off autocommit so that psycopg sends BEGIN.

        If the user's SQL contains a COMMIT, psycopg begins another transaction. The statements that
        follow can then still be rolled back.
        """
        self.begin("", timeout_seconds)

    def _send_begin(
        self, begin_sql: str, timeout_seconds: float, queries: Sequence[Statement]
    ) -> list[list[TupleRow]]:
        connection = self.connection
        autocommit = bool(begin_sql)  # psycopg's own BEGIN costs a separate round trip
        if connection.autocommit != autocommit:
            connection.autocommit = autocommit
        if self._has_response_timeout:
            statement_seconds = statement_timeout(timeout_seconds, self._slow_factor)
            connection.limit = statement_seconds + RESPONSE_MARGIN_SECONDS
            self._began_at = time.monotonic()
        self._timeout_seconds = timeout_seconds
        self._server_timeout_seconds = timeout_seconds
        self._lock_deadline = time.monotonic() + timeout_seconds

        timeouts = timeout_settings(timeout_seconds, self._slow_factor)
        setup = [
            begin_sql + SET_SEARCH_PATH.format(self.quoted_schema),
            self.bind(apply_settings(self._read_only_check, reuses_plans=bool(queries)), timeouts),
        ]
        if queries:
            setup += self._prepared.expire_plans(begin_sql)
        bound_queries = [self.bind(query, values) for query, values in queries]
        if len(queries) > MANY_QUERIES and self._prepared.has_definitions() and self.is_direct():
            self._send_begin(begin_sql, timeout_seconds, [(COMMIT, {})])  # which prepares them
            self.rollback()  # in case the server has refused to begin
            return self._send_begin(begin_sql, timeout_seconds, queries)
        allowance = self._allow_transfer(sum(map(len, bound_queries)))
        # The server keeps the whole message of a PREPARE, and copies it for each EXECUTE.
        can_prepare = queries and not allowance and self.is_direct()
        definitions = self._prepared.take_definitions() if can_prepare else []
        try:
            cursor = self._send("; ".join([*setup, *definitions, *allowance, *bound_queries]))
        except psycopg.errors.UndefinedTable:
            if not definitions:
                raise
            self.rollback()  # the queries themselves may not need that table
            return self._send_begin(begin_sql, timeout_seconds, queries)
        except psycopg.errors.ReadOnlySqlTransaction:
            if not begin_sql.startswith(BEGIN):
                raise
            self.server = self.server._replace(is_writable=False)
            return []
        (state,), *results = _result_sets(cursor)
        self.server, self._server_seen_at = ServerState(*state[:-1]), time.monotonic()
        if definitions:
            self._prepared.confirm()
        self._may_prepare &= self.is_direct()
        return results

    def is_direct(self) -> bool:
        """Compare the process IDs, because a pooler gives its clients one of its own making."""
        return self.server.pid == self.connection.pgconn.backend_pid

    def _is_connection_failure(self, error: psycopg.Error) -> bool:
        """Return whether `error` was caused by the connection rather than by a query."""
        if not self.is_connected():
            return True
        if error.sqlstate:
            return error.sqlstate.startswith(RECONNECT_SQLSTATES)
        return isinstance(error, psycopg.OperationalError)

    # ---- Running statements

    def bind(self, statement: str, values: Values | NamedValues) -> str:
        """Return `statement` with its values inlined, so that it can be sent with others."""
        if not values:
            return statement
        may_be_prepared = self._may_prepare and MARK in statement
        if may_be_prepared and (prepared := self._prepared.find(statement, values)):
            name, arguments = prepared
            return f"EXECUTE {name} ({', '.join(map(self._quote, arguments))})"
        if isinstance(values, tuple):
            return statement % tuple(map(self._quote, values))
        return statement % {name: self._quote(value) for name, value in values.items()}

    def _quote(self, value: str | int | None) -> str:
        """Return a literal. `mogrify` would take a tenth of a short job's time."""
        if not isinstance(value, str):
            return "NULL" if value is None else f" {value:d}"  # "--" would begin a comment
        if "\0" in value:  # at which libpq would silently stop
            raise psycopg.DataError("PostgreSQL text cannot contain NUL")
        return self._escaping.escape_literal(value.encode()).decode()

    def execute(self, statement: str, values: Values = ()) -> psycopg.Cursor[TupleRow]:
        """Run a statement, waiting for locks for what remains of the transaction's timeout."""
        try:
            self._lower_timeouts()
            return self._send(statement, values)
        except psycopg.errors.QueryCanceled as error:
            if time.monotonic() < self._lock_deadline:
                raise  # cancelled by another client, not by statement_timeout
            message = f"timed out after {self._timeout_seconds:g} s waiting for a database lock"
            raise psycopg.errors.LockNotAvailable(message) from error

    @_busy
    def select(self, queries: Sequence[Statement], reply_bytes: int = 0) -> list[list[TupleRow]]:
        """Run more queries together, with the full timeouts. Return their result sets."""
        bound_queries = [self.bind(query, values) for query, values in queries]
        return list(_result_sets(self._send_batch(bound_queries, reply_bytes)))

    @_busy
    def execute_batch(self, statements: Sequence[str]) -> None:
        """Run bound statements together, without committing."""
        self._send_batch(statements)

    @_busy
    def execute_alone(self, sql: str) -> None:
        """Send statements outside any transaction, unless one is open."""
        if self._is_idle() and self.connection.autocommit:
            self._send(sql)

    def clear_lock_deadline(self) -> None:
        """Stop limiting the total time for which the current transaction waits for locks."""
        self._lock_deadline = math.inf

    @_busy
    def extend_statement_timeout(self, seconds: float = math.inf) -> None:
        """Let each remaining statement of the transaction take that long, except on locks."""
        milliseconds = 0 if seconds == math.inf else to_milliseconds(seconds)
        self._send(f"SET LOCAL statement_timeout = {milliseconds}")
        self.connection.limit = seconds + RESPONSE_MARGIN_SECONDS

    def _allow_transfer(self, size: int) -> list[str]:
        """Wait longer for a large message, and return the statement that makes the server wait."""
        if size < LARGE_MESSAGE_BYTES:
            return []
        base_seconds = statement_timeout(self._timeout_seconds) * self._slow_factor
        seconds = clamp_timeout(base_seconds + size / MIN_BYTES_PER_SECOND)
        self.connection.limit = max(self.connection.limit, seconds + RESPONSE_MARGIN_SECONDS)
        return [ALLOW_TRANSFER.format(ms=to_milliseconds(seconds))]

    def _send_batch(
        self, statements: Sequence[str], reply_bytes: int = 0
    ) -> psycopg.Cursor[TupleRow]:
        """Send statements together, in the open transaction."""
        if self._is_idle():
            raise psycopg.errors.SerializationFailure(INTERRUPTED)  # which callers retry
        sql = "; ".join(statements)
        # The server counts a client as idle until the whole message has arrived.
        for allowance in self._allow_transfer(len(sql) + reply_bytes):
            self._send(allowance)
        return self._send(sql)

    def _lower_timeouts(self) -> None:
        remaining = max(MIN_LOCK_TIMEOUT_SECONDS, self._lock_deadline - time.monotonic())
        if remaining < self._server_timeout_seconds * TIMEOUT_UPDATE_THRESHOLD:
            self._server_timeout_seconds = remaining
            self._send(self.bind(SET_TIMEOUTS, timeout_settings(remaining, self._slow_factor)))

    def _send(self, sql: str, values: Values = ()) -> psycopg.Cursor[TupleRow]:
        """Make one round trip."""
        self._notice_sources.clear()
        try:
            cursor = self._cursor.execute(sql, values or None)  # with None, % is not special
        except psycopg.Error as error:
            if error.diag.severity_nonlocalized in ("FATAL", "PANIC"):
                self.disconnect()  # the server has ended the session, but libpq may not know yet
            if error.sqlstate in WRONG_SESSION_SQLSTATES:
                self._may_prepare = False  # a proxy has switched or reset the session
            raise
        if WAIT_FUNCTION in self._notice_sources:
            raise OutcomeUnknown(f"a failover can lose the commit: {WAIT_CANCELLED}")
        return cursor

    # ---- Ending a transaction

    def commit(self) -> None:
        """Commit. Raise OutcomeUnknown if the reply is lost, or no standby has confirmed it."""
        with self._detect_lost_commit(one_line):
            self.execute(self._commit_sql())

    @_busy
    def commit_batch(
        self, statements: Sequence[str], describe_error: Callable[[psycopg.Error], str]
    ) -> None:
        """Run statements and commit, in one round trip. Raise OutcomeUnknown as `commit` does."""
        connection = self.connection
        unlisten = [UNLISTEN] if connection.is_listening else []
        with self._detect_lost_commit(describe_error):
            self._send_batch([*statements, *unlisten, self._commit_sql()])
        connection.is_listening = False
        connection.notifications.clear()

    def _commit_sql(self) -> str:
        if self.server.has_standbys:
            return COMMIT_WITH_STANDBYS.format(client_key=self._client_key)
        return COMMIT

    @contextmanager
    def _detect_lost_commit(self, describe_error: Callable[[psycopg.Error], str]) -> Iterator[None]:
        try:
            yield
        except psycopg.errors.IdleInTransactionSessionTimeout:
            raise  # the server rolled back before it received the COMMIT
        except psycopg.Error as error:
            if self.is_connected():
                raise
            message = f"the reply to COMMIT was lost: {describe_error(error)}"
            raise OutcomeUnknown(message) from error

    @_busy
    def rollback(self) -> None:
        """End any open transaction, by disconnecting if necessary. Do nothing in a forked child."""
        self._adapt_timeouts()
        if self._is_idle() or os.getpid() != self._pid:
            return
        with suppress(psycopg.Error):
            psycopg.Connection.rollback(self.connection)  # `Connection` disables its own method
        if not self._is_idle():
            self.disconnect()

    def _adapt_timeouts(self) -> None:
        began_at, self._began_at = self._began_at, None
        if began_at is None:
            return
        now = time.monotonic()
        needed_factor = 2 * (now - began_at) / statement_timeout(self._timeout_seconds)
        if needed_factor > 1:
            self._slow_reset_at = now + SLOW_RESET_SECONDS
        elif now >= self._slow_reset_at:
            self._slow_factor = 1
        if needed_factor > self._slow_factor:
            self._slow_factor = min(self._slow_factor * 2, MAX_SLOW_FACTOR)

    def _is_idle(self) -> bool:
        if self._connection is None:
            return True
        return self._connection.pgconn.transaction_status == TransactionStatus.IDLE


def _result_sets(cursor: psycopg.Cursor[TupleRow]) -> Iterator[list[TupleRow]]:
    """Yield the rows of each statement, skipping statements such as SET that have no columns."""
    while True:
        if cursor.pgresult and cursor.pgresult.nfields:
            yield cursor.fetchall()
        if not cursor.nextset():
            return

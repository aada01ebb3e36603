"""Sessions and transactions of the PostgreSQL backend."""

from __future__ import annotations

import json
import math
import os
import re
import socket
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from itertools import starmap
from typing import Any, Final, TypeVar

from leasekit.backends.base import (
    BUSY_TIMEOUT_SECONDS,
    QUEUE_TABLE,
    Backend,
    Dialect,
    Parameters,
    Query,
    Snapshot,
    clock,
)
from leasekit.backends.passwords import redact
from leasekit.errors import ServerBusy, ServerError, TransactionConflict, Unfit
from leases import Lease, LeaseRow, LeasesError, OutcomeUnknown, SinkRow

try:
    from leasekit.postgres.driver import Connection, Refused, connect, parse, psycopg
except ImportError:
    wanted = "a postgresql:// database requires psycopg: pip install 'psycopg[binary]>=3.1'"
    raise LeasesError(wanted) from None

from psycopg.conninfo import make_conninfo
from psycopg.pq import TransactionStatus

from leasekit.postgres.store import (
    BEGIN,
    LEAST,
    OPENING,
    SETTINGS,
    FencedSink,
    LeaseTable,
    Schema,
    limits,
)
from leasekit.postgres.urls import to_libpq

_Answer = TypeVar("_Answer")
_Row = TypeVar("_Row", LeaseRow, SinkRow)
_Leased = TypeVar("_Leased", Lease, LeaseRow)

MILLISECONDS: Final = "(extract(epoch FROM {}()) * 1000)::bigint"
NOW: Final = "SELECT {clock}"
JITTER: Final = 100  # milliseconds that equal clocks may seem to differ, since a call takes time
SEARCH_PATH: Final = re.compile(r"(?<!\S)(?:-c\s*|--)search[-_]path=((?:\\.|\S)*)", re.IGNORECASE)
SCHEMA: Final = re.compile(r'"((?:[^"]|"")+)"|([^\s",]+)')
# SQLSTATEs of a server that only has to be asked again: it is away, full, a standby or in use.
PASSING: Final = re.compile("08|0A000|25006|25P0[34]|40|53|55|57|58")
MENDS: Final = {  # what is told with a message that has these words
    "permission denied for schema": "ask its owner to GRANT USAGE, CREATE ON SCHEMA",
    "permission denied for table": "ask its owner to GRANT SELECT, INSERT, UPDATE, DELETE",
    "index row": "the name is too long",
    "unsupported startup parameter": "pgbouncer needs ignore_startup_parameters = options",
    "query_wait_timeout": "pgbouncer had no free connection: increase its default_pool_size",
    "no response from": "it may be hung, or pgbouncer has no free connection (default_pool_size)",
    "no equivalent in encoding": "use a database created with ENCODING 'UTF8'",
}
# Where a server has not counted a new table yet, it would sort all jobs to find the first.
IN_ORDER: Final = BEGIN + "SET LOCAL enable_sort = off;"
AT_ONE_MOMENT: Final = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;"
IS_USED: Final = f"SELECT 1 FROM {{tables}} WHERE name IN ('lease', '{QUEUE_TABLE}')"

# Two who change the same names in another order would wait for each other. Workers don't wait.
ONE_CHANGES: Final = "LOCK TABLE {} IN SHARE UPDATE EXCLUSIVE MODE"
# What was found is compared again, since `hold` and older workers lock no row of the queue's. Where
# it has changed, nothing of the transaction is kept: a division by zero ends it.
AS_FOUND: Final = "WITH changed AS ({} RETURNING 1) SELECT 1 / count(*) FROM changed"
COUNTED: Final = "WITH changed AS ({} RETURNING 1) SELECT count(*) FROM changed"
LEASE: Final = """
INSERT INTO lease VALUES ({resource}, {owner}, {epoch}, {deadline}, {result})
ON CONFLICT (resource) DO UPDATE SET owner = excluded.owner, epoch = excluded.epoch,
deadline = excluded.deadline, result = excluded.result
WHERE lease.epoch = {old_epoch} AND lease.deadline = {old_deadline} AND lease.result IS NULL
"""
FENCE: Final = """
INSERT INTO sink VALUES ({resource}, {fence}, {epoch}, {seq}, {value})
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence, epoch = excluded.epoch,
seq = excluded.seq, value = excluded.value
WHERE (sink.fence, sink.epoch, sink.seq) = ({old_fence}, {old_epoch}, {old_seq})
"""

RENEW_UNLESS_LOCKED: Final = """
UPDATE lease SET deadline = greatest(deadline, {now} + {ttl_ms}) WHERE resource = (
    SELECT resource FROM lease WHERE resource = {resource} AND owner = {owner} AND epoch = {epoch}
    AND deadline > {now} AND result IS NULL {skip_locked})
RETURNING 1
"""

NAMES: Final = "json_array_elements_text(%(names)s::json) AS added (name)"
WORDS: Final = Dialect(
    parameter_format="%({})s",
    serial="bigint GENERATED ALWAYS AS IDENTITY",
    integer="bigint",
    text='text COLLATE "C"',  # as the lease table has it, to which names are compared
    now=MILLISECONDS.format("statement_timestamp"),
    clock=MILLISECONDS.format("clock_timestamp"),
    tables="""(SELECT tablename AS name FROM pg_tables WHERE schemaname = current_schema()) AS "all"
    """,
    for_update="FOR UPDATE",
    skip_locked="FOR UPDATE SKIP LOCKED",
    each_name="added.name",
    from_names=f"FROM {NAMES}",
    in_names=f"IN (SELECT added.name FROM {NAMES})",
)


@cache
def render_sql(statement: str) -> str:
    """Translate a SQL template for PostgreSQL."""
    return re.sub(r"INDEXED BY \w+", "", statement).format_map(WORDS)


class PostgresBackend:
    """A database on a server; `machine` tells whose file a leased one is."""

    is_server = True

    def __init__(self, address: str) -> None:
        self.address, self.local_host = redact(address), socket.gethostname()
        # This also validates the URL. `reached` includes the password: never print or store it.
        self.schema, self.reached = _schema(to_libpq(address))

    def exists(self) -> bool:
        """Tell whether it was ever used, and make no table."""
        return bool(self.read((IS_USED, {})).results[0])

    def leases(self, timeout: float) -> ServerLeases:
        """Open the lease table."""
        return ServerLeases(self, timeout)

    def session(self, timeout_seconds: float) -> PostgresSession:
        """Open a session."""
        return PostgresSession(self, timeout_seconds)

    def read(self, *questions: Query) -> Snapshot:
        """Ask without writing anything."""
        line = _line(self)
        line.users.add(id(questions))
        try:
            return line.read(questions, BUSY_TIMEOUT_SECONDS)
        finally:
            line.leave(id(questions))


@cache
def _settings(schema: str, timeout: float) -> str:
    """Return what each transaction is told first."""
    quoted = schema.replace('"', '""')  # Identifier's own way needs a connection before psycopg 3.2
    return SETTINGS.format(f'"{quoted}"') + limits(timeout).as_string(None)


def _schema(address: str) -> tuple[str, str]:
    """Return the schema that an address names, by the server's rules, and the address without."""
    options = parse(address).get("options", "")
    if not (named := SEARCH_PATH.findall(options)):
        return "public", address
    if not (found := SCHEMA.fullmatch(re.sub(r"\\(.)", r"\1", named[-1]))):
        raise ValueError("the URL must name exactly one schema: ?options=-csearch_path%3DNAME")
    quoted, plain = found.groups("")
    schema = quoted.replace('""', '"') or plain.encode().lower().decode()  # a to z alone
    return schema, make_conninfo(address, options=SEARCH_PATH.sub("", options).strip())


class _Line:
    """A connection that all sessions of a thread share: a server has few to give.

    One trip brings as many statements as there are, with their values in their text.
    """

    def __init__(self, server: PostgresBackend) -> None:
        self._server, self._process = server, os.getpid()
        self.connection: Connection | None = None
        self.users = set[int]()

    def open(self, timeout: float) -> Connection:
        """Return the connection, made anew if it is lost."""
        if self.connection is None or self.connection.closed:
            left = math.ceil(timeout)
            self.connection = connect(self._server.reached, max(2, left))  # libpq's least
            self._cursor = psycopg.ClientCursor(self.connection)
        self.connection.limit = max(LEAST / 1000, timeout) + 1  # after the server's own
        return self.connection

    def translated(self, call: Callable[[], _Answer]) -> _Answer:
        """Return the result of `call`, and translate psycopg's exceptions."""
        try:
            return call()
        except psycopg.Error as error:
            raise told(error) from error

    def leave(self, user: int) -> None:
        """Close the connection after its last user; a second time, or in a fork, do nothing."""
        if os.getpid() == self._process and user in self.users:
            self.users.remove(user)
            if self.connection and not self.users:
                self.connection.close()

    def begin(self, begins: str, questions: Iterable[Query], timeout: float) -> Snapshot:
        """Begin a transaction and ask, in one trip."""

        def ask() -> Snapshot:
            """Ask anew, as nothing has come of it if it fails."""
            self.roll_back()
            if not self.open(timeout).autocommit:
                self.open(timeout).autocommit = True  # the text begins and ends transactions
            begun = begins + _settings(self._server.schema, timeout)
            _, ((now,),), *found = self.go(
                [begun, render_sql(NOW), *starmap(self.filled, questions)]
            )
            return Snapshot(now, found)

        return self.translated(ask)

    def read(self, questions: Iterable[Query], timeout: float) -> Snapshot:
        """Ask for what is there at one moment."""
        try:
            return self.begin(AT_ONE_MOMENT, questions, timeout)
        finally:
            self.roll_back()

    def filled(self, statement: str, values: Mapping[str, Any]) -> str:
        """Return a statement with its values."""
        return (
            self._cursor.mogrify(render_sql(statement), values) if values else render_sql(statement)
        )

    def fitted(self, values: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return a job's values with a reason that any encoding can hold, if not all can be."""
        reason = values.get("reason")
        if not reason or self._cursor.connection.info.parameter_status("server_encoding") == "UTF8":
            return values
        return {**values, "reason": reason.encode("ascii", "backslashreplace").decode()}

    def go(self, statements: Iterable[str]) -> list[list[tuple[Any, ...]]]:
        """Make one trip, and return the rows of each statement that can have any."""
        cursor, found = self._cursor, []
        try:
            cursor.execute("; ".join(statements))  # without values, so that no % has a meaning
        except psycopg.Error as error:
            if error.diag.severity_nonlocalized in ("FATAL", "PANIC"):
                cursor.connection.close()  # the server has ended it, and libpq may not know yet
            raise
        while True:
            if cursor.pgresult and cursor.pgresult.nfields:
                found.append(cursor.fetchall())
            if not cursor.nextset():
                return found

    def roll_back(self) -> None:
        """Leave no transaction open, be it by closing the connection."""
        if self.connection and os.getpid() == self._process and not self._is_idle():
            with suppress(psycopg.Error):
                psycopg.Connection.rollback(self.connection)
            if not self._is_idle():
                self.connection.close()

    def _is_idle(self) -> bool:
        connection = self.connection
        return not connection or connection.pgconn.transaction_status == TransactionStatus.IDLE


class _Lines(threading.local):
    """The lines of a thread, by process, connection string and schema."""

    def __init__(self) -> None:
        self.all: dict[tuple[int, str, str], _Line] = {}


_lines = _Lines()


def _line(server: PostgresBackend) -> _Line:
    return _lines.all.setdefault((os.getpid(), server.reached, server.schema), _Line(server))


class PostgresSession:
    """A thread's connection to a server."""

    def __init__(self, server: PostgresBackend, timeout: float) -> None:
        self.backend: Backend = server
        self._timeout, self._thread = timeout, threading.get_ident()
        self._line = _line(server)
        self.leases = ServerLeases(server, timeout)
        try:
            self.sink = _Sink(server, timeout)
        except BaseException:
            self.leases.close()
            raise

    def close(self) -> None:
        """Close it."""
        self.leases.close()
        self.sink.close()

    def is_usable(self) -> bool:
        """Tell whether it belongs to this thread."""
        return threading.get_ident() == self._thread

    def read(self, *questions: Query) -> Snapshot:
        """Ask without keeping anybody waiting."""
        return self._line.read(questions, self._timeout)

    @contextmanager
    def transaction(self, *questions: Query) -> Iterator[PostgresTransaction]:
        """Ask, decide in the block, and have all that it changes on disk at its end, or nothing.

        It takes two trips. A worker that is paused between them keeps nothing locked for longer
        than `timeout`: the server ends its transaction.
        """
        try:
            turn = PostgresTransaction(
                self._line, *self._line.begin(IN_ORDER, questions, self._timeout)
            )
            yield turn
            turn.end()
        except psycopg.Error as error:
            raise told(error) from error
        finally:
            self._line.roll_back()

    def renew_unlocked(self, leases: Sequence[Lease], ttl_ms: int) -> Iterator[Lease]:
        """Renew any number of leases in two round trips, without waiting for row locks."""
        deadline = clock() + ttl_ms  # read first, so that a slow call cannot overstate it
        queries = [(RENEW_UNLESS_LOCKED, {**lease._asdict(), "ttl_ms": ttl_ms}) for lease in leases]
        with self.transaction(*queries) as transaction:
            transaction.is_changed = any(transaction.results)
        for lease, rows in zip(leases, transaction.results, strict=True):
            if rows:
                yield lease._replace(deadline=deadline)

    def execute_for_names(self, table: str, names: Iterable[str], *statements: str) -> list[int]:
        """Run statements for {each} of many names, in one transaction."""
        listed: Parameters = {"names": json.dumps([*names])}
        counted = [(COUNTED.format(statement), listed) for statement in statements]
        with self.transaction((ONE_CHANGES.format(table), {}), *counted) as turn:
            turn.is_changed = True
            return [count for ((count,),) in turn.results]


class PostgresTransaction:
    """A transaction, as `leasekit.backends.base.Transaction` says."""

    def __init__(self, line: _Line, now: int, found: list[list[tuple[Any, ...]]]) -> None:
        self.now, self.results = now, found
        self._line, self._told = line, list[str]()
        self.is_changed = False  # by what was asked

    def create(self, statement: str) -> None:
        """Create a table or an index at the commit."""
        self._told += [OPENING, render_sql(statement)]  # IF NOT EXISTS itself races

    def update_row(self, statement: str, parameters: Parameters) -> None:
        """Change a row at the commit."""
        self._told.append(
            self._line.filled(AS_FOUND.format(statement), self._line.fitted(parameters))
        )

    def update_lease(self, before: LeaseRow, after: LeaseRow) -> None:
        """Change a row of the lease table, if it is as it was found."""
        old = {"old_epoch": before.epoch, "old_deadline": before.deadline}
        self.update_row(LEASE, old | after._asdict())

    def update_sink(self, before: SinkRow, after: SinkRow) -> None:
        """Change a row of the sink, likewise."""
        old = {"old_fence": before.fence, "old_epoch": before.epoch, "old_seq": before.seq}
        self.update_row(FENCE, old | after._asdict())

    def end(self) -> None:
        """Commit what there is."""
        if not self._told and not self.is_changed:
            return
        try:
            self._line.go([*self._told, "COMMIT"])
        except psycopg.errors.DivisionByZero:
            raise TransactionConflict from None
        except psycopg.errors.IdleInTransactionSessionTimeout:
            raise
        except psycopg.Error as error:
            if self._line.connection and self._line.connection.closed:
                raise OutcomeUnknown(f"the reply to COMMIT was lost: {told(error)}") from error
            raise


def told(error: psycopg.Error) -> ServerError:
    """Return an error of the driver's as our own, in one line that says what mends it."""
    unfit = isinstance(error, (psycopg.DataError, psycopg.errors.ProgramLimitExceeded))
    kind = ServerBusy if _may_pass(error) else Unfit if unfit else ServerError
    text = " ".join((error.diag.message_primary or str(error)).split())
    return kind("; ".join([text, *(mend for words, mend in MENDS.items() if words in text)]))


def _may_pass(error: psycopg.Error) -> bool:
    """Tell whether the server only has to be asked again."""
    if error.sqlstate:
        return bool(PASSING.match(error.sqlstate))
    return isinstance(error, psycopg.OperationalError) and not isinstance(error, Refused)


class _Table(Schema[_Row]):
    """A table whose calls come one after the other on its thread's line; it lends no blocks."""

    def __init__(self, server: PostgresBackend, timeout: float) -> None:
        self._line = _line(server)
        opens = partial(super().__init__, server.schema, timeout=timeout, server=server.reached)
        self._line.translated(opens)

    def _connect(self) -> None:
        self._use(self._line.open(self._timeout))
        self._line.users.add(id(self))  # only now, or nobody would leave it after a failure

    def close(self) -> None:
        """Close the connection with the last table that uses it."""
        self._closed = True
        self._line.leave(id(self))

    def _transact(self, decide: Callable[[], _Answer], *, joins: bool = False) -> _Answer:
        return self._line.translated(partial(super()._transact, decide, joins=joins))

    def _read(self, query: str, resource: str) -> list[_Row]:
        return self._line.translated(partial(Schema._read, self, query, resource))


class _Sink(_Table[SinkRow], FencedSink):
    pass


class ServerLeases(_Table[LeaseRow], LeaseTable):
    """A lease table that turns this machine's ticks into the server's, and back."""

    _ahead = 0  # milliseconds that the server's clock is ahead of ours

    def _open(self) -> None:
        super()._open()
        self._compare()

    def _compare(self) -> None:
        before = clock()  # so that a slow call makes a lease seem to end sooner, never later
        now = self._now()
        if abs(now - before - self._ahead) > JITTER:
            self._ahead = now - before

    def _now(self) -> int:
        (now,) = self._execute(render_sql(NOW)).fetchone() or (0,)
        return int(now)

    def claim(
        self, resource: str, owner: str, *, now: int, ttl: int, above: int = 0
    ) -> Lease | None:
        """Claim by the server's clock."""
        self._transact(self._compare)
        now += self._ahead
        return self._here(super().claim(resource, owner, now=now, ttl=ttl, above=above))

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Renew likewise."""
        self._transact(self._compare)  # a table that renews is open for long
        return self._here(super().renew(lease, now=now + self._ahead, ttl=ttl))

    def complete(self, lease: Lease, result: str, *, now: int) -> bool:
        """Complete likewise."""
        return super().complete(lease, result, now=now + self._ahead)

    def release(self, lease: Lease, *, now: int) -> bool:
        """Release likewise."""
        return super().release(lease, now=now + self._ahead)

    def get(self, resource: str) -> LeaseRow | None:
        """Read a row, with its deadline by this machine's clock."""
        return self._here(super().get(resource))

    def rows(self) -> Iterator[LeaseRow]:
        """Read all rows likewise."""
        return filter(None, map(self._here, super().rows()))

    def _here(self, found: _Leased | None) -> _Leased | None:
        if found is None or found.deadline == 0:  # given back
            return found
        return found._replace(deadline=max(0, found.deadline - self._ahead))

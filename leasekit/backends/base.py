"""The interface that the SQLite and PostgreSQL backends implement.

A backend does not wait out an outage. Each call waits for locks up to its session's busy timeout,
reconnects at most once, and then raises an exception. The caller decides how long to keep trying,
with a `leasekit.backends.retry.RetryPolicy`.
"""

import math
import os
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final, NamedTuple, Protocol

from leases import Leases, OutcomeUnknown, Sink
lazy from leasekit.backends.spool import RowSpool

BUSY_TIMEOUT_SECONDS: Final = 5.0  # the longest that one call waits for a lock
FILE_SCHEME: Final = "file://"  # prefix of the resource name of an output file
MAX_BATCH_BYTES: Final = 1024 * 1024  # of payloads or results; the one that reaches it is the last
LIBPQ_IN_ERROR: Final = 3  # PQTRANS_INERROR
QUEUE_TABLE: Final = "leases_queue"
OLD_QUEUE_TABLE: Final = "leases_job"  # see `leasekit.records.migrations`

Parameters = Mapping[str, str | int | None]
Values = tuple[str | int | None, ...]
Query = tuple[str, Parameters]  # a SQL template (see `Dialect`) and its parameters
Row = tuple[Any, ...]
# A query that runs if a statement has skipped one of its names, and a function that takes the rows
# and can raise an exception to roll back.
SkipCheck = tuple[str, Callable[[Iterable[Row]], None]]
Wait = Callable[[int | None], None]  # sleeps for a time, or until that descriptor is readable


class Dialect(dict[str, str]):
    """The SQL that a backend substitutes for the placeholders in a template.

        {integer}, {text}, {serial}   column types
        {now}                         the database's time, in milliseconds
        {ascii_length}                a function that returns the length of ASCII text
        {greatest}                    a function that returns the larger of two numbers
        {position}                    a function that returns where one text has another, or 0
        {binary_collation}            gives an expression the collation of a `{text}` column
        {tables}                      a relation with the `name` of each existing table
        {columns}                     likewise, of each column, and its `table_name`
        {can_write}                   whether this role may read, insert into and delete from `name`
        {can_create}                  whether this role may create tables
        {for_update}                  locks the selected rows until the transaction ends
        {skip_locked}                 the same, but skips rows that are already locked
        {lock_schema}                 a query that excludes other schema changes
        {schema}                      nothing, because a session selects its schema itself
        {frequent}                    a comment that lets a server prepare the statement

    Statements for a list of names can also use `WHERE column {in_names}` and
    `SELECT {each_name}, {each_value} {from_names}`. Any other placeholder is a parameter of that
    name. PostgreSQL's backend removes SQLite's `INDEXED BY` clause.
    """

    def __init__(self, *, parameter_format: str, **fragments: str) -> None:
        super().__init__(fragments)
        self._parameter_format = parameter_format

    def __missing__(self, name: str) -> str:
        return self._parameter_format.format(name)


class Snapshot(NamedTuple):
    """The database's time in milliseconds, and the rows that each query returned at that time."""

    now: int
    results: list[list[Row]]


class ServerLocation(NamedTuple):
    """Where a PostgreSQL backend found its tables."""

    database: str  # the value of DATABASE_IDENTITY
    quoted_schema: str


class Announcement(NamedTuple):
    """Whose workers to wake after an insert."""

    queue: str
    unless: str  # a condition in SQL, under which a server can save that round trip


class JobInsert(NamedTuple):
    """An insert of jobs that have the same options. It skips a name that exists."""

    statement: str
    # Its form with `{each_number}` and `{added_at}`; see `leasekit.backends.postgres.insert_order`.
    numbered: str
    parameters: Parameters
    check: SkipCheck | None
    announcement: Announcement | None  # None if the jobs are not due


class RowUpdate(NamedTuple):
    """A compare-and-swap in two forms, which take the same values for each row."""

    one: str  # for one row, with a `?` for each value
    # For several rows on PostgreSQL, where each statement is costly. `{rows}` is a query that
    # returns them. Only a column of text can contain None.
    many: str = ""


class GroupInsert(NamedTuple):
    """An insert of jobs that each have their own parameters, in two forms. It can skip a name."""

    one: str  # for one job
    # For PostgreSQL, with `{jobs}` as a JSON array of those parameters. Each of its rows has some
    # of the new names, their queue, and whether to announce them.
    many: str


class Transaction(Protocol):
    """A write transaction that has run its queries; `results` has the rows of each.

    On PostgreSQL, `results` omits a statement that cannot return rows, such as a plain UPDATE.
    Statements may be deferred until the commit, so the caller cannot read their effects.
    """

    now: int
    results: list[list[Row]]
    has_standbys: bool  # whether the commit waits for other servers

    def select(self, query: Query, reply_bytes: int) -> list[Row]:
        """Run one more query, with enough time to receive about `reply_bytes`."""

    def change_schema(self, statements: Iterable[str]) -> None:
        """Run statements now, without a limit on how long they or later ones take."""

    def flush(self) -> None:
        """Run the deferred statements now."""

    def execute(self, statement: str, parameters: Parameters) -> None:
        """Run a statement that may change any number of rows."""

    def update_rows(self, update: RowUpdate, rows: Sequence[Values]) -> None:
        """Run a compare-and-swap for each tuple of values. Each must name a different row.

        If one of them changes no row, `TransactionConflict` is raised, either immediately or at the
        commit, and the whole transaction is rolled back.
        """

    def make_storable(self, text: str) -> str:
        """Return `text`, escaped to ASCII unless the database can store any character."""


class Session(Protocol):
    """A connection to a database, which one thread uses at a time."""

    busy_timeout_seconds: float  # how long each call waits for locks

    @property
    def backend(self) -> Backend:
        """The backend that opened this session."""

    @property
    def leases(self) -> Leases:
        """The low-level lease table, for `reconcile`. Its times are those of the database."""

    @property
    def sink(self) -> Sink:
        """The low-level sink, for `reconcile`."""

    def read(self, *queries: Query) -> Snapshot:
        """Run queries on one snapshot, without taking a write lock."""

    def read_replicated(self, query: Query) -> Snapshot:
        """Like `read`, for an answer that a synchronous failover must not contradict."""

    def poll(self, query: Query) -> list[Row]:
        """Run a query that is repeated often, and that can find all its rows through indexes."""

    def announce(self, queue: str = "") -> None:
        """Try to wake the waiting workers of a queue, or of all. No transaction may be open."""

    def wait_for_job(self, queues: Sequence[str], wait: Wait) -> bool:
        """Call `wait`, and return whether a job was announced since the last call.

        A call that starts to listen returns at once, because a job may have preceded it.
        """

    def try_write(self, template: str, parameters: Parameters) -> bool:
        """Commit one statement of PostgreSQL, which returns a row if it has changed anything.

        This takes one round trip. After False, the caller continues with an ordinary transaction,
        which can find the change if the connection was lost. The parameter `sent_at` is the
        server's time at the call, or less.
        """

    def write_unsynced(self, template: str, parameters: Parameters) -> bool:
        """Commit one repeatable statement, and return whether it has changed a row.

        On SQLite, a power failure can undo it. On PostgreSQL, it takes one round trip.
        """

    def check_standbys(self) -> None:
        """Commit an empty transaction if there are synchronous standbys, to fail if they are away.

        A claim would then be stored without a reply, and its holder would take it for a takeover.
        """

    def transaction(self, *queries: Query) -> AbstractContextManager[Transaction]:
        """Begin a transaction and run `queries`. Commit it durably when the block ends.

        What it has read is then durable too, even if it has changed nothing.
        """

    def execute_for_names(
        self,
        statements: Sequence[str],
        parameters: Parameters,
        names: Sequence[str],
        check: SkipCheck,
    ) -> int:
        """Run statements for many names in one transaction; return the first one's row count."""

    def insert_job(self, insert: JobInsert, name: str) -> bool:
        """Add and announce a job, and return whether it is new. A new one takes one statement."""

    def insert_jobs(
        self, insert: JobInsert, names: Sequence[str], payloads: Sequence[str | None] = ()
    ) -> int:
        """Add and announce jobs in one transaction, and return how many are new.

        `payloads` has the `{each_value}` of each name. Without them, that is NULL.
        """

    def insert_group(self, insert: GroupInsert, jobs: Iterable[Parameters]) -> set[str] | None:
        """Add and announce jobs with distinct names in one transaction, and return the new names.

        Return None if nothing was done, as when another transaction has locked one of the names.
        SQLite reads `jobs` while it has the write lock, so they can still grow until the commit.
        """

    def was_dropped(self, error: OutcomeUnknown) -> bool:
        """Return whether the cause can be a proxy that dropped an idle connection in silence."""

    def is_usable(self) -> bool:
        """Return whether the calling thread owns this session, and a new call can use it."""

    def set_thread(self, thread_id: int | None) -> None:
        """Give a session of a detached backend to another thread, or to none."""

    def close(self) -> None:
        """Close the session, unless it is closed. Any thread can do so while it is not in use."""


class Backend(Protocol):
    """The location of a database. Any thread can use it."""

    address: str  # an absolute path, or a URL with its passwords redacted
    is_server: bool
    # Qualifies the lease names of this machine's files. Empty unless machines share the database.
    local_host: str
    location: ServerLocation | None  # as of the latest transaction of any thread; None on SQLite
    is_pooled: bool  # whether it keeps connections open between calls

    def full_address(self) -> str | None:
        """Return a `db` argument for the same tables, if one exists. It includes any password."""

    def exists(self) -> bool:
        """Return whether the database has been set up, without creating anything."""

    def session(self, timeout_seconds: float, max_connect_seconds: float = math.inf) -> Session:
        """Open a session whose calls wait that long for locks. Create missing lease tables.

        `max_connect_seconds` lowers the default connection timeout of a server for this thread.
        """

    def call[Result](self, operation: Callable[[Session], Result]) -> Result:
        """Call `operation` once, with a session that it must neither close nor keep."""

    def read(self, *queries: Query) -> Snapshot:
        """Run queries on one snapshot, without creating a table or a file."""

    def scan(self, *queries: Query) -> tuple[int, list[RowSpool]]:
        """Like `read`, for queries that can take long or have any number of rows."""

    def keep_connected(self) -> AbstractContextManager[object]:
        """Let the calling thread's `read` calls share one server connection during a block."""

    def detach(self) -> Backend:
        """Return a backend with its own connection to any server, for one thread at a time."""


def with_list(template: str, values: Iterable[str]) -> Query:
    """Append a parenthesized list of parameters to a template that ends in IN."""
    parameters = {f"item{index}": value for index, value in enumerate(values)}
    placeholders = ", ".join(f"{{{name}}}" for name in parameters)
    return f"{template} ({placeholders})", parameters


def copy_grants(source: str, targets: Iterable[str]) -> str:
    """Return PostgreSQL's statement that grants the privileges on one table also on others."""
    return f"""
DO $$ DECLARE item record; BEGIN
    FOR item IN
        SELECT privilege_type, grantee
        FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = '{source}'::regclass
    LOOP
        EXECUTE 'GRANT ' || item.privilege_type || ' ON {", ".join(targets)} TO '
            || CASE item.grantee WHEN 0 THEN 'PUBLIC' ELSE item.grantee::regrole::text END;
    END LOOP;
END $$
"""


def clock() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


def worker_id() -> str:
    """Return this process's owner name, `HOST:PID`."""
    # Importing `socket` for gethostname() would take longer than importing this whole package.
    host = os.uname().nodename if os.name == "posix" else os.environ.get("COMPUTERNAME", "")
    return f"{host}:{os.getpid()}"

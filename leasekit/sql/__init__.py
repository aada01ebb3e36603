"""Fence the application's own transactions, run a step only once, and add jobs in a transaction.

    from leasekit.sql import create_tables, fence, record_once, seal

    create_tables(session)  # once, at set-up
    with hold("import/2026-12-24", once=True) as held:  # or in a queue job
        seal(session, held)
        with session.begin():
            fence(session, held)
            for order in orders:
                if record_once(session, held, f"order/{order.id}"):
                    session.add(order)

The application's database is SQLite 3.35 or later, or PostgreSQL. For `add`, it must be the lease
database. For `fence` it need not be. Each function takes one of these as `connection`:

- A `sqlite3.Connection` or a `psycopg.Connection`. The latter must not be in pipeline mode.
- A SQLAlchemy 2 `Connection`, `Session` or `scoped_session` that uses `sqlite3`, psycopg or
  psycopg2. For a session with several binds, only the default bind is used.
- `django.db.connection`, or an item of `django.db.connections`, in Django 4.2 or later.

Any other object raises `TypeError`, and any other database engine raises `ValueError`. Errors from
the application's database, such as serialization failures, propagate as the driver's own
exceptions. `leasekit.sql.coroutines` has the same functions for asynchronous connections.
"""

from datetime import timedelta

from leasekit.backends.handle import DatabaseArgument
from leasekit.holds.held import Held
from leasekit.records.jobs.new_jobs import check_new_jobs
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.sql import adding, protocol, pruning
from leasekit.sql.adapters import adapt
from leasekit.sql.statements import DDL, TABLES
from leasekit.util.synchronous import run_synchronously

__all__ = ["DDL", "TABLES", "add", "create_tables", "fence", "prune", "record_once", "seal"]


def add(
    connection: object,
    *names: str,
    payload: object = None,
    queue: str = DEFAULT_QUEUE,
    delay: float | timedelta = 0.0,
    priority: int = 0,
    schema: str | None = None,
) -> int:
    """Add jobs in the current transaction, so that they exist if and only if it commits.

        with transaction.atomic():
            order.save()
            add(connection, f"confirm/{order.id}", payload=order.id)

    The arguments and limits are those of `leasekit.add`. The queue must already exist in the
    connection's database or SQLite file. The function runs no DDL and opens no other connection.

    Args:
        connection: A connection or session of the database that has the queue.
        *names: Job names.
        payload: The input of each job. It is stored as JSON of at most 1 MiB.
        queue: Name of the queue.
        delay: Seconds from this call until the jobs become due.
        priority: Of the jobs that are due, those with the highest priority run first.
        schema: The PostgreSQL schema of the queue, if the connection's search path omits it.

    Returns:
        The number of jobs that were added.

    Raises:
        JobConflict: A name exists with a different payload or queue. No job is added, and the
            transaction remains usable.
        ValueError: The database has no queue of the current version, the connection is in
            autocommit mode, or an argument is invalid. The transaction remains usable.
        SchemaTooNew: A later release has migrated the queue.
    """
    adapter = adapt(connection, is_async=False)
    options = check_new_jobs(names, payload, queue, delay, priority)
    return run_synchronously(adding.add(adapter, names, options, schema))


def create_tables(connection: object) -> None:
    """Create the tables `leases_fence` and `leases_operation`, unless they exist.

    Several processes can call this function at once. If a transaction is open, the tables are
    created in it, and the caller must commit. Otherwise, the function commits. On PostgreSQL, a
    table exists if any schema in the search path has it.

    Args:
        connection: A connection or session of the application's database.
    """
    run_synchronously(protocol.create_tables(adapt(connection, is_async=False)))


def fence(connection: object, held: Held) -> None:
    """Admit the current transaction only if this worker still holds its lease.

    Call this function first in the transaction, outside any savepoint. It locks the name's row in
    `leases_fence` until the transaction ends, and then confirms the lease. The transaction can
    still commit after a later takeover or `cancel`, but always before the successor's first fenced
    transaction. A retry repeats its writes, unless `record_once` skips them.

    If another worker has that lock, a job is requeued without counting the attempt: on SQLite after
    the connection's timeout, and on PostgreSQL after one `ttl`. `fence` raises the driver's error.
    On PostgreSQL, a hold logs a warning and keeps waiting, as does a job while it runs an effect.

    Commit before the block or handler ends. A hold with `once=True` raises `RuntimeError`, and a
    job fails its attempt, if the transaction is still open then, or if its writes were discarded
    with neither an exception nor a requested rollback. A job's open transaction is rolled back.

    The commit is durable before the work counts as complete, even with `synchronous_commit = off`
    or `PRAGMA synchronous = NORMAL`. If a setting prevents that, the function logs one warning.

    If the function rejects the transaction, it first rolls it back or marks it as failed.
    Writes that the caller makes after catching the exception can commit without a fence.

    Args:
        connection: A connection or session of the application's database.
        held: What the `hold` block or the queue's handler received. Any thread can use it.

    Raises:
        LeaseLost: Another worker took over, or the block or handler has ended. A lease that expired
            without a takeover is claimed again instead.
        Cancelled: `cancel` revoked the lease. A subclass of `LeaseLost`.
        Superseded: Another holder has fenced this database since this one's first call, although
            the lease database confirms the lease. A subclass of `LeaseLost`.
        TimeoutError: The work has run longer than its `limit`.
        ValueError: The connection is in autocommit mode, or `held` did not come from `hold` or
            `work`.
        TypeError: The driver's release lacks a hook that shows how the transaction ends.
        RuntimeError: The caller is a forked child of the process that holds the lease, or an
            earlier transaction of this work was lost.
        ServerError: The lease database is unavailable. On SQLite, the exception is `sqlite3.Error`.
    """
    run_synchronously(protocol.fence(adapt(connection, is_async=False), held))


def seal(connection: object, held: Held) -> None:
    """Commit `fence` in an otherwise empty transaction, with the same exceptions.

    Call this function at the start of the work. When it returns, no earlier holder can commit
    another fenced transaction, so the work can safely read outside a fenced transaction. From then
    on, this worker also cannot write after a successor, even if the lease database is restored.

    Args:
        connection: A connection or session of the application's database.
        held: What the `hold` block or the queue's handler received.

    Raises:
        ValueError: A transaction is already open, including one on the connection to which a
            SQLAlchemy session is bound. A `sqlite3` connection with `autocommit=False` always has
            one, so that transaction is committed instead.
    """
    run_synchronously(protocol.seal(adapt(connection, is_async=False), held))


def record_once(connection: object, held: Held, step: str, *, skip_repeats: bool = False) -> bool:
    """Record a step in the current transaction, and return whether the caller should perform it.

    Call `fence` first, and make the step's writes in the same transaction. They then take effect
    once, however many attempts the job needs. The step's operation ID is the same in every attempt
    and after `retry`, and changes after `forget`.

    The first call of a hold creates the queue's tables in the lease database if
    necessary. An exception ends the transaction as in `fence`, whose exceptions can also occur.

    Args:
        connection: The connection or session that was given to `fence`.
        held: What a `hold` block with `once=True` or the queue's handler received.
        step: Identifies the step within the job, such as `f"order/{order.id}"`. It must be the same
            in every attempt, and must not be empty or contain NUL.
        skip_repeats: Return False for a step that this attempt has already used, instead of
            refusing it. Pass True if one item can appear twice, as in pages that overlap.

    Returns:
        False if any attempt has committed this step, and otherwise True.

    Raises:
        ValueError: The step was already used in this attempt, the transaction is not fenced, or
            the hold does not have `once=True`. A repeated step fails the work even if this is
            caught. After a rollback, the work can start again, and fails when it ends only if it
            has never reached a step that was rolled back.
        GiveUp: The step is new, but an earlier attempt's step was skipped; see
            `Held.require_replay`.
    """
    adapter = adapt(connection, is_async=False)
    return run_synchronously(protocol.record_once(adapter, held, step, skip_repeats=skip_repeats))


def prune(connection: object, *, before: float | timedelta, db: DatabaseArgument = None) -> int:
    """Delete old rows of `record_once` whose work is done or was forgotten.

    The rows of work that can still run are kept at any age, including those of jobs that were given
    up or cancelled. So are the rows that belong to another lease database. The function also
    deletes the fence rows of idle locks and of tasks' jobs that were removed whole, at any age.

    The function commits after every 500 rows. If a transaction is open, it uses that one instead,
    and the caller must commit.

    Args:
        connection: A connection or session of the application's database.
        before: Delete only rows that were recorded at least this many seconds ago. Restoring a
            backup of the lease database can run finished work again, so choose more than the age of
            your oldest backup plus the time that a job can take to finish.
        db: Path, URL or handle of the lease database. Defaults to the `LEASES_DB` environment
            variable.

    Returns:
        The number of rows that were deleted.

    Raises:
        FileNotFoundError: The lease database does not exist or, on PostgreSQL, has no lease tables.
    """
    return run_synchronously(pruning.prune(adapt(connection, is_async=False), before, db))

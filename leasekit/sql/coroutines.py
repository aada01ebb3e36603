"""Versions of the functions of `leasekit.sql` for asyncio.

    from leasekit.sql.coroutines import fence, record_once

    async with session.begin():
        await fence(session, held)
        for order in orders:
            if await record_once(session, held, f"order/{order.id}"):
                session.add(order)

`connection` is a `psycopg.AsyncConnection`, or a SQLAlchemy `AsyncConnection`, `AsyncSession` or
`async_scoped_session` that uses psycopg, asyncpg or aiosqlite. The behaviour and the exceptions are
those of the synchronous functions. Calls to the lease database run in a thread, so they do not
block the event loop. After a cancellation, the caller must roll back, as `async with` does.
"""

from datetime import timedelta

from leasekit.backends.handle import DatabaseArgument
from leasekit.holds.held import Held
from leasekit.records.jobs.new_jobs import check_new_jobs
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.sql import adding, protocol, pruning
from leasekit.sql.adapters import adapt

__all__ = ["add", "create_tables", "fence", "prune", "record_once", "seal"]


async def add(
    connection: object,
    *names: str,
    payload: object = None,
    queue: str = DEFAULT_QUEUE,
    delay: float | timedelta = 0.0,
    priority: int = 0,
    schema: str | None = None,
) -> int:
    """Add jobs in the current transaction, so that they exist if and only if it commits.

    Run nothing else on the connection until the call returns.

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
    """
    adapter = adapt(connection, is_async=True)
    options = check_new_jobs(names, payload, queue, delay, priority)
    return await adding.add_in_turn(adapter, names, options, schema)


async def create_tables(connection: object) -> None:
    """Create the tables `leases_fence` and `leases_operation`, unless they exist.

    Args:
        connection: A connection or session of the application's database.
    """
    await protocol.create_tables(adapt(connection, is_async=True))


async def fence(connection: object, held: Held) -> None:
    """Admit the current transaction only if this worker still holds its lease.

    Args:
        connection: A connection or session of the application's database.
        held: What the `hold` block or the queue's handler received.
    """
    await protocol.fence(adapt(connection, is_async=True), held)


async def seal(connection: object, held: Held) -> None:
    """Commit `fence` in an otherwise empty transaction.

    Args:
        connection: A connection or session of the application's database.
        held: What the `hold` block or the queue's handler received.
    """
    await protocol.seal(adapt(connection, is_async=True), held)


async def record_once(
    connection: object, held: Held, step: str, *, skip_repeats: bool = False
) -> bool:
    """Record a step in the current transaction, and return whether the caller should perform it.

    Args:
        connection: The connection or session that was given to `fence`.
        held: What a `hold` block with `once=True` or the queue's handler received.
        step: Identifies the step within the job.
        skip_repeats: Return False for a step that this attempt has already used.

    Returns:
        False if any attempt has committed this step, and otherwise True.
    """
    adapter = adapt(connection, is_async=True)
    return await protocol.record_once(adapter, held, step, skip_repeats=skip_repeats)


async def prune(
    connection: object, *, before: float | timedelta, db: DatabaseArgument = None
) -> int:
    """Delete old rows of `record_once` whose work is done or was forgotten.

    Args:
        connection: A connection or session of the application's database.
        before: Delete only rows that were recorded at least this many seconds ago.
        db: Path, URL or handle of the lease database. Defaults to the `LEASES_DB` environment
            variable.

    Returns:
        The number of rows that were deleted.
    """
    return await pruning.prune(adapt(connection, is_async=True), before, db)

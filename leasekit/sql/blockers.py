"""Find the PostgreSQL backends that may hold the lock on a fence row, after a wait timed out."""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from leasekit.sql import statements
from leasekit.sql.adapters.base import Adapter
from leases import raise_if_interrupt

TRANSACTION_IDS: Final = 2**32  # pg_locks shows only the low 32 bits of a transaction's ID
MAX_LISTED: Final = 5
QUERY_TIMEOUT: Final = "100ms"  # the `lock_timeout` of LIST_WRITERS


class Writer(NamedTuple):
    """A row of LIST_WRITERS. The server hides some columns from other roles."""

    pid: int | None  # None for a prepared transaction
    transaction_id: int
    state: str | None
    application: str | None
    address: str | None

    def __str__(self) -> str:
        details = [each for each in (self.state, self.address) if each]
        if self.application:
            details.append(repr(self.application))
        name = f"backend {self.pid}" if self.pid else "a prepared transaction"
        return f"{name} ({', '.join(details)})" if details else name


async def list_writers(adapter: Adapter) -> list[Writer]:
    """Return the other transactions that have locked any fence row, the longest idle first.

    Call this inside the savepoint of BEGIN_LOCK. It rolls back to that savepoint afterwards.
    """
    script = [statements.LOWER_TIMEOUT, statements.LIST_WRITERS]
    try:
        _, rows = await adapter.execute_all(script, {"timeout": QUERY_TIMEOUT})
    except Exception as error:  # a hosted server can deny access to pg_locks or pg_stat_activity
        raise_if_interrupt(error)
        # If the server has closed the connection, its reason becomes the context of this error.
        await adapter.execute(statements.ROLL_BACK_LOCK, {})
        return []
    await adapter.execute(statements.ROLL_BACK_LOCK, {})
    return [Writer(*row) for row in rows]


def has_any(writers: Sequence[Writer], transaction_ids: Iterable[int]) -> bool:
    """Return whether one of the writers runs one of the transactions."""
    found = {writer.transaction_id for writer in writers}
    return any(each % TRANSACTION_IDS in found for each in transaction_ids)


def describe(writers: Sequence[Writer]) -> str:
    """Name the writer that has the lock, or those that may have it."""
    if len(writers) < 2:
        return str(writers[0]) if writers else "an unidentified backend"
    listed = ", ".join(map(str, writers[:MAX_LISTED]))
    return f"one of {len(writers)} transactions, the longest idle first: {listed}"

"""Find the PostgreSQL backend that has the lock on a fence, after a wait for it has timed out."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from leasekit.backends.base import Parameters, Row
from leasekit.sql import statements
from leasekit.sql.adapters.base import Adapter
from leases import raise_if_interrupt

TRANSACTION_IDS: Final = 2**32  # pg_locks shows the lower half of an ID
MAX_LISTED: Final = 5
QUERY_TIMEOUT: Final = "100ms"  # the whole table can be locked


class Writer(NamedTuple):
    """A row of LIST_WRITERS. The server hides some columns from other roles."""

    pid: int | None  # None for a prepared transaction
    transaction_id: int
    age: int  # of that ID
    is_recent: bool | None  # whether the transaction began during the wait
    state: str | None
    application: str | None
    address: str | None

    def __str__(self) -> str:
        details = [os.fsdecode(each) for each in (self.state, self.address) if each]
        if self.application:
            details.append(repr(os.fsdecode(self.application)))
        name = f"backend {self.pid}" if self.pid else "a prepared transaction"
        return f"{name} ({', '.join(details)})" if details else name


async def list_writers(adapter: Adapter, waited_seconds: float) -> list[Writer]:
    """Return the other transactions that have a fence of any name, the longest idle first.

    Call this function and the next inside the savepoint of BEGIN_LOCK.
    """
    rows = await _select(adapter, statements.LIST_WRITERS, {"waited": f"{waited_seconds:.3f}s"})
    return [Writer(*row) for row in rows]


async def select_suspects(adapter: Adapter, name: str, writers: list[Writer]) -> list[Writer]:
    """Return those of the writers that can have the fence of `name`."""
    for (xmax_age,) in await _select(adapter, statements.GET_XMAX_AGE, {"name": name}):
        # xmax is the ID of the blocker or of its savepoint. If `fence` made the first write of the
        # transaction, those two are adjacent.
        older = [writer for writer in writers if writer.age >= xmax_age]
        for distance in 0, 1:
            if found := [writer for writer in older if writer.age == xmax_age + distance]:
                return found
        writers = older or writers
    return [writer for writer in writers if not writer.is_recent] or writers


async def _select(adapter: Adapter, template: str, parameters: Parameters) -> list[Row]:
    parameters = {**parameters, "timeout": QUERY_TIMEOUT}
    try:
        _, rows = await adapter.execute_all([statements.LOWER_TIMEOUT, template], parameters)
    except Exception as error:  # a hosting service can withhold the views
        raise_if_interrupt(error)
        # If the server has closed the connection, its reason becomes the context of this error.
        await adapter.execute(statements.ROLL_BACK_LOCK, {})
        return []
    await adapter.execute(statements.ROLL_BACK_LOCK, {})
    return rows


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

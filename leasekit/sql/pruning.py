"""Delete the recorded operations of work that can never be attempted again."""

from collections.abc import Callable
from datetime import timedelta
from functools import partial
lazy import asyncio

from leasekit.backends.base import Parameters, Row, clock, with_list
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate_existing
from leasekit.records.jobs.operations import read_installation, read_name_states
from leasekit.sql import statements
from leasekit.sql.adapters.base import Adapter
from leases import to_seconds


async def prune(adapter: Adapter, before: float | timedelta, db: DatabaseArgument) -> int:
    """Implement `leasekit.sql.prune`."""
    latest_ms = max(0, clock() - round(to_seconds("before", before) * 1000))
    backend = await _run_blocking(adapter, partial(locate_existing, db))
    installation = await _run_blocking(adapter, partial(read_installation, backend))
    if installation is None:
        return 0

    count = 0
    last_id = ""
    while page := await _list_page(adapter, installation, latest_ms, after=last_id):
        # Read the states after the rows. In the other order, a new generation would look obsolete.
        names = {name for _, name, _ in page}
        states = await _run_blocking(adapter, partial(read_name_states, backend, names))
        obsolete = {
            operation_id: name
            for operation_id, name, generation in page
            if name in states and not states[name].can_run(generation)
        }
        if obsolete:
            count += await adapter.join_or_commit(partial(_delete, adapter, obsolete))
        last_id = page[-1][0]
    return count


async def _list_page(
    adapter: Adapter, installation: str, latest_ms: int, *, after: str
) -> list[Row]:
    parameters: Parameters = {"installation": installation, "latest": latest_ms, "after": after}
    select = partial(adapter.execute, statements.LIST_OLD_OPERATIONS, parameters)
    return await adapter.join_or_commit(select)


async def _delete(adapter: Adapter, names_by_id: dict[str, str]) -> int:
    # A stale worker may be paused in a transaction that has passed `fence`. Wait for it, or its
    # `record_once` could find no row and repeat the step.
    names = set(names_by_id.values())
    if adapter.engine == "postgresql":
        await adapter.execute(statements.EXCLUDE_PRUNING, {})
        template, parameters = with_list(statements.SELECT_FENCES, names)
        await adapter.execute(f"{template} {statements.LOCK_IN_ORDER}", parameters)
    await adapter.execute(*with_list(statements.LOCK_FENCES, names))
    template, parameters = with_list(statements.DELETE_OPERATIONS, names_by_id)
    return len(await adapter.execute(f"{template} RETURNING 1", parameters))


async def _run_blocking[Result](adapter: Adapter, operation: Callable[[], Result]) -> Result:
    """Read the lease database, without blocking the event loop if there is one."""
    if not adapter.is_async:
        return retry_briefly(operation)
    return await asyncio.to_thread(retry_briefly, operation)

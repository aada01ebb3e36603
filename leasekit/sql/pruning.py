"""Delete the operation and fence rows that no work needs any more; see `leasekit.sql.prune`."""

from collections.abc import Callable
from datetime import timedelta
from functools import partial
lazy import asyncio

from leasekit.backends.base import Backend, Parameters, Row, clock, with_list
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate_existing
from leasekit.records.generated_names import GENERATION, MARK, has_generated_form
from leasekit.records.jobs.operations import NameState, read_installation, read_name_states
from leasekit.records.tasks.sql import LIST_LOCKS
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
            if _is_obsolete(generation, states.get(name))
        }
        if obsolete:
            count += await adapter.join_or_commit(partial(_delete, adapter, obsolete))
        last_id = page[-1][0]
    return count + await _prune_fences(adapter, backend)


def _is_obsolete(generation: str, state: NameState | None) -> bool:
    """Return whether the work that recorded an operation in `generation` can never run again.

    `state` is None if the name has no lease. If the library generated the name, that means that the
    job was removed. Any other name has lost its lease in a restore, and its work can run again.
    """
    return generation == GENERATION if state is None else not state.can_run(generation)


async def _prune_fences(adapter: Adapter, backend: Backend) -> int:
    """Delete the fence rows of removed jobs and of idle locks. A later `fence` adds them again."""
    count = 0
    last_name = ""
    patterns = {"job": f"%{MARK}%", "lock": f"{statements.LOCK_PREFIX}%"}
    while page := await adapter.join_or_commit(
        partial(adapter.execute, statements.LIST_FENCES, {"after": last_name, **patterns})
    ):
        names = [name for (name,) in page]
        if unused := await _run_blocking(adapter, partial(_find_unused, backend, names)):
            count += await adapter.join_or_commit(partial(_delete_fences, adapter, unused))
        last_name = names[-1]
    return count


def _find_unused(backend: Backend, names: list[str]) -> set[str]:
    prefix = statements.LOCK_PREFIX
    locks = {name.removeprefix(prefix) for name in names if name.startswith(prefix)}
    jobs = {name for name in names if has_generated_form(name) and not name.startswith(prefix)}
    if locks:
        locks -= {name for (name,) in backend.read(with_list(LIST_LOCKS, locks)).results[0]}
    if jobs:
        jobs -= read_name_states(backend, jobs).keys()
    return jobs | {prefix + lock for lock in locks}


async def _delete_fences(adapter: Adapter, names: set[str]) -> int:
    """Delete the fence rows of `names`, and return their number.

    On PostgreSQL, skip the rows that are locked, because waiting could deadlock with `fence`.
    """
    select, parameters = with_list(statements.SELECT_FENCES, names)
    if adapter.engine == "postgresql":
        select += " FOR UPDATE SKIP LOCKED"
    return len(await adapter.execute(statements.DELETE_FENCES.format(select), parameters))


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

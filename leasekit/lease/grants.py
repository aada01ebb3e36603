"""The transactions that start and end a lease outside the queue.

They do the work of `leases.take_over` and `Leases.release`, which cannot include an event because
on PostgreSQL they commit on their own.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime, timezone
from typing import Final

from leasekit.backends.base import MAX_CONFLICTS, Query, Row, RowUpdate, Session, clock
from leasekit.errors import Done, Taken, TransactionConflict
from leasekit.events.model import NewEvent, start_event
from leasekit.events.recorder import recorder_for
from leases import Lease, LeaseRow, next_epoch

GET_LEASE_AND_FENCE: Final = """
SELECT coalesce(owner, ''), coalesce(lease.epoch, 0), coalesce(deadline, 0), result,
    coalesce(fence, 0)
FROM (SELECT 1) AS only_row
LEFT JOIN lease ON lease.resource = {name} LEFT JOIN sink ON sink.resource = {name}
"""
SEAL: Final = RowUpdate("""
INSERT INTO sink VALUES (?, ?, 0, 0, NULL)
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence WHERE sink.fence < excluded.fence
""")
GRANT: Final = RowUpdate("""
INSERT INTO lease VALUES (?, ?, ?, ?, NULL)
ON CONFLICT (resource) DO UPDATE
SET owner = excluded.owner, epoch = excluded.epoch, deadline = excluded.deadline
WHERE lease.result IS NULL AND (lease.epoch, lease.deadline) = (?, ?)
""")
# An expired lease is released too, so that the next claim does not count as a takeover.
RELEASE: Final = """
UPDATE lease SET deadline = 0
WHERE resource = {resource} AND owner = {owner} AND epoch = {epoch} AND result IS NULL
"""


def claim(
    session: Session, resource: str, owner: str, ttl_ms: int, *, is_recorded: bool
) -> tuple[Lease, NewEvent]:
    """Claim `resource` and seal the sink atomically. Raise Taken or Done unless it is free.

    Return the lease, with a deadline by this machine's clock, and the event for its start.
    """
    query: Query = GET_LEASE_AND_FENCE, {"name": resource}
    now, ((row,),) = session.read(query)
    *_, result, _fence = row
    if result is not None:  # the caller may be repeating a hold whose completion got no reply
        now, ((row,),) = session.read_replicated(query)
    _require_free(session, resource, row, now)  # a refused claim takes no write lock
    recorder = recorder_for(session) if is_recorded else None
    for _ in range(MAX_CONFLICTS):
        started_ms = clock()  # so that a slow call makes the lease seem to end sooner
        with suppress(TransactionConflict):
            with session.transaction(query) as transaction:
                now, ((row,),) = transaction.now, transaction.results
                old, fence = _require_free(session, resource, row, now)
                epoch = next_epoch(resource, old.epoch, fence)
                new = LeaseRow(resource, owner, epoch, now + ttl_ms, None)
                # The queue updates the rows in the same order, which prevents deadlocks.
                transaction.update_rows(SEAL, [(resource, epoch)])
                granted = resource, owner, epoch, new.deadline, old.epoch, old.deadline
                transaction.update_rows(GRANT, [granted])
                event = start_event(old, new, now)
                if recorder:
                    recorder.add(transaction, [event])
            return Lease(resource, owner, epoch, started_ms + ttl_ms), event
    raise TransactionConflict


def release(session: Session, lease: Lease, ending: NewEvent | None) -> None:
    """Release a lease unless it was superseded or completed. Record `ending` in either case."""
    recorder = recorder_for(session) if ending else None
    with session.transaction() as transaction:
        transaction.execute(RELEASE, lease._asdict())
        if recorder and ending:
            recorder.add_ending(transaction, ending)


def _require_free(session: Session, resource: str, row: Row, now: int) -> tuple[LeaseRow, int]:
    """Return the lease and the fence in a row of GET_LEASE_AND_FENCE, or raise Taken or Done."""
    owner, epoch, deadline, result, fence = row
    if result is not None:
        raise Done(resource, result)
    if deadline > now:
        local_deadline = deadline - now + clock() if session.backend.is_server else deadline
        raise Taken(resource, owner, _to_datetime(local_deadline))
    return LeaseRow(resource, owner, epoch, deadline, None), fence


def _to_datetime(deadline_ms: int) -> datetime:
    try:
        return datetime.fromtimestamp(deadline_ms / 1000, timezone.utc).astimezone()
    except (OverflowError, ValueError, OSError):  # a low-level caller used other ticks
        return datetime.max.replace(tzinfo=timezone.utc)

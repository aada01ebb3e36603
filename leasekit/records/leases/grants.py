"""The transactions that read, grant, renew and release leases outside those of the queue.

A `LeaseRow` has the database's clock, as `rules` does. A `Lease` has this machine's. Its deadline
counts from before the call, so that a slow call cannot overstate it.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, cast
lazy import json

from leasekit.backends.base import Parameters, Query, Row, Session, Transaction, clock
from leasekit.backends.retry import ConflictLimit, transact
from leasekit.errors import Done, Taken
from leasekit.records.events.model import NewEvent, start_event
from leasekit.records.events.recorder import recorder_for
from leasekit.records.leases import rules, statements
from leases import Lease, LeaseRow, SinkRow, next_epoch, raise_if_interrupt

if TYPE_CHECKING:  # it needs a driver
    from leasekit.backends.postgres.session import PostgresSession

GET_LEASE: Final = "SELECT owner, epoch, deadline, result FROM lease WHERE resource = {name}"
READ_LEASE: Final = "{frequent} " + GET_LEASE  # for each hold, and each fenced transaction
LOCK_SINK: Final = "SELECT fence, epoch, seq, value FROM sink WHERE resource = {name} {for_update}"
FROM_NAME: Final = """
FROM (SELECT 1) AS only_row
LEFT JOIN lease ON lease.resource = {name} LEFT JOIN sink ON sink.resource = {name}
"""
GET_LEASE_AND_FENCE: Final = f"""{{frequent}}
SELECT coalesce(owner, ''), coalesce(lease.epoch, 0), coalesce(deadline, 0), result,
    coalesce(fence, 0), {statements.FLOOR} {FROM_NAME}
"""


def read_lease(session: Session, resource: str) -> tuple[LeaseRow, int]:
    """Return the row of a lease, and the milliseconds until it expires."""
    now, (rows,) = session.read((READ_LEASE, {"name": resource}))
    row = parse_lease(resource, rows)
    return row, row.deadline - now


def read_lease_and_fence(session: Session, resource: str) -> tuple[LeaseRow, int]:
    """Return the row of a lease, and the fence of its sink."""
    row, sink, _ = _parse(resource, session.read((GET_LEASE_AND_FENCE, {"name": resource})).results)
    return row, sink.fence


def parse_lease(resource: str, rows: list[Row]) -> LeaseRow:
    """Parse GET_LEASE. A row that does not exist has zeros."""
    return LeaseRow(resource, *rows[0]) if rows else LeaseRow(resource, "", 0, 0, None)


def claim(
    session: Session, resource: str, owner: str, ttl_ms: int, *, is_recorded: bool
) -> tuple[Lease, NewEvent]:
    """Claim `resource` and seal the sink atomically. Raise Taken or Done unless it is free.

    Return the lease and the event for its start.
    """

    def grant(old: LeaseRow, sink: SinkRow, floor: int, now: int) -> tuple[LeaseRow, SinkRow]:
        if granted := rules.grant(old, sink, owner, now, ttl_ms, floor):
            return granted
        if old.result is not None:
            raise Done(resource, old.result)
        offset_ms = clock() - now if session.backend.is_server else 0
        raise Taken(resource, old.owner, _to_datetime(old.deadline + offset_ms))

    query: Query = GET_LEASE_AND_FENCE, {"name": resource}
    now, results = session.read(query)
    row, *_ = _parse(resource, results)
    if row.result is not None:  # the caller may be repeating a hold whose completion got no reply
        now, results = session.read_replicated(query)
    grant(*_parse(resource, results), now)  # a refused claim takes no write lock
    recorder = recorder_for(session) if is_recorded else None
    limit = ConflictLimit()
    while True:
        deadline = clock() + ttl_ms
        with limit, session.transaction(query) as transaction:
            old, sink, floor = _parse(resource, transaction.results)
            new, sealed = grant(old, sink, floor, transaction.now)
            statements.seal_and_save(transaction, old, new, sealed)
            event = start_event(old, new, transaction.now)
            if recorder:
                recorder.add(transaction, [event])
            return Lease(resource, owner, new.epoch, deadline), event


def release(session: Session, lease: Lease, ending: NewEvent | None) -> None:
    """Release a lease unless it was superseded or completed. Record `ending` in either case."""
    recorder = recorder_for(session) if ending else None

    def apply(transaction: Transaction) -> None:
        row = parse_lease(lease.resource, transaction.results[0])
        released = rules.release(row, lease)
        statements.save(transaction, [(row, released)])
        if recorder and ending and released == row:  # an earlier commit may have recorded it
            recorder.add_ending(transaction, ending)
        elif recorder and ending:
            recorder.add(transaction, [ending])

    transact(session, [(READ_LEASE, {"name": lease.resource})], apply)


def _parse(resource: str, results: list[list[Row]]) -> tuple[LeaseRow, SinkRow, int]:
    """Parse GET_LEASE_AND_FENCE, with the floor. Of the sink's row, only the fence is known."""
    (((*lease, fence, floor),),) = results
    return LeaseRow(resource, *lease), SinkRow(resource, fence, 0, 0, None), floor


def _to_datetime(deadline_ms: int) -> datetime:
    try:
        return datetime.fromtimestamp(deadline_ms / 1000, UTC).astimezone()
    except (OverflowError, ValueError, OSError) as error:  # a low-level caller used other ticks
        raise_if_interrupt(error)
        return datetime.max.replace(tzinfo=UTC)


def renew(session: Session, lease: Lease, ttl_ms: int) -> Lease | None:
    """Extend a lease, or return None unless it is current and unexpired.

    SQLite need not sync this: a power failure that undoes the renewal also kills the holder.
    """
    name, owner, epoch, _ = lease
    renewed = lease._replace(deadline=clock() + ttl_ms)
    parameters: Parameters = {"name": name, "owner": owner, "epoch": epoch, "ttl_ms": ttl_ms}
    return renewed if session.write_unsynced(statements.RENEW, parameters) else None


def reclaim(session: Session, leases: Sequence[Lease], ttl_ms: int) -> list[Lease]:
    """Claim expired leases again in one commit. Return the new ones, whose epochs are one higher.

    Skip a lease that is unexpired, completed or superseded.
    """
    session.check_standbys()
    deadline = clock() + ttl_ms

    def apply(transaction: Transaction) -> list[Lease]:
        changes = []
        for lease, rows in zip(leases, transaction.results, strict=True):
            old = parse_lease(lease.resource, rows)
            if new := rules.reclaim(old, lease, transaction.now, ttl_ms):
                changes.append((old, new))
        statements.save(transaction, changes)
        return [Lease(new.resource, new.owner, new.epoch, deadline) for _, new in changes]

    return transact(session, [(GET_LEASE, {"name": each.resource}) for each in leases], apply)


def renew_unlocked(session: Session, leases: Sequence[Lease], ttl_ms: int) -> Iterable[Lease]:
    """Like `renew` for each lease, but skip the rows that are locked. Only a server has any."""
    if not session.backend.is_server:
        return filter(None, (renew(session, lease, ttl_ms) for lease in leases))
    epochs = {lease: lease.epoch for lease in leases}
    return _extend(session, statements.RENEW_UNLESS_LOCKED, epochs, ttl_ms)


def reclaim_unlocked(session: Session, leases: Sequence[Lease], ttl_ms: int) -> list[Lease]:
    """Like `reclaim`, but skip the rows that are locked."""
    if not session.backend.is_server:
        return reclaim(session, leases, ttl_ms)
    epochs = {lease: next_epoch(lease.resource, lease.epoch) for lease in leases}
    session.check_standbys()
    return _extend(session, statements.RECLAIM_UNLESS_LOCKED, epochs, ttl_ms)


def _extend(
    session: Session, statement: str, new_epochs: Mapping[Lease, int], ttl_ms: int
) -> list[Lease]:
    deadline = clock() + ttl_ms
    records = [{**lease._asdict(), "new_epoch": epoch} for lease, epoch in new_epochs.items()]
    leases = json.dumps(records, ensure_ascii=False)
    query: Query = statement, {"leases": leases, "count": len(records), "ttl_ms": ttl_ms}
    rows = cast("PostgresSession", session).write_and_commit(query)
    return [Lease(name, owner, epoch, deadline) for name, owner, epoch in rows]

"""The transactions that grant, renew and release leases outside the queue's own transactions.

`leases.take_over` and `Leases.release` cannot serve here. On PostgreSQL they commit on their own,
so they could not include an event.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Final, cast

from leasekit.backends.base import Query, Row, Session, Transaction, clock
from leasekit.backends.retry import ConflictLimit, transact
from leasekit.errors import Done, Taken
from leasekit.records.events.model import NewEvent, start_event
from leasekit.records.events.recorder import recorder_for
from leasekit.records.leases import rules, statements
from leases import Lease, LeaseRow, SinkRow, next_epoch, raise_if_interrupt
lazy from leasekit.backends.postgres.session import PostgresSession

GET_LEASE: Final = "SELECT owner, epoch, deadline, result FROM lease WHERE resource = {name}"
FROM_NAME: Final = """
FROM (SELECT 1) AS only_row
LEFT JOIN lease ON lease.resource = {name} LEFT JOIN sink ON sink.resource = {name}
"""
GET_LEASE_AND_FENCE: Final = f"""
SELECT coalesce(owner, ''), coalesce(lease.epoch, 0), coalesce(deadline, 0), result,
    coalesce(fence, 0), {statements.FLOOR} {FROM_NAME}
"""


def claim(
    session: Session, resource: str, owner: str, ttl_ms: int, *, is_recorded: bool
) -> tuple[Lease, NewEvent]:
    """Claim `resource` and seal the sink atomically. Raise Taken or Done unless it is free.

    Return the lease, with a deadline by this machine's clock, and the event for its start.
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
        deadline = clock() + ttl_ms  # read first, so that a slow call cannot overstate it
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
        rows = [LeaseRow(lease.resource, *columns) for columns in transaction.results[0]]
        statements.save(transaction, [(row, rules.release(row, lease)) for row in rows])
        if recorder and ending:
            recorder.add_ending(transaction, ending)

    transact(session, [(GET_LEASE, {"name": lease.resource})], apply)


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


def renew_unlocked(session: Session, leases: Sequence[Lease], ttl_ms: int) -> Iterable[Lease]:
    """Renew the leases that are held and whose rows are not locked, and yield the renewed ones.

    SQLite has no row locks, and needs no sync for a renewal, so it renews them one by one.
    """
    if session.backend.is_server:
        epochs = {lease: lease.epoch for lease in leases}
        return _extend(session, statements.RENEW_UNLESS_LOCKED, epochs, ttl_ms)
    return filter(None, (session.leases.renew(each, now=clock(), ttl=ttl_ms) for each in leases))


def reclaim_unlocked(session: Session, leases: Sequence[Lease], ttl_ms: int) -> list[Lease]:
    """Claim expired leases again in one commit. Return the new ones, whose epochs are one higher.

    Skip a lease that is unexpired, completed or superseded, or whose row is locked.
    """
    if session.backend.is_server:
        epochs = {lease: next_epoch(lease.resource, lease.epoch) for lease in leases}
        cast("PostgresSession", session).leases.check_standbys()
        return _extend(session, statements.RECLAIM_UNLESS_LOCKED, epochs, ttl_ms)
    table = session.leases
    with session.transaction() as transaction:
        claimed = [
            table.claim(lease.resource, lease.owner, now=transaction.now, ttl=ttl_ms)
            for lease in leases
            if (row := table.get(lease.resource)) and rules.is_same_grant(row, lease)
        ]
    return list(filter(None, claimed))


def _extend(
    session: Session, statement: str, new_epochs: Mapping[Lease, int], ttl_ms: int
) -> list[Lease]:
    deadline = clock() + ttl_ms  # read first, so that a slow call cannot overstate it
    records = [{**lease._asdict(), "new_epoch": epoch} for lease, epoch in new_epochs.items()]
    leases = json.dumps(records, ensure_ascii=False)
    query: Query = statement, {"leases": leases, "count": len(records), "ttl_ms": ttl_ms}
    rows = cast("PostgresSession", session).write_and_commit(query)
    return [Lease(name, owner, epoch, deadline) for name, owner, epoch in rows]

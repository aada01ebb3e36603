"""Every decision of a hold or the queue to change a lease or its sink row, as pure functions.

`leasekit.records.leases.statements` stores a decision only if the rows are still as they were read.
A row that does not exist is passed with zeros. Times are in milliseconds, by the database's clock.
"""

from typing import Final

from leasekit.errors import Cancelled
from leasekit.records.generated_names import has_generated_form
from leases import LARGEST, Lease, LeaseLost, LeaseRow, SinkRow, next_epoch

CANCEL_OWNER: Final = "leases cancel"  # lets a holder distinguish a cancellation from a takeover
LOCK_OWNER: Final = "the next holder of its lock"
DEFAULT_RESULT: Final = "done"  # recorded for work that wrote no value to the sink


def is_same_grant(row: LeaseRow, lease: Lease) -> bool:
    """Return whether no claim has replaced `lease` in its row. The lease may have expired."""
    return row.epoch == lease.epoch and row.owner == lease.owner


def is_current(row: LeaseRow, lease: Lease) -> bool:
    """Return whether `lease` is neither replaced nor completed. It may have expired."""
    return is_same_grant(row, lease) and row.result is None


def loss_error(lease: Lease, row: LeaseRow | None) -> LeaseLost:
    """Return the exception for a lease that `row` has replaced."""
    error_type = Cancelled if row and row.owner == CANCEL_OWNER else LeaseLost
    return error_type(lease.resource, lease.epoch, row.epoch if row else 0)


def is_fenced_off(row: LeaseRow, sink: SinkRow) -> bool:
    """Return whether the sink rejects the writes of the latest lease."""
    return sink.fence > row.epoch


def grant(
    row: LeaseRow,
    sink: SinkRow,
    owner: str,
    now: int,
    ttl_ms: int,
    floor: int,
    *,
    is_generated: bool = False,
) -> tuple[LeaseRow, SinkRow] | None:
    """Lease a free name with a new epoch, and seal the sink. Return None if it is held or done.

    `floor` exceeds the epochs that a restore has lost, or is 0. `is_generated` says that the
    library has made up the name for this job, so that no removed job can have had it.
    """
    if row.deadline > now or row.result is not None:
        return None
    if row.epoch == 0 and not is_generated and has_generated_form(row.resource):
        floor = max(floor, now)
    epoch = next_epoch(row.resource, row.epoch, max(sink.fence, floor))
    sealed = SinkRow(row.resource, epoch, sink.epoch, sink.seq, sink.value)
    return LeaseRow(row.resource, owner, epoch, now + ttl_ms, None), sealed


def reclaim(row: LeaseRow, lease: Lease, now: int, ttl_ms: int) -> LeaseRow | None:
    """Give a current lease that has expired the next epoch. Return None for any other.

    The sink is not sealed, because the work still writes with its initial epoch.
    """
    if not is_current(row, lease) or row.deadline > now:
        return None
    return row._replace(epoch=next_epoch(row.resource, row.epoch), deadline=now + ttl_ms)


def release(row: LeaseRow, lease: Lease) -> LeaseRow:
    """End a current lease. After an expiry, this keeps the next claim from being a takeover."""
    return row._replace(deadline=0) if is_current(row, lease) else row


def complete(row: LeaseRow, lease: Lease, result: str, now: int) -> LeaseRow | None:
    """Record the result of a lease. Return None unless it is current and unexpired."""
    if not is_current(row, lease) or row.deadline <= now:
        return None
    return LeaseRow(row.resource, row.owner, row.epoch, row.deadline, result)


def write_and_complete(
    row: LeaseRow, sink: SinkRow, lease: Lease, initial_epoch: int, now: int
) -> tuple[LeaseRow, SinkRow]:
    """Store a job's value and complete its lease. Raise LeaseLost if the worker is stale.

    An expired lease that no other worker has claimed is first claimed again.
    """
    if not is_current(row, lease) or is_fenced_off(row, sink):
        raise LeaseLost(lease.resource, lease.epoch, row.epoch)
    name, owner, epoch, deadline, _ = row
    if deadline <= now:
        epoch, deadline = _next_or_last_epoch(row, sink), now + 1
    value = result_of(sink, initial_epoch)
    return LeaseRow(name, owner, epoch, deadline, value), write(sink, epoch, value)


def write(sink: SinkRow, epoch: int, value: str) -> SinkRow:
    """Store the value of a lease that is not fenced off, unless it has written in that epoch."""
    return sink if sink.epoch == epoch else SinkRow(sink.resource, epoch, epoch, 0, value)


def result_of(sink: SinkRow, initial_epoch: int) -> str:
    """Return the value that the work wrote to the sink, or DEFAULT_RESULT if it wrote none."""
    value = sink.value if sink.epoch >= initial_epoch else None
    return DEFAULT_RESULT if value is None else value


def revoke(row: LeaseRow, sink: SinkRow, owner: str = CANCEL_OWNER) -> tuple[LeaseRow, SinkRow]:
    """Fence off the holder of a name that is not done, and leave the name free."""
    epoch = _next_or_last_epoch(row, sink)
    return LeaseRow(row.resource, owner, epoch, 0, None), sink._replace(fence=epoch)


def _next_or_last_epoch(row: LeaseRow, sink: SinkRow) -> int:
    """Return an epoch with which to end a lease. The last one is safe, because none can follow."""
    try:
        return next_epoch(row.resource, row.epoch, sink.fence)
    except OverflowError:
        return LARGEST

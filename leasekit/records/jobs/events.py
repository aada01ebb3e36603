"""The events of a job's transitions, as pure functions."""

from collections.abc import Callable
from typing import Final

from leasekit.backends.base import worker_id
from leasekit.records.events.model import REOPENED_DETAIL, JobKind, NewEvent, start_event
from leasekit.records.jobs.transitions import AttemptState, JobRecord
from leases import LeaseRow

FINAL_KINDS: Final[dict[str, JobKind]] = {"given up": "given_up", "unknown": "unknown"}

Describe = Callable[[JobRecord, JobRecord], list[NewEvent]]  # takes a job before and after


def claim_event(old: JobRecord, new: JobRecord, now: int) -> NewEvent:
    """Return the event for the start of an attempt."""
    event = start_event(old.lease, new.lease, now)
    if event.kind == "taken_over":
        return event
    if old.attempt is not AttemptState.ENDED:  # `reconcile` or a hold has ended its lease
        worker = old.worker or "a worker"
        return event._replace(kind="taken_over", detail=f"from {worker}, whose lease had ended")
    return event if new.attempts == 1 else event._replace(detail=f"attempt {new.attempts}")


def final_event(job: JobRecord) -> NewEvent:
    """Return the event for a job that this process gave up or made unknown."""
    detail = job.reason.text or ""
    return NewEvent(job.name, job.epoch, worker_id(), FINAL_KINDS[job.state], detail)


def describe_cancel(old: JobRecord, new: JobRecord) -> list[NewEvent]:
    """Return the event for `cancel`, unless the job was done or already cancelled."""
    if new.state != "cancelled" or (old.state == "cancelled" and old.lease.deadline == 0):
        return []
    return [cancel_event(old.lease)]


def cancel_event(lease: LeaseRow) -> NewEvent:
    """Return the event for cancelling the name of a lease, given as it was before."""
    detail = f"revoked the lease of {lease.owner}" if lease.deadline else ""
    return NewEvent(lease.resource, lease.epoch, worker_id(), "cancelled", detail)


def describe_revival(old: JobRecord, new: JobRecord) -> list[NewEvent]:
    """Return the event for a job that is open again because an attempt was uncounted."""
    events = describe_retry(old, new) if old.state == "given up" else []
    return [event._replace(detail=REOPENED_DETAIL) for event in events]


def describe_retry(old: JobRecord, new: JobRecord) -> list[NewEvent]:
    """Return the event for `retry`, if it changed the job."""
    if new == old or new.state != "open":
        return []
    detail = "attempt count reset" if old.state == "open" else f"it was {old.state}"
    return [NewEvent(old.name, old.lease.epoch, worker_id(), "retried", detail)]

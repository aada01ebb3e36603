"""The events of a job's transitions, as pure functions."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from leasekit.backends.base import worker_id
from leasekit.events.model import (
    REOPENED_DETAIL,
    EndingKind,
    JobKind,
    NewEvent,
    describe_rejection,
    start_event,
)
from leasekit.jobs.transitions import JobRecord
from leasekit.lease.client import CANCEL_OWNER
from leases import Lease, LeaseRow

FINAL_KINDS: Final[dict[str, JobKind]] = {"given up": "given_up", "unknown": "unknown"}

# Takes a job before and after a transaction, or None twice if the name is not a job.
Describe = Callable[[JobRecord | None, JobRecord | None], list[NewEvent]]


class Ending(NamedTuple):
    """How an attempt ended, provided that it was still the job's latest one."""

    claimed: JobRecord  # as the attempt's claim stored it
    lease: Lease  # its last lease
    kind: EndingKind
    detail: str
    has_output: bool = False
    published: str = ""  # the name of the output file, if it was replaced
    traceback: str = ""

    def event(self) -> NewEvent:
        """Return the event for this ending."""
        job = self.claimed
        return NewEvent(
            job.name, job.epoch, job.lease.owner, self.kind, self.detail, self.traceback
        )

    def rejection(self, job: JobRecord | None) -> NewEvent:
        """Return the event for a superseded attempt, given the job as it is stored now."""
        detail = describe_rejection(
            is_cancelled=job is not None and job.lease.owner == CANCEL_OWNER,
            has_output=self.has_output,
            published=self.published,
        )
        return self.event().with_kind("rejected", detail)

    def describe(self, old: JobRecord | None, new: JobRecord | None) -> list[NewEvent]:
        """Return the event that ends the attempt, followed by any that ends the job.

        The event is a rejection unless the attempt's transition, which releases the lease, applied.
        """
        if old is None or new is None or not new.was_released_by(self.lease):
            # A timeout stops the renewal, so it explains the loss.
            return [self.event() if self.kind == "timed_out" else self.rejection(new)]
        if new.state != old.state and new.state in FINAL_KINDS:
            return [self.event(), final_event(new)]
        return [self.event()]


def claim_event(old: JobRecord, new: JobRecord, now: int) -> NewEvent:
    """Return the event for the start of an attempt."""
    event = start_event(old.lease, new.lease, now)
    if event.kind == "taken_over":
        return event
    if old.worker:  # `reconcile` or a hold has ended the lease of an unfinished attempt
        return event.with_kind("taken_over", f"from {old.worker}, whose lease had ended")
    return event if new.attempts == 1 else event.with_kind("started", f"attempt {new.attempts}")


def final_event(job: JobRecord) -> NewEvent:
    """Return the event for a job that this process gave up or made unknown."""
    return NewEvent(job.name, job.epoch, worker_id(), FINAL_KINDS[job.state], job.reason or "")


def describe_cancel(old: JobRecord | None, new: JobRecord | None) -> list[NewEvent]:
    """Return the event for `cancel`, unless the job was done or already cancelled."""
    if old is None or new is None or new.state != "cancelled":
        return []
    if old.state == "cancelled" and old.lease.deadline == 0:
        return []
    return [cancel_event(old.lease)]


def cancel_event(lease: LeaseRow) -> NewEvent:
    """Return the event for cancelling the name of a lease, given as it was before."""
    detail = f"revoked the lease of {lease.owner}" if lease.deadline else ""
    return NewEvent(lease.resource, lease.epoch, worker_id(), "cancelled", detail)


def describe_revival(old: JobRecord | None, new: JobRecord | None) -> list[NewEvent]:
    """Return the event for a job that is open again because an attempt was uncounted."""
    events = describe_retry(old, new) if old and old.state == "given up" else []
    return [event._replace(detail=REOPENED_DETAIL) for event in events]


def describe_retry(old: JobRecord | None, new: JobRecord | None) -> list[NewEvent]:
    """Return the event for `retry`, if it changed the job."""
    if old is None or new is None or new == old or new.state != "open":
        return []
    detail = "attempt count reset" if old.state == "open" else f"it was {old.state}"
    return [NewEvent(old.name, old.lease.epoch, worker_id(), "retried", detail)]

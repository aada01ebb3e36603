"""Decide what the end of an attempt does to its job, in one pure function.

`decide` first finds whether the attempt still owns the job, because only the latest attempt can
change it. It then weighs the verdict against what is stored, and applies that row of RULES.
Applying an ending twice, after a lost reply, equals applying it once.
"""

import zlib
from collections.abc import Sequence
from enum import Enum, auto
from typing import Final, Literal, NamedTuple

from leasekit.records.events.model import (
    OUTPUT_TAKEN_DETAIL,
    EndingKind,
    NewEvent,
    describe_rejection,
)
from leasekit.records.jobs import blocked, transitions
from leasekit.records.jobs.events import FINAL_KINDS, describe_revival, final_event
from leasekit.records.jobs.outcomes import (
    HELD_UP_TEXT,
    NO_REASON,
    NO_RESULT,
    Reason,
    ReasonKind,
    Verdict,
    VerdictKind,
)
from leasekit.records.jobs.progress import Progress
from leasekit.records.jobs.selection import GiveUpHook
from leasekit.records.jobs.transitions import JobRecord, OpenIntent
from leasekit.records.leases.rules import CANCEL_OWNER, is_same_grant
from leasekit.util.text import storable_text
from leases import Lease, LeaseRow

FAULT_DELAY_MS: Final = 1000  # so that no fault requeues a job in a tight loop
OWN_LOCK_NOTE: Final = "; check whether the job locks that database"
HELD_UP_AGAIN_REASON: Final = f"{HELD_UP_TEXT} again{OWN_LOCK_NOTE}"
OPEN_INTENT_NOTE: Final = "; it counts as a failure because an effect's outcome is unknown"
HANDLER_FAILURES: Final = VerdictKind.FAILED, VerdictKind.GAVE_UP, VerdictKind.LACKS_RESULT
LOCK_WAITS: Final = VerdictKind.BLOCKED, VerdictKind.LOCKED
OUTPUT_LOST: Final = Verdict(VerdictKind.OUTPUT_LOST, "lost the lease on the output file")


class Rule(NamedTuple):
    """What a kind of verdict does. A counted attempt that leaves the job open gets a backoff."""

    state: Literal["done", "open", "given up", "cancelled", "running"]
    event: EndingKind | None
    is_counted: bool = False
    delay_ms: int = 0  # without a delay, a job keeps its turn
    prefix: str = ""  # precedes the reason in the event


_REQUEUE_LATER: Final = Rule("open", "requeued", delay_ms=FAULT_DELAY_MS)
_REQUEUE_FOR_OUTAGE: Final = _REQUEUE_LATER._replace(prefix="stopped by a database outage: ")
RULES: Final = {
    VerdictKind.SUCCEEDED: Rule("done", "succeeded", is_counted=True),
    VerdictKind.FAILED: Rule("open", "failed", is_counted=True),
    VerdictKind.GAVE_UP: Rule("given up", "failed", is_counted=True),
    VerdictKind.LACKS_RESULT: Rule("given up", "failed", is_counted=True),
    VerdictKind.POSTPONED: Rule("open", "requeued", delay_ms=1),
    VerdictKind.TIMED_OUT: Rule("open", "timed_out", is_counted=True),
    VerdictKind.TIMED_OUT_IN_OUTAGE: _REQUEUE_FOR_OUTAGE,
    VerdictKind.OUTAGE: _REQUEUE_FOR_OUTAGE,
    VerdictKind.BLOCKED: _REQUEUE_LATER,
    VerdictKind.LOCKED: _REQUEUE_LATER,
    VerdictKind.OUTPUT_LOST: _REQUEUE_LATER,
    VerdictKind.OWN_HOLD: _REQUEUE_LATER._replace(prefix="an earlier attempt has its hold: "),
    VerdictKind.STOPPED: Rule("open", "requeued"),
    VerdictKind.STOPPED_OFF_PATH: Rule("open", "requeued"),
    VerdictKind.DEFERRED: Rule("open", "requeued", delay_ms=1, prefix=f"{OUTPUT_TAKEN_DETAIL}: "),
    VerdictKind.LOOP_BLOCKED: _REQUEUE_LATER,
    VerdictKind.OUTPUT_TAKEN: _REQUEUE_LATER._replace(prefix=f"{OUTPUT_TAKEN_DETAIL}: "),
    VerdictKind.SETUP_FAILED: _REQUEUE_LATER._replace(prefix="cannot set up the output: "),
    VerdictKind.INVALID: Rule("given up", "failed"),
    VerdictKind.SKIPPED: Rule("cancelled", "skipped"),
    VerdictKind.PROVISIONAL: Rule("running", None),
}


class RefusedHold(NamedTuple):
    """The `Taken` with which an attempt has failed."""

    owner: str
    name: str
    remaining_ms: int  # of that owner's lease

    def to_entry(self) -> str:
        """Return what the job's `earlier_owners` get once it has waited for this hold."""
        return f"{self.owner} {zlib.crc32(self.name.encode()):08x}"

    def is_abandoned(self, earlier_owners: list[str]) -> bool:
        """Allow one wait for each abandoned attempt. A lease that outlasts it is being renewed."""
        return earlier_owners.count(self.owner) > earlier_owners.count(self.to_entry())


class Ending(NamedTuple):
    """An attempt and its verdict."""

    claimed: JobRecord  # as the attempt's claim stored it; its `epoch` identifies the attempt
    lease: Lease  # its last lease, whose epoch may have risen since
    verdict: Verdict
    max_attempts: int
    output_lease: Lease | None = None  # its last lease on the output file
    published: str = ""  # the name of that file, if it was replaced
    note: str = ""  # follows the reason of a failure
    traceback: str = ""  # of a failure
    has_returned: bool = False  # whether its handler did, even if publishing then failed
    on_give_up: GiveUpHook | None = None
    backoff_ms: Sequence[int] = ()
    is_running: bool = False  # whether its handler has yet to end
    refused_hold: RefusedHold | None = None
    progress: Progress | None = None  # the latest that its handler has reported


class Evidence(NamedTuple):
    """What the transaction has read besides the job. A completion needs none of it."""

    missing_result: str = ""  # describes a step that took effect, but has no result
    output_lease: LeaseRow | None = None
    has_earlier_intent: bool = False  # whether an earlier attempt left one that is still open
    own_hold: RefusedHold | None = None  # if it is that of an abandoned attempt at the job


NO_EVIDENCE: Final = Evidence()


class Decision(NamedTuple):
    """The result of `decide`."""

    job: JobRecord | None  # as it is to be stored; None if it was forgotten
    events: list[NewEvent]  # the end of the attempt, followed by any that ends the job
    verdict: Verdict | None = None  # as it was applied; None if the attempt was rejected
    was_given_up: bool = False  # while the attempt was stalled


class Ownership(Enum):
    """Whether an attempt still owns its job, and so what it may do to it."""

    CURRENT = auto()  # anything, even if a claim has presumed its worker dead
    DISMISSED = auto()  # only complete it: it was retried or became unknown after the lease expired
    ORPHANED = auto()  # only requeue it; see `JobRecord.has_orphaned_lease`
    RECORDED = auto()  # nothing: a transaction whose reply was lost has applied the verdict
    SUPERSEDED = auto()  # nothing: it was taken over, cancelled or forgotten


def decide(job: JobRecord | None, now: int, ending: Ending, evidence: Evidence) -> Decision:
    """Return the job after an attempt's verdict, and the events to record."""
    if job is None:
        return _reject(job, ending)
    ownership = find_ownership(job, ending.claimed.epoch, ending.lease)
    verdict = weigh(job, ending, evidence, ownership)
    match ownership, verdict.kind:
        # Only a success can have completed the job. A hold in this process has the same owner.
        case Ownership.RECORDED, kind if kind is VerdictKind.SUCCEEDED or not job.is_done():
            new = job
        case (
            (Ownership.CURRENT, _)
            | (Ownership.DISMISSED, VerdictKind.SUCCEEDED)
            | (Ownership.ORPHANED, VerdictKind.PROVISIONAL)
        ):
            # A handler that has run to its end without confirming an intent would do so again.
            is_last = ending.has_returned and evidence.has_earlier_intent
            max_attempts = 0 if is_last else ending.max_attempts
            new = apply_rule(job, now, verdict, ending.lease, max_attempts, ending.backoff_ms)
        case Ownership.ORPHANED, _:
            orphan = ending.lease._replace(epoch=job.lease.epoch)
            new = apply_rule(job, now, Verdict(VerdictKind.OUTAGE), orphan, ending.max_attempts)
            return _reject(new, ending)
        case _:
            return _reject(job, ending)
    return Decision(new, _list_events(job, new, ending, verdict), verdict, job.state == "given up")


def find_ownership(job: JobRecord, epoch: int, lease: Lease) -> Ownership:
    """Return the `Ownership` of the attempt that started in `epoch` and last held `lease`."""
    if job.epoch != epoch or job.lease.owner != lease.owner:
        return Ownership.SUPERSEDED
    if job.is_done():  # completing an expired lease raises its epoch
        return Ownership.RECORDED if job.state == "done" else Ownership.SUPERSEDED
    if not job.is_held_by(lease):
        return Ownership.ORPHANED if job.has_orphaned_lease(lease) else Ownership.SUPERSEDED
    if job.awaits_outcome():
        return Ownership.CURRENT
    if job.lease.deadline == 0:
        return Ownership.RECORDED
    return Ownership.CURRENT if job.was_presumed_dead() else Ownership.DISMISSED


def weigh(job: JobRecord, ending: Ending, evidence: Evidence, ownership: Ownership) -> Verdict:
    """Return the verdict whose rule applies. It differs if the database contradicts the worker."""
    verdict = ending.verdict
    kind, reason, delay_ms = verdict.kind, verdict.reason, verdict.delay_ms
    reason_kind, lock_waits = ReasonKind.OTHER, 0
    is_recorded = ownership is Ownership.RECORDED
    match kind:
        case VerdictKind.SUCCEEDED if is_recorded and not job.is_done():
            return Verdict(VerdictKind.FAILED, job.reason.text or "")  # the obstacle may be gone
        case VerdictKind.SUCCEEDED if not is_recorded and job.obstacle():
            kind, reason = VerdictKind.FAILED, job.obstacle()
        case VerdictKind.SUCCEEDED:
            return verdict
        case _ if kind in HANDLER_FAILURES and _has_lost_output(ending, evidence):
            return OUTPUT_LOST
        case VerdictKind.FAILED if evidence.own_hold and job.open_intent < OpenIntent.REPORTED:
            kind, delay_ms = VerdictKind.OWN_HOLD, evidence.own_hold.remaining_ms
        case VerdictKind.POSTPONED if job.open_intent > OpenIntent.OWED:
            kind, reason = VerdictKind.FAILED, reason + OPEN_INTENT_NOTE
        case VerdictKind.LACKS_RESULT if not evidence.missing_result:
            kind = VerdictKind.FAILED
        case VerdictKind.LACKS_RESULT if evidence.missing_result not in reason + ending.note:
            reason += f": {evidence.missing_result}"  # an exit status does not name the step
        case VerdictKind.TIMED_OUT_IN_OUTAGE:
            reason_kind = ReasonKind.HELD_UP
            # A job that itself locks the database would otherwise never run out of attempts.
            if ending.claimed.reason.kind is ReasonKind.HELD_UP:
                kind, reason = VerdictKind.TIMED_OUT, HELD_UP_AGAIN_REASON
        case _ if kind in LOCK_WAITS:
            reason_kind, lock_waits = ReasonKind.BLOCKED, ending.claimed.reason.lock_waits + 1
            reason = blocked.describe_wait(lock_waits, reason)
            delay_ms = blocked.delay_ms(lock_waits)
            is_endless = kind is VerdictKind.LOCKED and lock_waits > blocked.MAX_WAITS
            if is_endless or job.open_intent >= OpenIntent.REPORTED:
                kind = VerdictKind.FAILED
    if RULES[kind].is_counted:
        reason += ending.note
    reason, error_type = storable_text(reason), verdict.error_type
    return Verdict(kind, reason, NO_RESULT, delay_ms, error_type, reason_kind, lock_waits)


def apply_rule(
    job: JobRecord,
    now: int,
    verdict: Verdict,
    lease: Lease,
    max_attempts: int,
    delays_ms: Sequence[int] = (),
) -> JobRecord:
    """Return the job after the rule for a verdict of the attempt that holds `lease`."""
    rule = RULES[verdict.kind]
    if rule.state == "done":
        return transitions.complete(transitions.count(job), lease, now)
    job = transitions.revive(job)
    job = transitions.count(job) if rule.is_counted else transitions.uncount(job)
    if rule.state == "running":
        return job._replace(due=0)  # its claim may have stored the backoff for a crash

    job = transitions.release(job, lease)
    can_try_again = job.attempts < max_attempts and job.open_intent < OpenIntent.REPORTED
    if rule.state == "given up" or (rule.is_counted and not can_try_again):
        return transitions.give_up(job, now, verdict.to_reason())
    backoff_ms = transitions.backoff_ms(job.attempts, delays_ms) if rule.is_counted else 0
    delay_ms = max(backoff_ms, rule.delay_ms, verdict.delay_ms)
    due = now + delay_ms if delay_ms else 0
    return job._replace(state=rule.state, due=due, reason=_reason_after(job, verdict))


def _reason_after(job: JobRecord, verdict: Verdict) -> Reason:
    """Return the reason to store. Most requeues keep that of the latest failure."""
    is_wait = verdict.kind in (VerdictKind.TIMED_OUT_IN_OUTAGE, *LOCK_WAITS)
    has_waited = job.reason.kind in (ReasonKind.HELD_UP, ReasonKind.BLOCKED)  # which is counted
    is_off_path = verdict.kind is VerdictKind.STOPPED_OFF_PATH and not has_waited
    if RULES[verdict.kind].event != "requeued" or is_wait or is_off_path:
        return verdict.to_reason()
    return NO_REASON if has_waited and verdict.kind is VerdictKind.POSTPONED else job.reason


def _has_lost_output(ending: Ending, evidence: Evidence) -> bool:
    """Only the lease shows a takeover, because a job can remove its own staging directory."""
    own, stored = ending.output_lease, evidence.output_lease
    return own is not None and stored is not None and not is_same_grant(stored, own)


def _list_events(
    old: JobRecord, new: JobRecord, ending: Ending, verdict: Verdict
) -> list[NewEvent]:
    rule = RULES[verdict.kind]
    if rule.event is None:
        return describe_revival(old, new)
    traceback = ending.traceback if rule.is_counted else ""
    event = _new_event(ending, rule.event, rule.prefix + verdict.reason, traceback)
    has_ended_job = new.state != old.state and new.state in FINAL_KINDS
    return [event, final_event(new)] if has_ended_job else [event]


def _reject(job: JobRecord | None, ending: Ending) -> Decision:
    kind = RULES[ending.verdict.kind].event
    if kind is None:
        return Decision(job, [])
    if kind == "timed_out":  # a timeout stops the renewal, so it explains the loss
        reason = ending.verdict.reason + ending.note
        return Decision(job, [_new_event(ending, kind, reason, ending.traceback)])
    detail = describe_rejection(
        is_cancelled=job is not None and job.lease.owner == CANCEL_OWNER,
        has_output=ending.claimed.staging_dir is not None,
        published=ending.published,
    )
    return Decision(job, [_new_event(ending, "rejected", detail)])


def _new_event(ending: Ending, kind: EndingKind, detail: str, traceback: str = "") -> NewEvent:
    job = ending.claimed
    return NewEvent(job.name, job.epoch, ending.lease.owner, kind, detail, traceback)

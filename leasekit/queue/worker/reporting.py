"""Turn what a worker has recorded into log records and messages."""

from typing import Final

from leasekit.records.events.logger import get_logger, log_event
from leasekit.records.events.model import NewEvent
from leasekit.records.jobs import transitions
from leasekit.records.jobs.endings import Decision
from leasekit.records.jobs.events import FINAL_KINDS
from leasekit.records.jobs.names import quoted
from leasekit.records.jobs.outcomes import VerdictKind
from leasekit.records.jobs.selection import JobRules
from leasekit.records.jobs.transitions import JobRecord
from leasekit.records.jobs.values import without_repr
from leasekit.records.leases.rules import CANCEL_OWNER

_OUTAGE_MESSAGE: Final = "{name} was stopped by a database outage and will be retried: {reason}"
_BLOCKED_MESSAGE: Final = "{name} was requeued, because it is {reason}"
# For the attempts that do not count. The other kinds of those are routine.
MESSAGES: Final = {
    VerdictKind.OUTAGE: _OUTAGE_MESSAGE,
    VerdictKind.TIMED_OUT_IN_OUTAGE: _OUTAGE_MESSAGE,
    VerdictKind.BLOCKED: _BLOCKED_MESSAGE,
    VerdictKind.LOCKED: _BLOCKED_MESSAGE,
    VerdictKind.OWN_HOLD: "{name} waits for the hold of its earlier attempt: {reason}",
    VerdictKind.OUTPUT_LOST: "lost the lease on the output file of {name}; job requeued",
    VerdictKind.LOOP_BLOCKED: (
        "{name} could not start because the event loop is blocked; job requeued"
    ),
    VerdictKind.SETUP_FAILED: "cannot set up the output of {name}: {reason}",
    VerdictKind.SKIPPED: "{name} was skipped: {reason}",
}


class Reporter:
    """Logs a worker's messages as warnings, which Python prints even without any configuration."""

    def __init__(self) -> None:
        get_logger()  # a handler can use up the descriptors that importing `logging` needs

    def event(self, event: NewEvent, message: str = "", error: BaseException | None = None) -> None:
        """Report an event with the traceback of `error`. It has a message unless it is routine."""
        log_event(event, message, error)

    def warning(self, message: str) -> None:
        """Report an outage or a loss of data."""
        get_logger().warning("%s", message)


def describe_start(event: NewEvent) -> str:
    """Return the message for the start of an attempt, or nothing if it is routine."""
    is_takeover = event.kind == "taken_over"
    return f"{quoted(event.name)} was taken over {event.detail}" if is_takeover else ""


def describe_decision(decision: Decision, claimed: JobRecord, rules: JobRules) -> str:
    """Return the message for the end of an attempt, or nothing if it is routine."""
    job, verdict, name = decision.job, decision.verdict, quoted(claimed.name)
    if job is None or verdict is None:
        is_cancelled = job is not None and job.lease.owner == CANCEL_OWNER
        return f"{name} was cancelled" if is_cancelled else f"lost the lease on {name}"
    if job.state in FINAL_KINDS:
        return describe_final(job)
    if verdict.kind is VerdictKind.SUCCEEDED:
        messages = []
        if decision.was_given_up:
            messages.append(f"{name} completed after it was given up, and is now done")
        if verdict.result.error:
            messages.append(
                f"the result of {name} is not stored: {without_repr(verdict.result.error)}"
            )
        return "; ".join(messages)
    if verdict.kind in (VerdictKind.FAILED, VerdictKind.TIMED_OUT):
        attempt = job.attempts or claimed.attempts  # `resume` can have reset the count
        delay_ms = max(transitions.backoff_ms(job.attempts, rules.backoff_ms), verdict.delay_ms)
        return (
            f"{name} failed (attempt {attempt} of {rules.max_attempts}): "
            f"{verdict.reason}; retrying in {delay_ms / 1000:g} s"
        )
    return MESSAGES.get(verdict.kind, "").format(name=name, reason=verdict.reason)


def describe_final(job: JobRecord) -> str:
    """Return the message for a job that was given up or is unknown."""
    name, reason = quoted(job.name), job.reason.text
    if job.state == "unknown":
        return f"{name} is now unknown: {reason}; `leases status` shows how to resolve it"
    return f"{name} was given up: {reason}"

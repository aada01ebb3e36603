"""The kinds of events, and the wording that holds and jobs share.

An *attempt* is one run of a job, or one hold. Its name, initial epoch and worker identify it. It
has one event of STARTING_KINDS and, unless its worker died or lost the database, one of
ENDING_KINDS.
"""

from typing import Final, Literal, NamedTuple, get_args

from leasekit.util.text import storable_text
from leases import LeaseRow

StartingKind = Literal["started", "taken_over"]
EndingKind = Literal[
    "succeeded", "failed", "timed_out", "interrupted", "requeued", "skipped", "rejected"
]
StepKind = Literal[
    "transaction_rejected",
    "effect_started",
    "effect_done",
    "effect_cleared",
    "effect_unknown",
    "effect_rejected",
    "add_skipped",
]
JobKind = Literal["given_up", "unknown", "time_skipped"]
OperatorKind = Literal[
    "cancelled", "retried", "resolved", "forgotten", "reconciled", "retention_changed"
]
EventKind = StartingKind | EndingKind | StepKind | JobKind | OperatorKind

STARTING_KINDS: Final = get_args(StartingKind)
ENDING_KINDS: Final = get_args(EndingKind)
JOB_KINDS: Final = get_args(JobKind)
OPERATOR_KINDS: Final = get_args(OperatorKind)
FAILURE_KINDS: Final = "failed", "timed_out", "interrupted"
# The events that say why an attempt did not succeed. A takeover stands for a worker that died.
ERROR_KINDS: Final = *FAILURE_KINDS, "taken_over"
REJECTION_KINDS: Final = "rejected", "transaction_rejected", "effect_rejected"
WARNING_KINDS: Final = frozenset(
    ("taken_over", *REJECTION_KINDS, "effect_unknown", "given_up", "unknown")
)
NO_EPOCH: Final = 0
WHOLE_DATABASE: Final = ""  # in place of a name
MAX_DETAIL_LENGTH: Final = 1000  # characters
# In the column `detail`, it precedes the traceback. A column of its own would need a migration.
TRACEBACK_SEPARATOR: Final = "\f"
# The details of the requeues that are not faults. The last two are prefixes.
STOPPED_DETAIL: Final = "the worker stopped"
NOT_STARTED_DETAIL: Final = "the worker did not start it"
OUTPUT_TAKEN_DETAIL: Final = "cannot start yet"
BLOCKED_DETAIL: Final = "blocked by a lock"
POSTPONED_DETAIL: Final = "the handler asked to wait"

NO_RESULT_DETAIL: Final = "the result is not stored"  # part of a success
REOPENED_DETAIL: Final = "it was given up, but an attempt does not count"  # a retry by a worker


class NewEvent(NamedTuple):
    """An event that is about to be recorded or logged. Recording gives it a number and a time."""

    name: str
    epoch: int
    worker: str
    kind: EventKind
    detail: str = ""
    traceback: str = ""  # from `format_traceback`; stored, but not logged

    def clean_detail(self) -> str:
        """Return the detail without passwords, and of bounded length."""
        return self.detail and storable_text(self.detail, MAX_DETAIL_LENGTH)


def is_problem(kind: str, detail: str) -> bool:
    """Return whether an event shows that something went wrong."""
    if kind == "requeued":
        routine = STOPPED_DETAIL, NOT_STARTED_DETAIL
        return detail not in routine and not detail.startswith(
            (OUTPUT_TAKEN_DETAIL, POSTPONED_DETAIL)
        )
    if kind == "succeeded":
        return NO_RESULT_DETAIL in detail
    return kind in ERROR_KINDS or kind in WARNING_KINDS


def start_event(old: LeaseRow, new: LeaseRow, now: int) -> NewEvent:
    """Return the event for a claim that replaced the lease `old`."""
    if old.deadline == 0:  # released, or never claimed
        return NewEvent(new.resource, new.epoch, new.owner, "started")
    age = format_seconds((now - old.deadline) / 1000)
    detail = f"from {old.owner}, whose lease expired {age} earlier"
    return NewEvent(new.resource, new.epoch, new.owner, "taken_over", detail)


def describe_success(published: str, seconds: float) -> str:
    """Return the detail of a success. `published` is the name of its output file, or empty."""
    duration = f"in {format_seconds(seconds)}"
    return f"published {published} {duration}" if published else duration


def describe_rejection(*, is_cancelled: bool, has_output: bool, published: str) -> str:
    """Return the detail of an attempt that ended after it had lost its lease."""
    cause = "cancelled" if is_cancelled else "stale epoch"
    if published:
        return f"{cause}; {published} was published, but completion was not recorded"
    return f"{cause}; {'output' if has_output else 'outcome'} discarded"


def format_seconds(seconds: float) -> str:
    """Format a duration as the command line accepts it, such as `250ms`, `14s` or `1h30m`."""
    milliseconds = round(seconds * 1000)
    if milliseconds < 1000:
        return f"{milliseconds}ms"
    remaining = round(seconds)
    parts = []
    for unit, unit_seconds in ("d", 86400), ("h", 3600), ("m", 60), ("s", 1):
        count, remaining = divmod(remaining, unit_seconds)
        if count:
            parts.append(f"{count}{unit}")
    return "".join(parts)

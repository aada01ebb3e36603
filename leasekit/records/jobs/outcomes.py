"""The values that describe how an attempt ended. `endings` applies them to a job."""

from enum import Enum, StrEnum, auto
from typing import Final, NamedTuple


class JobResult(NamedTuple):
    """What a handler or command that succeeded leaves to be stored with the job's completion."""

    json: str | None  # None stands for null
    error: str | None = None  # why the value cannot be stored


NO_RESULT: Final = JobResult(None)


class ReasonKind(StrEnum):
    """What the reason of a job means for its next attempt."""

    OTHER = "other"
    WORKER_DIED = "worker died"
    HELD_UP = "held up"  # `limit` passed while the attempt waited for the lease database
    BLOCKED = "blocked"  # the attempt did not get a lock in the application's database


class Reason(NamedTuple):
    """Why a job's latest attempt failed or waited. No decision depends on the text."""

    text: str | None
    kind: ReasonKind = ReasonKind.OTHER
    lock_waits: int = 0  # how many attempts in a row were blocked; `attempts` leaves them out
    error_type: str | None = None  # of the exception that the text describes


NO_REASON: Final = Reason(None)
WORKER_DIED: Final = Reason("its worker died", ReasonKind.WORKER_DIED)
HELD_UP_TEXT: Final = "the lease database held it up, and its limit passed"


class VerdictKind(Enum):
    """Why an attempt ended, as far as its worker knows without the database."""

    SUCCEEDED = auto()
    FAILED = auto()
    GAVE_UP = auto()  # the handler raised `GiveUp`, or its work was refused after it had run
    LACKS_RESULT = auto()  # it failed, apparently because a step's result was not stored
    POSTPONED = auto()  # it raised `Retry`
    TIMED_OUT = auto()
    TIMED_OUT_IN_OUTAGE = auto()  # the lease database had held it up when `limit` passed
    OUTAGE = auto()
    BLOCKED = auto()  # `fence` did not get its lock, because another worker has it
    LOCKED = auto()  # the same, but the job itself may have the lock
    OUTPUT_LOST = auto()  # another worker took over the output file
    OWN_HOLD = auto()  # it failed with `Taken`, and the holder is an earlier attempt at the job
    STOPPED = auto()  # the worker is stopping
    STOPPED_OFF_PATH = auto()  # likewise, while the replay rule was holding back a call

    # The handler did not start.
    DEFERRED = auto()  # a task's job needs another lock, or another worker
    LOOP_BLOCKED = auto()
    OUTPUT_TAKEN = auto()  # another worker holds the output file
    SETUP_FAILED = auto()  # this worker cannot create the output
    INVALID = auto()  # no worker could start the job
    SKIPPED = auto()  # its name is a directory of other jobs

    # The handler is still running, but a shutdown or an outage may keep its verdict from being
    # recorded. This is the only kind that another one follows.
    PROVISIONAL = auto()


class Verdict(NamedTuple):
    """How an attempt ended. It is fixed when the handler ends or times out."""

    kind: VerdictKind
    reason: str = ""  # for a success, the detail of its event
    result: JobResult = NO_RESULT
    delay_ms: int = 0  # the least time until the next attempt
    error_type: str | None = None  # as in `Reason`
    # `endings.weigh` sets these two.
    reason_kind: ReasonKind = ReasonKind.OTHER
    lock_waits: int = 0

    def to_reason(self) -> Reason:
        """Return what the job stores."""
        return Reason(self.reason, self.reason_kind, self.lock_waits, self.error_type)

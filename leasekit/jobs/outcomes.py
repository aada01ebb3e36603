"""The values that describe how a handler and its attempt ended."""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, NamedTuple

from leasekit.errors import EffectResultUnavailable, GiveUp
from leasekit.events.exceptions import describe_exception
from leasekit.text import storable_text


class Failure(NamedTuple):
    """Why a job's handler or command failed, or why its output could not be published."""

    reason: str
    error: BaseException | None = None  # its traceback is logged and stored
    stops_worker: bool = False  # whether the worker raises `error` after recording the failure
    lacks_result: bool = False  # whether a step whose result was not stored may be the cause

    @classmethod
    def from_exception(cls, error: Exception) -> Failure:
        """Describe an exception in one line."""
        summary = ""
        if isinstance(error, GiveUp):
            summary = str(error) or "the handler gave up"
        elif isinstance(error, TimeoutError):  # its message, as that of `limit`, says so
            summary = str(error)
        lacks_result = isinstance(error, EffectResultUnavailable)
        return cls(describe_exception(error, summary), error, lacks_result=lacks_result)

    def storable_reason(self) -> str:
        """Return the reason in the form in which it is stored."""
        return storable_text(self.reason)


class JobResult(NamedTuple):
    """What a handler or command that succeeded leaves to be stored with the job's completion."""

    json: str | None  # None stands for null
    error: str | None = None  # why the value cannot be stored


NO_RESULT: Final = JobResult(None)


class Unfinished(NamedTuple):
    """A handler or command ended because its worker is stopping, so the attempt does not count."""

    error: BaseException | None = None  # if set, the worker stops by raising it


HandlerOutcome = JobResult | Failure | Unfinished


class OutcomeKind(Enum):
    """How an attempt ended. Only SUCCEEDED leaves something for the worker to record."""

    SUCCEEDED = auto()  # the output is published; the worker has yet to record the completion
    FAILED = auto()  # the job will be retried after a backoff
    GIVEN_UP = auto()  # the job has no attempts left, or can never start
    UNKNOWN = auto()  # the job does not run again until an effect is resolved
    REQUEUED = auto()  # not counted: the worker is stopping or had no lease, or after `Retry`
    SETUP_FAILED = auto()  # requeued, because this worker cannot create the output
    SKIPPED = auto()  # cancelled, because its name is a directory of other jobs
    LOST = auto()  # the job was taken over or cancelled, so this attempt changed nothing


class AttemptOutcome(NamedTuple):
    """The result of one attempt, with the message to log, if any."""

    kind: OutcomeKind
    message: str = ""
    error: BaseException | None = None

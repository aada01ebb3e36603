"""The values that describe how a handler and its attempt ended."""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, NamedTuple

from leasekit.errors import GiveUp
from leasekit.text import describe_exception, storable_text


class Failure(NamedTuple):
    """Why a job's handler or command failed, or why its output could not be published."""

    reason: str
    error: BaseException | None = None  # its traceback is logged
    stops_worker: bool = False  # whether the worker raises `error` after recording the failure

    @classmethod
    def from_exception(cls, error: Exception) -> Failure:
        """Describe an exception in one line."""
        # A timeout with a message is usually `limit`, for which a traceback says nothing.
        if isinstance(error, TimeoutError) and error.args:
            return cls(str(error))
        if isinstance(error, GiveUp):
            return cls(str(error) or "the handler gave up", error)
        return cls(describe_exception(error), error)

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

"""Why a hold's block or a job's attempt is stopping, and which cause counts if there are several.

The renewal thread, the timer, the worker and the work's own calls all write to one `StopRecord`.
When the user's code has ended, a call's decision or an unfinished call can take the place of its
own ending. `classify` then says what is to blame. A hold turns that into an event, and a job into
a verdict.
"""

import threading
from enum import Enum, auto
from typing import Final

from leases import LeaseLost
lazy from leasekit.records.jobs.outcomes import Verdict, VerdictKind

LIMIT_ATTRIBUTE: Final = "_leases_is_limit"  # of a TimeoutError


def new_limit_error(message: str) -> TimeoutError:
    """Return the error for work that has exceeded its `limit`. Users expect exactly this type."""
    error = TimeoutError(message)
    vars(error)[LIMIT_ATTRIBUTE] = True
    return error


def is_limit_error(error: BaseException) -> bool:
    """Return whether `error` comes from `new_limit_error`, and not from the user's code."""
    return LIMIT_ATTRIBUTE in vars(error)


class Cause(Enum):
    """What has ended the work, in the order of precedence.

    Work that saw `held.lost` can return early or fail in any way, so its own ending comes last.
    """

    REQUEST = auto()  # a handler had given up or postponed its job by then, or stops its worker
    SHUTDOWN = auto()  # the worker is stopping
    LIMIT = auto()
    LEASE_LOST = auto()
    OTHER_REASON = auto()  # such as an error that prevented renewal
    OWN = auto()  # the user's code has returned or raised an exception by itself


class StopRecord:
    """Why one hold or attempt must stop or cannot succeed. All its leases and threads share it.

    The leases of cancelled work are no longer renewed, so other workers can take over even if the
    work hangs. Cancelling only saves effort: safety comes from the checks on publishing and
    completion.

    Attributes:
        lost: The event that the work sees as `held.lost`.
        reason: Why the work was first cancelled: `LeaseLost`, `TimeoutError`, or another error,
            such as the one that prevented renewal.
        is_interrupted: Whether a stopping worker has set `lost`. It still renews the leases.
        must_run_once: Whether a job's code has started and expects no second attempt, as a task of
            `django.tasks` does. Neither a shutdown nor an outage then requeues it.
        decision: The exception with which a call has decided the work, even if it is caught.
        failure: That decision or, if it came first, the error with which the user's code ended
            while calls were still running.
        unfinished: The error that fails work whose code has returned, usually from `check_end`.
        requested_verdict: A handler's `GiveUp` or `Retry`, unless it had been told to stop.
        is_database_unavailable: Whether the latest try to finish the work, or to recover an expired
            lease, met a transient error. The leases are then left to expire, because releasing
            them would wait for the database once more.
    """

    def __init__(self) -> None:
        self.lost = threading.Event()
        self.reason: Exception | None = None
        self.decision: Exception | None = None
        self.failure: Exception | None = None
        self.unfinished: Exception | None = None
        self.requested_verdict: Verdict | None = None
        self.is_interrupted = self.must_run_once = self.is_database_unavailable = False
        self._failure_lock = threading.Lock()

    # ---- Noting a cause

    def cancel(self, reason: Exception) -> None:
        """Request that the work stops."""
        self.reason = self.reason or reason
        self.lost.set()

    def decide(self, error: Exception) -> None:
        """Make `error` the outcome of the work, unless the work has already failed."""
        with self._failure_lock:
            if self.failure is None:
                self.decision = self.failure = error

    def keep_failure(self, error: BaseException | None) -> None:
        """Fix the work's failure before it waits for its calls, whose decisions come too late."""
        with self._failure_lock:
            if isinstance(failure := self.unfinished if error is None else error, Exception):
                self.failure = self.failure or failure

    def note_unfinished(self, error: Exception | None) -> None:
        """Keep the first error that a check at the end of the work has found."""
        self.unfinished = self.unfinished or error

    def request(self, verdict: Verdict) -> None:
        """Note a handler's `GiveUp` or `Retry`, unless it can be a reaction to `held.lost`."""
        if not (self.reason or self.is_interrupted):
            self.requested_verdict = verdict

    def free_exceptions(self) -> None:
        """Drop the exceptions of ended work, whose tracebacks keep its local variables alive."""
        self.decision = self.failure = self.unfinished = None
        if reason := self.reason:  # the work's calls may have raised it
            reason.__traceback__ = reason.__context__ = None

    # ---- Choosing among the causes

    def raise_if_cancelled(self) -> None:
        """Raise `reason`, if there is one."""
        if self.reason:
            raise self.reason

    def raise_decision(self, error: BaseException | None) -> None:
        """Raise what a call decided, if the user's code has returned or raised another error."""
        decision = self.decision
        if decision is not None and decision is not error and isinstance(error, Exception | None):
            raise decision

    def find_error(self) -> Exception | None:
        """Return the exception that keeps the work from succeeding, even if its code returns."""
        return self.reason or self.decision or self.unfinished

    def replacement(self, *, has_returned: bool, stops_worker: bool = False) -> Exception | None:
        """Return the exception that counts instead of the user's code's own result or error."""
        if self.decision is not None and not stops_worker:
            return self.decision
        return self.unfinished if has_returned else None

    def classify(self, error: BaseException | None, verdict: Verdict | None = None) -> Cause:
        """Return what is to blame if the work ends with `error` and, for a handler, `verdict`."""
        reason = self.reason
        if verdict and (verdict == self.requested_verdict or verdict.kind is VerdictKind.STOPPED):
            return Cause.REQUEST
        if self.is_interrupted:
            return Cause.SHUTDOWN
        if isinstance(reason, TimeoutError):
            return Cause.LIMIT
        if isinstance(reason or error, LeaseLost):
            return Cause.LEASE_LOST
        return Cause.OTHER_REASON if reason else Cause.OWN

"""What an executor reports when a handler or command has ended."""

import math
from typing import NamedTuple

from leasekit.errors import EffectResultUnavailable, GiveUp, Retry, is_final
from leasekit.holds.stop import is_limit_error
from leasekit.holds.suspects import Suspected
from leasekit.records.events.exceptions import describe_exception, name_type, walk_exceptions
from leasekit.records.events.model import POSTPONED_DETAIL, STOPPED_DETAIL, format_seconds
from leasekit.records.jobs.lock_waits import BlockedFence, find_blocked_fence
from leasekit.records.jobs.outcomes import JobResult, Verdict, VerdictKind


class Deferred(Retry):
    """Requeues a job whose function has not started. Unlike `Retry`, it never counts."""


class HandlerExit(NamedTuple):
    """How a handler ended."""

    verdict: Verdict  # the attempt's, unless the handler had timed out or was told to stop
    error: BaseException | None = None  # after a failure, its traceback is logged and stored
    stops_worker: bool = False  # whether the worker raises `error`


def to_verdict(kind: VerdictKind, reason: str, error: BaseException | None) -> Verdict:
    """Return a verdict whose reason describes `error`, if there is one."""
    return Verdict(kind, reason, error_type=None if error is None else name_type(error))


def returned(result: JobResult) -> HandlerExit:
    """Describe a success."""
    return HandlerExit(Verdict(VerdictKind.SUCCEEDED, "", result))


def failed(
    reason: str, error: BaseException | None = None, *, stops_worker: bool = False
) -> HandlerExit:
    """Describe a failure."""
    return HandlerExit(to_verdict(VerdictKind.FAILED, reason, error), error, stops_worker)


def refused(reason: str, error: BaseException | None = None) -> HandlerExit:
    """Describe work that has run, but cannot count as a success."""
    reason += "; the job has run, so check what it has done before you retry it"
    return HandlerExit(to_verdict(VerdictKind.GAVE_UP, reason, error), error)


def stopped(error: BaseException | None = None) -> HandlerExit:
    """Describe a handler that ended because its worker is stopping, or must stop with `error`."""
    reason = f"{STOPPED_DETAIL}: {error}" if isinstance(error, Exception) else STOPPED_DETAIL
    return HandlerExit(Verdict(VerdictKind.STOPPED, reason), error, stops_worker=error is not None)


def blocked(blocked_fence: BlockedFence, error: BaseException | None = None) -> HandlerExit:
    """Describe a handler that did not get a lock in the application's database."""
    kind = VerdictKind.LOCKED if blocked_fence.may_be_own else VerdictKind.BLOCKED
    return HandlerExit(to_verdict(kind, blocked_fence.detail, error), error)


def raised(error: Exception) -> HandlerExit:
    """Describe a handler that raised an ordinary exception, `Retry` or `GiveUp`."""
    if isinstance(error, Suspected):
        return HandlerExit(Verdict(VerdictKind.STOPPED, str(error)))
    kind, summary, delay_ms = VerdictKind.FAILED, "", 0
    if isinstance(error, Deferred):
        kind, summary = VerdictKind.DEFERRED, error.reason
    elif isinstance(error, Retry):
        kind, delay_ms = VerdictKind.POSTPONED, math.ceil(error.after * 1000)
        summary = f"{POSTPONED_DETAIL} {format_seconds(error.after)}"
        summary += f": {error.reason}" if error.reason else ""
    elif isinstance(error, GiveUp):
        kind, summary = VerdictKind.GAVE_UP, str(error) or "the handler gave up"
    elif isinstance(error, EffectResultUnavailable):
        kind = VerdictKind.LACKS_RESULT
    elif any(map(is_final, walk_exceptions(error, includes_caught=False))):
        return refused(describe_exception(error), error)
    elif blocked_fence := find_blocked_fence(error):
        return blocked(blocked_fence, error)
    elif is_limit_error(error):  # its message says so
        summary = str(error)
    verdict = Verdict(
        kind, describe_exception(error, summary), delay_ms=delay_ms, error_type=name_type(error)
    )
    # A traceback says nothing about a decision that no exception led to.
    is_plain = isinstance(error, GiveUp) and not (error.__cause__ or error.__context__)
    return HandlerExit(verdict, None if is_plain else error)

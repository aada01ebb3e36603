"""Describe how a `hold` or an `edit` ended, for the history."""

from __future__ import annotations

from collections.abc import Callable

from leasekit.errors import Cancelled, Changed, Taken
from leasekit.events.model import EndingKind, describe_rejection
from leases import LeaseLost


def describe_failure(
    error: BaseException,
    stop_reason: Exception | None,
    *,
    describe_error: Callable[[BaseException], str],
    has_started: bool,
    has_output: bool,
    published: str,
) -> tuple[EndingKind, str]:
    """Return the kind and the detail of the event for a hold that raised `error`.

    `stop_reason` is why `held.lost` was set, if the work has started. It takes precedence, because
    work that is told to stop can fail in any way.
    """
    if isinstance(stop_reason, TimeoutError):
        return "timed_out", str(stop_reason)
    if isinstance(cause := stop_reason or error, LeaseLost):
        return "rejected", describe_rejection(
            is_cancelled=isinstance(cause, Cancelled), has_output=has_output, published=published
        )
    if isinstance(error, Changed):
        return "rejected", str(error)
    if isinstance(error, Taken) and not has_started:
        return "skipped", str(error)
    kind: EndingKind = "failed" if isinstance(error, Exception) else "interrupted"
    prefix = f"published {published}, and then: " if published else ""
    return kind, prefix + describe_error(error)

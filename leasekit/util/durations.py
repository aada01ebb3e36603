"""Validate the durations that `hold`, `edit` and `work` accept."""

import threading
from datetime import timedelta
from typing import Final

from leases import to_seconds

MIN_TTL_SECONDS: Final = 0.1  # a shorter lease would expire between two renewals


def wait_seconds(wait: float | timedelta, argument: str = "wait") -> float:
    """Return `wait` in seconds. Unlike other durations, it may be infinite."""
    return float("inf") if wait == float("inf") else to_seconds(argument, wait)


def check_limit(limit: float | timedelta | None) -> float | None:
    """Return `limit` in seconds. Raise TypeError or ValueError if it is invalid."""
    limit = None if limit is None else to_seconds("limit", limit)
    if limit == 0:
        raise ValueError("limit must be more than 0 seconds")
    return limit


def check_times(
    ttl: float | timedelta, limit: float | timedelta | None
) -> tuple[float, float | None]:
    """Return `ttl` and `limit` in seconds. Raise TypeError or ValueError if invalid."""
    ttl = to_seconds("ttl", ttl)
    limit = check_limit(limit)
    if not MIN_TTL_SECONDS <= ttl <= threading.TIMEOUT_MAX:
        longest = f"{threading.TIMEOUT_MAX:.0f}"
        raise ValueError(f"ttl must be from {MIN_TTL_SECONDS} to {longest} seconds, not {ttl:g}")
    return ttl, limit

"""How a queue worker waits for an unavailable database."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Final, TypeVar

from leasekit.backends.lock_holder import explain_error
from leasekit.backends.retry import MAX_OUTAGE_SECONDS, RetryPolicy, Sleep, is_transient

SILENT_OUTAGE_SECONDS: Final = 5.0  # a shorter outage is not reported
# After an outage, the grace period applies for this fraction of the TTL, plus a margin.
RECOVERY_TTL_FRACTION: Final = 1 / 10
RECOVERY_MARGIN_SECONDS: Final = 2.0

_Result = TypeVar("_Result")


class OutagePolicy(RetryPolicy):
    """A worker's retry policy. Its deadline is MAX_OUTAGE_SECONDS after the start of an outage.

    An outage starts with a transient error and ends with the next successful call.
    """

    def __init__(
        self,
        ttl_seconds: float,
        sleep: Sleep,
        warn: Callable[[str], None],
        busy_timeout_seconds: float = 0.0,
    ) -> None:
        super().__init__(
            MAX_OUTAGE_SECONDS,
            busy_timeout_seconds=busy_timeout_seconds,
            sleep=sleep,
            on_retry=self._warn_once,
        )
        self._warn = warn
        self._ttl_seconds = ttl_seconds
        self._recovery_seconds = ttl_seconds * RECOVERY_TTL_FRACTION + RECOVERY_MARGIN_SECONDS
        self._outage_start: float | None = None
        self._has_warned = False
        self._last_outage_seconds = 0.0
        self._recovery_end = 0.0

    def call(self, operation: Callable[[], _Result]) -> _Result:
        """Return the result of `operation`, and track the start and end of an outage."""
        return super().call(partial(self._try, operation))

    def _try(self, operation: Callable[[], _Result]) -> _Result:
        try:
            result = operation()
        except Exception as error:
            if self._outage_start is None and is_transient(error):
                self._outage_start = time.monotonic()
                self._has_warned = False
                self._deadline = self._outage_start + MAX_OUTAGE_SECONDS
            raise
        if self._outage_start is not None:
            if self._outage_seconds() >= self._recent_outage_seconds():
                self._last_outage_seconds = self._outage_seconds()
                self._recovery_end = time.monotonic() + self._recovery_seconds
            self._outage_start = None
        return result

    def is_in_outage(self) -> bool:
        """Return whether the latest try failed with a transient error."""
        return self._outage_start is not None

    def lease_grace_ms(self) -> int:
        """Return how long past its deadline another worker's lease should still be respected.

        No worker can renew during an outage. Taking over as soon as the database is back would
        repeat jobs that are still running, and would use up their attempts.

        The grace reaches back one TTL before this worker's first error. An idle worker only reads,
        so it notices a locked database only when it tries to take over an expired lease.
        """
        if not self.is_in_outage() and time.monotonic() >= self._recovery_end:
            return 0
        observed_seconds = max(self._outage_seconds(), self._recent_outage_seconds())
        return round(1000 * (observed_seconds + self._ttl_seconds))

    def _recent_outage_seconds(self) -> float:
        return self._last_outage_seconds if time.monotonic() < self._recovery_end else 0.0

    def _outage_seconds(self) -> float:
        return 0.0 if self._outage_start is None else time.monotonic() - self._outage_start

    def _warn_once(self, error: Exception) -> None:
        if not self._has_warned and self._outage_seconds() > SILENT_OUTAGE_SECONDS:
            self._has_warned = True
            self._warn(f"{explain_error(error)}; waiting")

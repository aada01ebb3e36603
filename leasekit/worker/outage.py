"""How a queue worker waits for an unavailable database."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Final, TypeVar

from leasekit.backends.lock_holder import explain_error
from leasekit.backends.outage import OutageView
from leasekit.backends.retry import MAX_OUTAGE_SECONDS, RetryPolicy, Sleep, is_transient

SILENT_OUTAGE_SECONDS: Final = 5.0  # a shorter outage is not reported

_Result = TypeVar("_Result")


class OutagePolicy(RetryPolicy):
    """A worker's retry policy. Its deadline is MAX_OUTAGE_SECONDS after it began to wait.

    A wait starts with a transient error and ends with the next successful call through the policy.
    """

    def __init__(
        self,
        view: OutageView,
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
        self.view = view
        self._wait_start: float | None = None
        self._has_warned = False

    def call(self, operation: Callable[[], _Result]) -> _Result:
        """Return the result of `operation`, and report each try to the worker's `view`."""
        return super().call(partial(self._try, operation))

    def _try(self, operation: Callable[[], _Result]) -> _Result:
        try:
            result = self.view.observe(operation)
        except Exception as error:
            if self._wait_start is None and is_transient(error):
                self._wait_start = time.monotonic()
                self._has_warned = False
                self._deadline = self._wait_start + MAX_OUTAGE_SECONDS
            raise
        self._wait_start = None
        return result

    def _wait_seconds(self) -> float:
        return 0.0 if self._wait_start is None else time.monotonic() - self._wait_start

    def _warn_once(self, error: Exception) -> None:
        if not self._has_warned and self._wait_seconds() > SILENT_OUTAGE_SECONDS:
            self._has_warned = True
            self._warn(f"{explain_error(error)}; waiting")

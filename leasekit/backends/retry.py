"""Decide which database errors are retried, and for how long.

`RetryPolicy` is the only retry mechanism for the backends, and no policy runs inside another. A
caller therefore waits at most for its policy's timeout, plus one last call to the database.

    Caller                              Timeout                      Module
    a queue worker                      MAX_OUTAGE_SECONDS           queue.outage
    `hold`, on entering                 `wait`                       lease.hold
    `hold`, on leaving                  `ttl`                        lease.hold
    `leases run`, after the command     MAX_OUTAGE_SECONDS           cli.run
    renewal                             `ttl` past the expiry        lease.renewal
    `add`, `status`, cleanup, others    up to BUSY_TIMEOUT_SECONDS   see `retry_briefly`
"""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Callable
from enum import Enum, auto
from typing import Final, TypeVar

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS
from leasekit.errors import ServerBusy
from leases import LeasesError, OutcomeUnknown

POLL_SECONDS: Final = 0.25  # between retries, and between checks for a free lease or job
MAX_OUTAGE_SECONDS: Final = 3600.0
DATABASE_ERRORS: Final = sqlite3.Error, LeasesError

Sleep = Callable[[float], object]  # can raise an exception to end a wait
_Result = TypeVar("_Result")


class ErrorKind(Enum):
    """What a failed database call says about repeating it."""

    BUSY = auto()  # the database is locked or unreachable, and nothing was changed
    WRITE_FAILED = auto()  # storage failed or the reply was lost; the change may be committed
    PERMANENT = auto()  # repeating the call does not help


def classify(error: BaseException) -> ErrorKind:
    """Classify an exception from either backend."""
    if isinstance(error, ServerBusy):
        return ErrorKind.BUSY
    if isinstance(error, OutcomeUnknown):
        return ErrorKind.WRITE_FAILED
    if isinstance(error, sqlite3.OperationalError):
        message = str(error)  # `sqlite_errorcode` requires Python 3.11
        if "is locked" in message:
            return ErrorKind.BUSY
        if "is full" in message or "disk I/O error" in message:  # a full disk causes either
            return ErrorKind.WRITE_FAILED
    return ErrorKind.PERMANENT


def is_transient(error: BaseException) -> bool:
    """Return whether the failed call may succeed later."""
    return classify(error) is not ErrorKind.PERMANENT


class RetryPolicy:
    """Retries transient errors until one deadline, which all calls through the policy share.

    Args:
        timeout_seconds: Time from now until the deadline.
        busy_only: Whether to retry only if nothing was changed, for calls that are not idempotent.
        sleep: Replaces `time.sleep`.
        on_retry: Called with the error before each wait. It can raise an exception to give up.
    """

    def __init__(
        self,
        timeout_seconds: float,
        *,
        busy_only: bool = False,
        sleep: Sleep | None = None,
        on_retry: Callable[[Exception], object] | None = None,
    ) -> None:
        self.deadline = time.monotonic() + timeout_seconds
        self._busy_only = busy_only
        self._sleep = sleep or time.sleep
        self._on_retry = on_retry

    def should_retry(self, error: Exception) -> bool:
        """Return whether to repeat a call that has just raised `error`."""
        if self._busy_only and classify(error) is not ErrorKind.BUSY:
            return False
        return is_transient(error) and time.monotonic() < self.deadline

    def call(self, operation: Callable[[], _Result]) -> _Result:
        """Return the result of `operation`. On giving up, raise its last exception."""
        while True:
            try:
                return operation()
            except Exception as error:
                if not self.should_retry(error):
                    raise
                if self._on_retry:
                    self._on_retry(error)
            self._sleep(poll_delay(self.deadline))


def poll_delay(deadline: float) -> float:
    """Return the seconds to sleep before the next try, without passing a monotonic `deadline`."""
    return max(0.0, min(POLL_SECONDS, deadline - time.monotonic()))


def retry_briefly(operation: Callable[[], _Result], seconds: float | None = None) -> _Result:
    """Wait for a restarting server as long as for a lock: BUSY_TIMEOUT_SECONDS, or `seconds`.

    `operation` need not be idempotent.
    """
    timeout = BUSY_TIMEOUT_SECONDS if seconds is None else seconds
    return RetryPolicy(timeout, busy_only=True).call(operation)

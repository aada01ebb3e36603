"""Decide which database errors are retried, and for how long.

One try waits for locks for its session's *busy timeout*: at most 1 s in a queue worker or the
renewal thread, and at most BUSY_TIMEOUT_SECONDS elsewhere. A PostgreSQL server also gets some time
to accept a connection and to respond; see `leasekit.postgres.connection`.

After a transient error, the caller tries again until the deadline of one `RetryPolicy`. The last
try starts no later than that deadline, and runs to its end.

    Caller                                  Deadline                        Module
    a queue worker                          MAX_OUTAGE_SECONDS per outage   worker.outage
    `hold`, to acquire its leases           `wait`                          holds.hold
    `hold(once=True)`, to read the job      BUSY_TIMEOUT_SECONDS            holds.hold
    `hold`, on leaving                      `ttl` per step                  holds.hold
    `leases run`, after the command         MAX_OUTAGE_SECONDS per step     cli.commands.run
    `leases effect`, once it is stopped     KILL_GRACE_SECONDS              cli.commands.effect
    renewal                                 `ttl`, once the lease expired   lease.renewal

All other callers use `retry_briefly`, which gives up after the busy timeout. They include `add`,
`status`, the setup of an output file, and cleanup.
"""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Callable
from contextlib import closing
from typing import Final, TypeVar, cast

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, Backend, Session
from leasekit.errors import ServerBusy
from leases import TRANSIENT_SQLITE_MESSAGES, Leases, LeasesError, OutcomeUnknown, Sink

POLL_SECONDS: Final = 0.25  # between retries, and between checks for a free lease or job
MAX_OUTAGE_SECONDS: Final = 3600.0
DATABASE_ERRORS: Final = sqlite3.Error, LeasesError

Sleep = Callable[[float], object]  # can raise an exception to end a wait
_Result = TypeVar("_Result")


def is_transient(error: BaseException) -> bool:
    """Return whether a failed call to either backend may succeed later."""
    if isinstance(error, sqlite3.OperationalError):
        return any(message in str(error) for message in TRANSIENT_SQLITE_MESSAGES)
    return isinstance(error, (ServerBusy, OutcomeUnknown))


class RetryPolicy:
    """Retries transient errors until one deadline, which all calls through the policy share.

    Args:
        timeout_seconds: Time from now until the deadline.
        busy_timeout_seconds: For this long from its start, `call` waits for a busy server as SQLite
            waits for a lock: whatever the deadline, and without `sleep` or `on_retry`. A restart
            therefore prints nothing, and does not discard the finished work of a process that is
            stopping.
        sleep: Replaces `time.sleep`.
        on_retry: Called with the error before each wait. It can raise an exception to give up.
    """

    def __init__(
        self,
        timeout_seconds: float,
        *,
        busy_timeout_seconds: float = 0.0,
        sleep: Sleep | None = None,
        on_retry: Callable[[Exception], object] | None = None,
    ) -> None:
        self._deadline = time.monotonic() + timeout_seconds
        self._busy_timeout_seconds = busy_timeout_seconds
        self._sleep = sleep or time.sleep
        self._on_retry = on_retry

    def has_expired(self) -> bool:
        """Return whether the deadline has passed."""
        return time.monotonic() >= self._deadline

    def next_delay(self) -> float:
        """Return the seconds to sleep before the next try, without passing the deadline."""
        return _poll_delay(self._deadline)

    def should_retry(self, error: Exception) -> bool:
        """Return whether `error` is transient and the deadline has not passed."""
        return is_transient(error) and not self.has_expired()

    def call(self, operation: Callable[[], _Result]) -> _Result:
        """Return the result of `operation`. On giving up, raise its last exception."""
        busy_until = time.monotonic() + self._busy_timeout_seconds
        while True:
            try:
                return operation()
            except Exception as error:
                if isinstance(error, ServerBusy) and time.monotonic() < busy_until:
                    time.sleep(_poll_delay(busy_until))
                    continue
                if not self.should_retry(error):
                    raise
                if self._on_retry:
                    self._on_retry(error)
            self._sleep(self.next_delay())


def _poll_delay(deadline: float) -> float:
    return max(0.0, min(POLL_SECONDS, deadline - time.monotonic()))


def retry_briefly(operation: Callable[[], _Result], seconds: float | None = None) -> _Result:
    """Wait only for a busy timeout: `seconds`, or BUSY_TIMEOUT_SECONDS by default.

    A transaction is repeated only if it did not commit, so it need not be idempotent.
    """
    busy_timeout = BUSY_TIMEOUT_SECONDS if seconds is None else seconds
    return RetryPolicy(0, busy_timeout_seconds=busy_timeout).call(operation)


def call_in_new_session(backend: Backend, operation: Callable[[Session], _Result]) -> _Result:
    """Implement `Backend.call` for a backend that keeps no connection."""
    with closing(retry_briefly(lambda: backend.session(BUSY_TIMEOUT_SECONDS))) as session:
        return operation(session)


def retrying_tables(session: Session) -> tuple[Leases, Sink]:
    """Return the session's tables, with `retry_briefly` applied to each of their calls.

    On a server, `reconcile` commits several times, and should continue after a restart rather than
    start again.
    """
    if not session.backend.is_server:
        return session.leases, session.sink
    table = cast(Leases, _RetryingProxy(session.leases, session.busy_timeout_seconds))
    sink = cast(Sink, _RetryingProxy(session.sink, session.busy_timeout_seconds))
    return table, sink


class _RetryingProxy:
    def __init__(self, table: Leases | Sink, seconds: float) -> None:
        self._table = table
        self._seconds = seconds

    def __getattr__(self, name: str) -> Callable[..., object]:
        method = getattr(self._table, name)

        def call(*args: object, **kwargs: object) -> object:
            return retry_briefly(lambda: method(*args, **kwargs), self._seconds)

        return call

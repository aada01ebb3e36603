"""What all the threads of one worker know about an outage of the lease database."""

import math
import threading
import time
from collections.abc import Callable
from typing import Final

from leasekit.backends.base import clock
from leasekit.backends.retry import is_transient

# After an outage, holders get this fraction of the TTL, plus a margin, to recover their leases.
RECOVERY_TTL_FRACTION: Final = 1 / 10
RECOVERY_MARGIN_SECONDS: Final = 2.0


class OutageView:
    """An outage starts with a transient error on any thread, and ends with any successful call.

    Its length is measured for each thread, because a locked database still answers one that only
    reads.

    Attributes:
        last_error_ms: The time of the latest transient error, by `clock`, or 0.
    """

    def __init__(self, ttl_seconds: float) -> None:
        self.last_error_ms = 0
        self._ttl_seconds = ttl_seconds
        self._recovery_seconds = ttl_seconds * RECOVERY_TTL_FRACTION + RECOVERY_MARGIN_SECONDS
        self._lock = threading.Lock()  # protects the remaining attributes
        self._failing_since: dict[int, float] = {}  # by thread
        self._longest_seconds = 0.0
        self._recovery_end = -math.inf  # infinite during an outage

    def observe[Result](self, operation: Callable[[], Result]) -> Result:
        """Make a database call, and note how it ends."""
        try:
            result = operation()
        except Exception as error:
            self.note_error(error)
            raise
        self.note_success()
        return result

    def note_error(self, error: Exception) -> None:
        """Start or continue an outage, if `error` is transient."""
        if is_transient(error):
            self.last_error_ms = clock()
            with self._lock:
                self._update()
                self._failing_since.setdefault(threading.get_ident(), time.monotonic())
                self._recovery_end = math.inf

    def note_success(self) -> None:
        """End any outage."""
        if self._failing_since:
            with self._lock:
                self._update()
                was_failing = self._failing_since.pop(threading.get_ident(), None) is not None
                if was_failing or self.is_in_outage():
                    self._recovery_end = time.monotonic() + self._recovery_seconds

    def is_in_outage(self) -> bool:
        """Return whether no call has succeeded since the latest transient error."""
        return self._recovery_end == math.inf

    def lease_grace_ms(self) -> int:
        """Return how long past its deadline another worker's lease should still be respected.

        No worker can renew during an outage. Taking over as soon as the database is back would
        repeat jobs that are still running, and would use up their attempts.

        The grace reaches back one TTL before this worker's first error. An idle worker only reads,
        so it notices a locked database only when it tries to take over an expired lease.
        """
        if time.monotonic() >= self._recovery_end:
            return 0
        with self._lock:
            self._update()
            return round(1000 * (self._longest_seconds + self._ttl_seconds))

    def _update(self) -> None:
        """Measure the outage, or forget it once the holders have had time to recover."""
        now = time.monotonic()
        if now >= self._recovery_end:
            self._failing_since.clear()
            self._longest_seconds = 0.0
        for since in self._failing_since.values():
            self._longest_seconds = max(self._longest_seconds, now - since)

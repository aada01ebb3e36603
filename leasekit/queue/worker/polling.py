"""Decide how often a worker with a free slot asks the database for a job."""

import math
import time
from collections.abc import Callable
from typing import Final

from leasekit.records.jobs.store import QueueState

IDLE_AFTER_SECONDS: Final = 10.0  # since a job last started or ended
IDLE_POLL_SECONDS: Final = 0.2


class Poller:
    """Polls at most once in each turn of the main loop, and skips turns to spare an idle server.

    The turns themselves keep their pace, so this does not delay the response to a stop signal.
    """

    def __init__(self, *, is_server: bool) -> None:
        self._idle_after_seconds = IDLE_AFTER_SECONDS if is_server else math.inf
        self._state: QueueState | None = None
        self._active_at = self._polled_at = time.monotonic()

    def start_turn(self) -> None:
        """Discard the latest answer, if it is time for another poll."""
        now = time.monotonic()
        is_idle = now - self._active_at >= self._idle_after_seconds
        if not is_idle or now - self._polled_at >= IDLE_POLL_SECONDS:
            self._state = None

    def note_activity(self) -> None:
        """Discard the latest answer, and poll in every turn again."""
        self._state, self._active_at = None, time.monotonic()

    def state(self, poll: Callable[[], QueueState]) -> QueueState:
        """Return the latest answer, after calling `poll` if there is none."""
        if self._state is None:
            self._state, self._polled_at = poll(), time.monotonic()
        return self._state

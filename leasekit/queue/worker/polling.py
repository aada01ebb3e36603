"""Decide when a worker with a free slot asks the database for a job."""

import math
import time
from collections.abc import Callable, Sequence
from typing import Final

from leasekit.backends.base import Session, Wait
from leasekit.records.jobs.store import QueueState

IDLE_AFTER_SECONDS: Final = 10.0  # since a job last started or ended
IDLE_POLL_SECONDS: Final = 0.2
MAX_FALSE_ALARMS: Final = 3  # in a row; other workers or queues are then getting the jobs
ANNOUNCED: Final = QueueState(has_claimable_job=True, is_drained=False)


class Poller:
    """Polls at most once in each turn of the main loop, and skips turns to spare an idle server.

    The turns themselves keep their pace, so this does not delay the response to a stop signal. An
    announcement of a job starts the next turn early.

    Attributes:
        turn_started_at: When the current turn began, by `time.monotonic`.
    """

    def __init__(self, *, is_server: bool) -> None:
        self._is_server = is_server
        self._idle_after_seconds = IDLE_AFTER_SECONDS if is_server else math.inf
        self._state: QueueState | None = None
        self.turn_started_at = self._active_at = self._polled_at = time.monotonic()
        self._is_announced = False
        self._alarm_count = 0  # since the last claim, or the last turn without an announcement

    def start_turn(self) -> None:
        """Discard the latest answer, if it is time for another poll."""
        now = self.turn_started_at = time.monotonic()
        is_idle = now - self._active_at >= self._idle_after_seconds
        if self._is_announced:
            # On a server, a claim that finds nothing costs little more than a poll.
            self._state, self._is_announced = ANNOUNCED if self._is_server else None, False
        elif not is_idle or now - self._polled_at >= IDLE_POLL_SECONDS:
            self._state = None

    def note_step(self, *, has_found_nothing: bool) -> None:
        """Discard the latest answer. After any progress, poll in every turn again."""
        was_false_alarm = has_found_nothing and self._state is ANNOUNCED
        self._state = None
        if not was_false_alarm:
            self._active_at, self._alarm_count = time.monotonic(), 0

    def forget_state(self) -> None:
        """Discard the latest answer, because the worker itself may have added a job."""
        self._state = None

    def state(self, poll: Callable[[], QueueState]) -> QueueState:
        """Return the latest answer, after calling `poll` if there is none."""
        if self._state is None:
            self._state, self._polled_at = poll(), time.monotonic()
        return self._state

    def wait_for_job(self, session: Session, queues: Sequence[str], wait: Wait) -> None:
        """Call `wait`, which an announcement ends unless too many have brought no job."""
        may_wake = self._alarm_count < MAX_FALSE_ALARMS
        is_announced = session.wait_for_job(queues, wait if may_wake else lambda _: wait(None))
        self._alarm_count = self._alarm_count + 1 if is_announced else 0
        self._is_announced = is_announced and may_wake

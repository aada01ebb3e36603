"""Find a loop that polls a tool. An equal call only replays its result, so it would never end."""

from __future__ import annotations

import time
from collections import Counter
from typing import Final

from leasekit.errors import GiveUp
from leasekit.events.logger import warn_once

# A quick batch can have any number of equal calls, so only one counts in each interval.
INTERVAL_SECONDS: Final = 5.0
WARNING_COUNT: Final = 3
MAX_IDLE_COUNT: Final = 720
POLLING: Final = (
    "the work keeps making one call of the tool %s, which only replays its first result; to poll, "
    "remove the wrapper or add the round's number to once_per, and otherwise keep that result"
)


class Repeats:
    """The calls of one holder since its latest request to a model. Any thread can use it.

    Attributes:
        tools: The names of those whose calls the holder has repeated at any time.
    """

    def __init__(self) -> None:
        self.tools: set[str] = set()
        self._counts: dict[str, tuple[int, float]] = {}  # by step, with the time of the latest
        self._idle_counts: Counter[str] = Counter()  # since the latest progress

    def note_request(self) -> None:
        """Start again, because the instructions for each request can call a tool."""
        self._counts.clear()
        self._idle_counts.clear()

    def note_progress(self, step: str) -> None:
        """Note that the work has reached a step for the first time, or has run its function."""
        self._counts.pop(step, None)
        self._idle_counts.clear()

    def check(self, tool: str, step: str, *, may_stop: bool) -> None:
        """Count a repeated call. Warn of a loop, and raise GiveUp if it does nothing else."""
        self.tools.add(tool)
        now = time.monotonic()
        count, counted_at = self._counts.get(step, (0, now))
        if count and now < counted_at + INTERVAL_SECONDS:
            return
        self._counts[step] = count + 1, now
        self._idle_counts[step] += 1
        if may_stop and self._idle_counts[step] >= MAX_IDLE_COUNT:
            raise GiveUp(POLLING % tool)
        if count + 1 == WARNING_COUNT:
            warn_once(POLLING, tool)

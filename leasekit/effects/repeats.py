"""Find a loop that polls a tool. An equal call only replays its result, so it would never end."""

from __future__ import annotations

import time
from typing import Final

from leasekit.errors import GiveUp
from leasekit.events.logger import warn_once

# A quick batch can have any number of equal calls, so only one counts in each interval.
INTERVAL_SECONDS: Final = 5.0
WARNING_COUNT: Final = 3
MAX_COUNT: Final = 60
PROBLEM: Final = (
    "the work keeps making one call of the tool %s, which only replays its first result; to poll, "
    "remove the wrapper or add the round's number to once_per, and otherwise keep that result"
)


class Repeats:
    """The calls of one holder since it has last run a step's function or asked a model."""

    def __init__(self) -> None:
        self._counts: dict[str, tuple[int, float]] = {}  # by step, with the time of the latest

    def note_progress(self) -> None:
        """Note that the work does something else than replaying tools."""
        self._counts.clear()

    def check(self, tool: str, step: str, *, may_stop: bool) -> None:
        """Count a call. Log a warning for a loop, and raise GiveUp if it goes on."""
        now = time.monotonic()
        count, counted_at = self._counts.get(step, (0, now))
        if count and now < counted_at + INTERVAL_SECONDS:
            return
        self._counts[step] = count + 1, now
        if may_stop and count >= MAX_COUNT:
            raise GiveUp(PROBLEM % tool)
        if count + 1 == WARNING_COUNT:
            warn_once(PROBLEM, tool)

"""Keep a replay, which needs no model, from winning a race that the original request has lost.

    await asyncio.gather(guardrail(question), agent(question))

If the guardrail's reply came first, it could stop the agent. Recorded replies take no time, so in a
retry the agent could act first. A replay therefore waits for the reply that preceded it.
"""

import time
from typing import Final

from leasekit.holds.calls import POLL_SECONDS
from leasekit.holds.effects.protocol import Driver
from leasekit.records.steps.stored_format import ModelRequest

MAX_SECONDS: Final = 60.0  # a request that seems slower can have been paused


class ReplyOrder:
    """The order in which one holder gets its replies.

    Attributes:
        latest: The step of the latest one in each place. A replay can skip another place.
    """

    def __init__(self) -> None:
        self.latest: dict[str, str] = {}
        self._delivered: set[str] = set()

    def note_delivery(self, place: str, step: str) -> None:
        """Note that a step has delivered its reply."""
        self.latest[place] = step
        self._delivered.add(step)

    async def wait(self, driver: Driver, request: ModelRequest, *, is_last: bool) -> None:
        """Wait for the last reply that arrived during a request, but no longer than that took.

        The recording's last reply takes all that time, because other code, such as a guardrail,
        can have kept the work from acting on it.
        """
        deadline = time.monotonic() + min(request.seconds, MAX_SECONDS)
        may_go = not (is_last or request.waits_for)
        while not (may_go or driver.is_stopping()) and time.monotonic() < deadline:
            # Sleep once more, so that the other reply's caller runs first.
            may_go = not is_last and request.waits_for in self._delivered
            await driver.sleep(POLL_SECONDS)

"""Tell whether the work may have acted on a model's reply."""

from collections.abc import Mapping
from typing import Final

from leasekit.records.steps.stored_format import INHERITED_EPOCH, BoundStep, digest

INTERRUPT: Final = "interrupt"  # returned in place of a step's name


class StepOrder:
    """The tools and effects that have started, in their order relative to the replies."""

    def __init__(self, steps: Mapping[str, BoundStep]) -> None:
        started = (
            (step.order(), name, step.state == "cleared")
            for name, step in steps.items()
            if step.binding.request is None
        )
        self._latest_first = sorted(started, reverse=True)

    def find_later(self, reply: BoundStep, *, includes_refused: bool = False) -> str | None:
        """Return a step that has started since a reply, apart from the calls around its request.

        The work can have acted on the reply in such a step. Return INTERRUPT for the reply of an
        earlier turn, which a person can have approved.
        """
        if reply.epoch == INHERITED_EPOCH:
            return INTERRUPT
        enclosing = reply.binding.request.enclosing if reply.binding.request else []
        for order, name, was_refused in self._latest_first:
            if (includes_refused or not was_refused) and digest(name) not in enclosing:
                return name if order > reply.order() else None
        return None

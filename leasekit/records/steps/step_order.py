"""Tell whether the work may have acted on a model's reply."""

from collections.abc import Mapping
from typing import Final

from leasekit.records.steps.stored_format import INHERITED_EPOCH, BoundStep, digest

INTERRUPT: Final = "interrupt"  # stands for a step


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
        """Return a step that has started since a reply, other than those that asked for it."""
        if reply.epoch == INHERITED_EPOCH:  # a person can have approved it
            return INTERRUPT
        enclosing = reply.binding.request.enclosing if reply.binding.request else []
        for order, name, was_refused in self._latest_first:
            if (includes_refused or not was_refused) and digest(name) not in enclosing:
                return name if order > reply.order() else None
        return None

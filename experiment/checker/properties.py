"""The properties that the model checker verifies.

Each predicate returns True when its property is violated. Its docstring is printed as the
description of that violation.
"""

from functools import cache
from typing import NamedTuple


class History(NamedTuple):
    """What the properties need to know about earlier calls."""

    acquired_epochs: tuple[int, ...] = ()  # returned to a worker by `claim` or `take_over`
    highest_written_epoch: int = 0
    mismatch_reported: bool = False  # `reconcile` returned a "value" finding
    broken: tuple[str, ...] = ()  # the properties violated so far


class Observation(NamedTuple):
    """The effect of the latest call."""

    history: History
    tick: int
    result: str | None  # in the lease table
    value: str | None  # of the document
    written_epoch: int = 0  # 0 unless the call was an accepted write
    deadline: int = 0  # of the caller's lease
    acquired_epoch: int = 0  # 0 unless the call gave the worker a new lease


def split(call: Observation) -> bool:
    """The recorded result and the document come from different workers, undetected."""
    both_exist = call.result is not None and call.value is not None
    return both_exist and call.result != call.value and not call.history.mismatch_reported


def overwrite(call: Observation) -> bool:
    """A write is accepted after a write with a higher epoch."""
    return 0 < call.written_epoch < call.history.highest_written_epoch


def window(call: Observation) -> bool:
    """A write is accepted after another worker has acquired a higher epoch."""
    return 0 < call.written_epoch < max(call.history.acquired_epochs, default=0)


def late(call: Observation) -> bool:
    """A write is accepted after its lease has expired (harmless by itself)."""
    return call.written_epoch > 0 and call.deadline <= call.tick


def twice(call: Observation) -> bool:
    """Two workers acquire the same epoch."""
    return call.acquired_epoch in call.history.acquired_epochs


def stuck(result: str | None, value: str | None, new_worker_value: str) -> bool:
    """After all leases expire, a new worker cannot finish the work on its first attempt."""
    return not result == value == new_worker_value


SAFETY_PROPERTIES = {
    "split": split,
    "overwrite": overwrite,
    "window": window,
    "late": late,
    "twice": twice,
}
PROPERTY_NAMES = (*SAFETY_PROPERTIES, "stuck")
PROPERTY_DESCRIPTIONS = {
    name: rule.__doc__ or "" for name, rule in [*SAFETY_PROPERTIES.items(), ("stuck", stuck)]
}


@cache
def update_history(call: Observation) -> History:
    """Evaluate the safety properties for a call, and return the history that includes it."""
    history = call.history
    return history._replace(
        acquired_epochs=tuple(sorted({*history.acquired_epochs, call.acquired_epoch} - {0})),
        highest_written_epoch=max(history.highest_written_epoch, call.written_epoch),
        broken=tuple(
            name
            for name, is_violated in SAFETY_PROPERTIES.items()
            if name in history.broken or is_violated(call)
        ),
    )

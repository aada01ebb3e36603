"""The properties that the model checker verifies.

Each predicate returns True when its property is violated. Its docstring is printed as the
description of that violation.
"""

from __future__ import annotations

from functools import cache
from typing import NamedTuple


class History(NamedTuple):
    """What the guarantees need to know of the calls before."""

    announced: tuple[int, ...] = ()  # the epochs whose takeover was announced to a worker
    accepted: int = 0  # the highest epoch of an accepted write
    named: bool = False  # reconcile has named the resource as "value"
    broken: tuple[str, ...] = ()


class Observation(NamedTuple):
    """What a call has just done; `epoch` is that of a write that was accepted, else 0."""

    past: History
    tick: int
    result: str | None
    value: str | None
    epoch: int = 0
    deadline: int = 0
    announced: int = 0


def split(now: Observation) -> bool:
    """The recorded result and the document come from different workers, undetected."""
    both = now.result is not None and now.value is not None
    return both and now.result != now.value and not now.past.named


def overwrite(now: Observation) -> bool:
    """A write is accepted after a write with a higher epoch."""
    return 0 < now.epoch < now.past.accepted


def window(now: Observation) -> bool:
    """A write is accepted after another worker has acquired a higher epoch."""
    return 0 < now.epoch < max(now.past.announced, default=0)


def late(now: Observation) -> bool:
    """A write is accepted after its lease has expired (harmless by itself)."""
    return now.epoch > 0 and now.deadline <= now.tick


def twice(now: Observation) -> bool:
    """Two workers acquire the same epoch."""
    return now.announced in now.past.announced


def stuck(result: str | None, value: str | None, fresh: str) -> bool:
    """After all leases expire, a new worker cannot finish the work on its first attempt."""
    return not result == value == fresh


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
def update_history(now: Observation) -> History:
    """Note what a moment has broken, and what the next ones need to know of it."""
    past = now.past
    broken = (name for name, rule in SAFETY_PROPERTIES.items() if name in past.broken or rule(now))
    announced = sorted({*past.announced, now.announced} - {0})
    return History(tuple(announced), max(past.accepted, now.epoch), past.named, tuple(broken))

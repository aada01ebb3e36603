"""Symmetry reduction: permute worker names so that equivalent states are explored only once.

This is sound because all workers choose from the same programs and the store treats all names
alike. `World.make` verifies the second condition for every call.
"""

from __future__ import annotations

import itertools
import re
from functools import lru_cache
from typing import Any, NamedTuple

WORKER_NAMES = "ABCD"  # at most three, and a fresh one


class Permutation(NamedTuple):
    """One of the ways in which workers can exchange their names, and so their places."""

    names: str  # the new ones of A, of B and so on
    before: str  # the names that undo it
    places: tuple[int, ...]  # where the mover that is now in each place was before


def name_permutations(workers: int) -> list[Permutation]:
    """Return every way, that in which all keep their names first."""
    found = []
    for order in itertools.permutations(range(workers)):
        names = "".join(WORKER_NAMES[order.index(worker)] for worker in range(workers))
        before = "".join(WORKER_NAMES[worker] for worker in order)
        places = (0, *(worker + 1 for worker in order), workers + 1)  # the clock's, the operator's
        found.append(Permutation(names, before, places))
    return found


@lru_cache(maxsize=None, typed=True)
def rename_workers(part: Any, names: str) -> Any:
    """Return a part of a state, or a call, with the new names in it, in a statement's text too.

    The values that workers write are their names in small letters.
    """
    if isinstance(part, str):
        old = WORKER_NAMES[: len(names)]
        table = str.maketrans(old + old.lower(), names + names.lower())
        return re.sub(r"\b\w\b", lambda name: name[0].translate(table), part)
    if isinstance(part, tuple):
        parts = [rename_workers(one, names) for one in part]
        return part._make(parts) if hasattr(part, "_make") else tuple(parts)
    return part

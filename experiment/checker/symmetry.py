"""Symmetry reduction: permute worker names so that equivalent states are explored only once.

This is sound because all workers choose from the same programs and the store treats all names
alike. `World.execute` verifies the second condition for every call.
"""

import itertools
import re
from functools import lru_cache
from typing import Any, NamedTuple

WORKER_NAMES = "ABCD"  # up to three workers, and the new worker of the "stuck" property


class Permutation(NamedTuple):
    """A renaming of the workers, which also reorders them within a state."""

    names: str  # the new names of A, B and so on
    inverse: str  # the names that undo this renaming
    positions: tuple[int, ...]  # the previous position of each actor in the renamed state


def name_permutations(workers: int) -> list[Permutation]:
    """Return every permutation of the workers, starting with the identity."""
    permutations = []
    for order in itertools.permutations(range(workers)):
        names = "".join(WORKER_NAMES[order.index(worker)] for worker in range(workers))
        inverse = "".join(WORKER_NAMES[worker] for worker in order)
        # The clock stays first, and the operator last.
        positions = (0, *(worker + 1 for worker in order), workers + 1)
        permutations.append(Permutation(names, inverse, positions))
    return permutations


@lru_cache(maxsize=None, typed=True)
def rename_workers(value: Any, names: str) -> Any:
    """Rename the workers throughout a call or a part of a state, including in SQL text.

    Each worker writes its name in lowercase as the document, so those values are renamed too.
    """
    if isinstance(value, str):
        old = WORKER_NAMES[: len(names)]
        table = str.maketrans(old + old.lower(), names + names.lower())
        return re.sub(r"\b\w\b", lambda match: match[0].translate(table), value)
    if isinstance(value, tuple):
        items = [rename_workers(item, names) for item in value]
        return value._make(items) if hasattr(value, "_make") else tuple(items)
    return value

"""Find the acts among the stored steps, including those that have no mark of the replay rule.

Up to 0.27.0, a step has a mark only under `require_replay`. The history shows which calls were
running when an unmarked step began, and only those can enclose it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from leasekit.backends.base import Session
from leasekit.effects.stored_format import ANY_SAVER, ANY_STEP, Act, BoundStep, digest
from leasekit.events import sql
from leasekit.events.recorder import recorder_for


def read_acts(session: Session, name: str, steps: Mapping[str, BoundStep]) -> dict[str, Act]:
    """Return the mark of each act among a name's steps, or else one that stands in for it."""
    called = {step: each for step, each in steps.items() if each.state != "cleared"}
    acts = {step: each.binding.act for step, each in called.items() if each.binding.act}
    unmarked = [
        step
        for step, each in called.items()
        if not (each.binding.act or each.may_repeat or each.binding.is_owed or each.binding.marks)
    ]
    enclosing = _read_enclosing(session, name, steps) if unmarked else {}
    for step in unmarked:
        acts[step] = Act([*enclosing.get(step, [ANY_STEP]), ANY_SAVER], None, ())
    return acts


def _read_enclosing(
    session: Session, name: str, steps: Mapping[str, BoundStep]
) -> dict[str, list[str]]:
    """Return, for each step in the history, the digests of the done steps that can enclose it."""
    if not recorder_for(session).is_enabled:
        return {}
    by_subject = {f"step {step!r}": step for step in steps}
    running: dict[int, set[str]] = defaultdict(set)  # by epoch
    enclosing = {}
    for epoch, kind, detail in session.read((sql.LIST_CALLS, {"name": name})).results[0]:
        if (step := by_subject.get(detail.rpartition(", attempt ")[0])) is None:
            continue
        running[epoch].discard(digest(step))
        if kind == "effect_started":
            enclosing[step] = list(running[epoch])
            if steps[step].state == "done":
                running[epoch].add(digest(step))
    return enclosing

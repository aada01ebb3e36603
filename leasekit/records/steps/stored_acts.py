"""Find the acts among the stored steps, including those that have no mark of the replay rule.

A step that was migrated from an earlier format can lack its mark, and so does not say which calls
enclose it. The history then shows which calls were running when the step began, and only those can
enclose it.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping

from leasekit.backends.base import Session
from leasekit.records.events import sql
from leasekit.records.events.recorder import recorder_for
from leasekit.records.steps.stored_format import ANY_SAVER, ANY_STEP, Act, BoundStep, digest


def read_acts(session: Session | None, name: str, steps: Mapping[str, BoundStep]) -> dict[str, Act]:
    """Return the mark of each act among a name's steps. Make one up for an act that has none."""
    called = ((step, each.binding.act) for step, each in steps.items() if each.state != "cleared")
    unmarked = [step for step, each in steps.items() if each.is_unmarked() and not each.may_repeat]
    return {step: act for step, act in called if act} | mark(session, name, steps, unmarked)


def mark(
    session: Session | None, name: str, steps: Mapping[str, BoundStep], unmarked: Collection[str]
) -> dict[str, Act]:
    """Make up a mark for each of the `unmarked` steps. Without a session, read no history."""
    enclosing = _read_enclosing(session, name, steps) if session and unmarked else {}
    return {step: Act([*enclosing.get(step, [ANY_STEP]), ANY_SAVER], None, ()) for step in unmarked}


def _read_enclosing(
    session: Session, name: str, steps: Mapping[str, BoundStep]
) -> dict[str, list[str]]:
    """Return, for each step in the history, the calls that were running when it began.

    A running call that is not done appears as ANY_STEP instead of its digest. It will run again,
    and if it was only parallel to the step, the rule would otherwise stop it for not reaching that
    step.
    """
    if not recorder_for(session).is_enabled:
        return {}
    by_subject = {f"step {step!r}": step for step in steps}
    running: dict[int, dict[str, str]] = defaultdict(dict)  # by epoch and step
    enclosing = {}
    for epoch, kind, detail in session.read((sql.LIST_CALLS, {"name": name})).results[0]:
        if (step := by_subject.get(detail.rpartition(", attempt ")[0])) is None:
            continue
        running[epoch].pop(step, None)
        if kind == "effect_started":
            enclosing[step] = list(running[epoch].values())
            running[epoch][step] = digest(step) if steps[step].state == "done" else ANY_STEP
    return enclosing

"""Apply the replay rule to the steps of `record_once`.

    def import_rows(key):
        ...  # fences a transaction, calls record_once(connection, held, "rows"), and commits
    held.effect("import", import_rows)

A retry replays "import", and so never reaches "rows". The rule must allow that, but the row of
`record_once` does not say what encloses its step. An effect therefore stores that it has called
`record_once`, and its replay counts as reaching all those steps. So does the use of a fenced saver.
"""

from collections.abc import Iterable
from typing import Final

from leasekit.holds.effects.replay_rule import rule_of
from leasekit.holds.effects.step_call import StepCall
from leasekit.holds.effects.steps import steps_of
from leasekit.holds.gate import WriteGate
from leasekit.records.steps.stored_format import ANY_SAVER, ANY_STEP, Act

SOURCE: Final = "record_once"
MARK: Final = Act([ANY_STEP, ANY_SAVER], None, ())


def require(gate: WriteGate, steps: Iterable[str]) -> None:
    """Let the rule require the steps that the earlier attempts have committed."""
    steps_of(gate).acts.add(dict.fromkeys(map(_name_act, steps), MARK))


async def admit(gate: WriteGate, step: str, *, is_async: bool) -> None:
    """Raise GiveUp unless the rule allows a step."""
    rule, acts = rule_of(gate), steps_of(gate).acts
    call = StepCall(gate, SOURCE, _name_act(step), may_repeat=False, is_async=is_async)
    await rule.note_call(call, MARK)
    # Do not wait for a missing step of `record_once`. A parallel branch could reach it only after
    # locking the fence, which this transaction has.
    is_held_back = not rule.allows_skipping and acts.is_new(call.step)
    missing = acts.list_missing() if is_held_back else []
    await rule.admit(call, MARK, may_wait=not (missing and missing[0].startswith(f"{SOURCE}(")))
    call.note_hidden_act([*call.list_ancestors(), *call.list_hidden_ancestors()])


def _name_act(step: str) -> str:
    """Return the rule's name for a step of `record_once`, which no effect's step should share."""
    return f"{SOURCE}({step})"

"""Apply the replay rule to the steps of `record_once`.

Their rows do not say what encloses a step. A tool or an effect therefore stores that it has called
`record_once`, and its replay stands for all those steps, as does a fenced saver.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from leasekit.effects.replay_rule import rule_of
from leasekit.effects.step_call import StepCall
from leasekit.effects.steps import steps_of
from leasekit.effects.stored_format import ANY_SAVER, ANY_STEP, Act
from leasekit.gate.write_gate import WriteGate
from leasekit.jobs.operations import OperationScope
from leasekit.sql import statements
from leasekit.sql.adapters.base import Adapter
from leasekit.sql.state import state_of

SOURCE: Final = "record_once"
MARK: Final = Act([ANY_STEP, ANY_SAVER], None, ())


async def admit(
    adapter: Adapter, gate: WriteGate, database: Hashable, scope: OperationScope, step: str
) -> None:
    """Raise GiveUp unless the rule allows a step in the fenced transaction of `adapter`."""
    rule, acts, state = rule_of(gate), steps_of(gate).acts, state_of(gate)
    call = StepCall(gate, SOURCE, _name_act(step), may_repeat=False, is_async=adapter.is_async)
    await rule.note_call(call, MARK)
    if gate.client.initial_epoch > 1 and database not in state.read_databases:
        rows = await adapter.execute(statements.LIST_OPERATIONS, scope._asdict())
        recorded = (each for (each,) in rows if not each.startswith(statements.TURN_PREFIX))
        acts.add(dict.fromkeys(map(_name_act, recorded), MARK))
        state.read_databases.add(database)
    # No parallel branch can reach a step of its own while this transaction has the fence.
    is_held_back = not rule.allows_skipping and acts.is_new(call.step)
    missing = acts.list_missing() if is_held_back else []
    await rule.admit(call, MARK, may_wait=not (missing and missing[0].startswith(f"{SOURCE}(")))
    await rule.note_unplaced_act(call, [*call.list_ancestors(), *call.list_hidden_ancestors()])


def _name_act(step: str) -> str:
    """An effect can have the same step."""
    return f"{SOURCE}({step})"

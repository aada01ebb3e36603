"""Connect `Held.effect` to the code for agents, but only in work that can have one."""

from __future__ import annotations

import sys
from functools import partial
from typing import Final

from leasekit.effects.agent_hooks import AgentHooks
from leasekit.effects.functions import perform_function
from leasekit.effects.steps import steps_of
from leasekit.gate.write_gate import WriteGate


def _find_hooks(gate: WriteGate) -> AgentHooks | None:
    """A LangGraph node can call an effect although nothing has imported `leasekit.langgraph`."""
    if not (steps_of(gate).has_agent or "langgraph.config" in sys.modules):
        return None
    from leasekit.agent_replay.holder import replay_of

    return replay_of(gate)


perform_effect: Final = partial(perform_function, _find_hooks)

"""What one holder remembers between the calls of its tools, and the replays that it refuses.

    for mailbox in sales, support:
        held.tool(once_per=["to"])(mailbox.send)(to="ada")
    switch("on"), switch("off"), switch("on")

A step has only the function's name and its arguments. A replay would therefore send nothing from
the second mailbox, and leave the switch off.
"""

from functools import cached_property, partial
from typing import Final, NamedTuple

from leasekit.agents.replay.agent_call import AgentCall
from leasekit.holds.calls import ActiveCall
from leasekit.holds.effects import protocol
from leasekit.holds.effects.step_call import StepCall
from leasekit.holds.effects.steps import Steps, steps_of
from leasekit.holds.gate import WriteGate
from leasekit.holds.participants import Participant
from leasekit.records.steps import stored_acts
from leasekit.records.steps.stored_format import Arguments, Digests, TaskIds, are_parallel

OTHER_OBJECT: Final = (
    "another object's method has used that step; if both must act, give each its own __name__, or "
    "add a parameter that tells them apart to once_per"
)
RETURN_TO_STEP: Final = (
    "it has acted before a call with other values, which can have undone it; if it must act again, "
    "add a parameter that tells the calls apart to once_per, such as the ID of the model's call"
)


class Use(NamedTuple):
    """A call that has got the result of its step."""

    owner: object
    ancestors: list[ActiveCall]
    task_ids: TaskIds
    reply: str | None  # the step of the latest one in its place
    previous_tick: int  # when the previous call in its context was created
    created_tick: int
    ended_tick: int

    def follows(self, other: Use) -> bool:
        """Return False for the parallel calls of one reply, whichever happens to run first."""
        ids = self.task_ids, other.task_ids
        is_later_turn = self.reply != other.reply or not (ids[0] == ids[1] or are_parallel(*ids))
        is_ordered = is_later_turn or other.created_tick <= self.previous_tick
        return is_ordered and other.ended_tick < self.created_tick

    def has_lost_caller(self) -> bool:
        """Return whether a call around it has failed, and can therefore run again."""
        return any(not each.has_result and each not in each.calls.active for each in self.ancestors)


class ToolSteps(Participant):
    """Any thread can use it. Call `Steps.load` before its methods.

    Attributes:
        tools: The code of each tool, by its name.
        call_ticks: By step, when a tool last called it.
        started: The steps whose function this holder has called, unless that has refused.
        missing_outcomes: The steps that keep the work from succeeding; see that module.
    """

    def __init__(self, steps: Steps) -> None:
        self.tools: dict[str, object] = {}
        self.call_ticks: dict[str, int] = {}
        self.started: set[str] = set()
        self.missing_outcomes: set[str] = set()
        self.uses: dict[str, Use] = {}  # the latest of each step
        self._steps = steps
        self._latest: dict[str, str] = {}  # by tool, the step of its latest use
        self._keyed_tools: set[str] = set()
        self._identities: set[tuple[str, str]] = set()  # of the uses, with their outermost tasks

    def is_done(self, step: str) -> bool:
        """Return whether an earlier attempt has recorded a step."""
        stored = self._steps.stored.get(step)
        return stored is not None and stored.state == "done"

    def has_started(self, step: str) -> bool:
        """Return whether a step is known to be running or to have run, in any attempt."""
        return step in self.started or self.is_done(step)

    async def require_unmarked(self, call: StepCall) -> None:
        """Require the unmarked steps of a tool with `key`, which their rows do not show as acts."""
        if call.source in self._keyed_tools:
            return
        earlier, prefix = self._steps.earlier.copy(), f"{call.source}("
        steps = [k for k, each in earlier.items() if k.startswith(prefix) and each.is_unmarked()]
        if steps:
            mark = partial(stored_acts.mark, name=call.name, steps=earlier, unmarked=steps)
            self._steps.acts.add(await protocol.run_with_retries(call, mark))
        self._keyed_tools.add(call.source)

    def find_step(self, step: str, arguments: Arguments) -> str:
        """Return the step of an earlier attempt's equal call, in case `once_per` has changed."""
        if step in self._steps.earlier:
            return step
        return self._by_arguments.get(_describe_call(step, arguments.digests), step)

    @cached_property
    def _by_arguments(self) -> dict[object, str]:
        return {
            _describe_call(step, each.binding.digests): step
            for step, each in self._steps.earlier.copy().items()
            if each.state != "cleared" and each.binding.digests
        }

    def note_result(self, call: AgentCall, use: Use) -> str | None:
        """Return why a call may have been meant to act, although another has used its step."""
        earlier, latest = self.uses.get(call.step), self.uses.get(self._latest.get(call.source, ""))
        self.uses[call.step], self._latest[call.source] = use, call.step
        identity = call.identity, repr(use.task_ids[:1])
        is_retry_of_node = identity in self._identities
        self._identities.add(identity)
        if earlier is None or latest is None or is_retry_of_node or earlier.has_lost_caller():
            return None
        if earlier.owner is not use.owner and earlier.owner != use.owner:
            return OTHER_OBJECT
        is_return = latest.follows(earlier) and use.follows(latest)
        return RETURN_TO_STEP if call.is_act and is_return else None

    def check_end(self) -> None:
        """Forget the uses, which can refer to the gate."""
        self.uses.clear()


def _describe_call(step: str, digests: Digests) -> object:
    return step.partition("(")[0], frozenset(digests.items())


def tool_steps_of(gate: WriteGate) -> ToolSteps:
    """Return those of the holder that uses `gate`."""
    steps: ToolSteps | None = gate.states.get(ToolSteps)
    if steps is None:
        steps = gate.states.setdefault(ToolSteps, ToolSteps(steps_of(gate)))
        gate.participants.add(steps)
    return steps

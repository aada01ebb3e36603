"""An effect that can run in a LangGraph task, and how any call of an agent finds its place."""

from functools import partial
lazy import asyncio

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.replay import stored_calls
from leasekit.agents.replay.holder import new_call_site, replay_of
from leasekit.agents.replay.recording import Place, name_place
from leasekit.agents.replay.stored_calls import CallDetails
from leasekit.agents.replay.task_positions import CallInTask, TaskStep, enter_task
from leasekit.agents.replay.turn_steps import REPEATED_ACT
from leasekit.errors import GiveUp
from leasekit.holds.effects import protocol
from leasekit.holds.effects.functions import StepUse, UserFunction
from leasekit.holds.effects.nested_call import NestedCall
from leasekit.holds.effects.step_call import StepCall
from leasekit.holds.gate import WriteGate
from leasekit.holds.participants import WriteCounts
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.steps.model import Call, Effect
from leasekit.records.steps.stored_format import Act, Arguments


class AgentCall(NestedCall, CallInTask):
    """A call of `Held.effect` once LangGraph is imported, or of a tool; see `ToolCall`.

    A saver lets a retry skip a finished task, just as a replay skips the calls inside an effect.

    Attributes:
        identity: Tells it from the work's other calls, in the same way in every attempt.
        place: What encloses it. It is known once the step is chosen.
    """

    place: Place

    def __init__(
        self, gate: WriteGate, source: str, use: StepUse, arguments: Arguments | None = None
    ) -> None:
        self._agent, self._details = replay_of(gate), CallDetails(arguments)
        self.identity = use.step
        super().__init__(gate, source, use, new_call_site(gate, use.function))

    def end(self) -> None:
        """Also forget its task."""
        super().end()
        self.task_step = None

    async def _reserve_step(self) -> None:
        self._choose_step()
        await super()._reserve_step()

    def _choose_step(self) -> None:
        """Change the step if the call repeats an earlier turn's. Raise GiveUp if none will do."""
        check_graph(self, self._use.function, needs_position=bool(self._agent.turns))
        if mark := enter_turn(self, self._use.function):
            self._details = self._details._replace(mark=mark)

    def _describe_act(self) -> Act:
        """Add the calling task. Raise GiveUp if the call would repeat an act of an earlier turn."""
        self.place = locate(self, self._use.function)
        task = self.place.task
        act = Act(self.place.enclosing, task.as_saved(), task.ids, position=task.name_position())
        turn = self._agent.turns.get(task.thread)
        if turn and turn.would_repeat(self, act) and not self._rule.allows_skipping:
            self.decide(error := GiveUp(REPEATED_ACT % self.step))
            raise error
        return act

    async def _reach_step(self, call: Call, act: Act) -> None:
        """Also give the step the positions that it has had in the calling task."""
        await super()._reach_step(call, act)
        if scratchpad := internals.find_scratchpad(self._use.function):
            positions, arguments = self._agent.positions, self._details.arguments
            step = TaskStep(call, arguments, scratchpad.task, positions, self.gate.session)
            enter_task(self, step, scratchpad, positions)

    async def _commit_intent(self, call: Call) -> Effect:
        details = self._details._replace(place=self.place.name if self._details.mark else "")
        return await protocol.commit_intent(
            self, call, partial(stored_calls.begin, details=details)
        )

    async def _note_replay(self) -> None:
        """Also read the step's answers, as its function would have."""
        if self.task_step:
            self.task_step.note_replay()
        await super()._note_replay()

    async def _run_function(self, key: str) -> object:
        self._agent.recording.note_start(self.place.task)
        if self.task_step:
            self.task_step.start(key)
        return await super()._run_function(key)

    async def _settle_failure(self, call: Call, error: Exception, *, is_refusal: bool) -> None:
        await self._after_user_code(error, is_outcome_safe=is_refusal or self.may_repeat)
        await super()._settle_failure(call, error, is_refusal=is_refusal)

    async def _settle_value(self, call: Call, value: object, writes: WriteCounts) -> JobResult:
        await self._after_user_code(None)
        return await super()._settle_value(call, value, writes)

    async def _run_check(self, check: UserFunction, intent: Effect) -> JobResult | None:
        if self.task_step:
            self.task_step.start(intent.key, checked_attempt=intent.attempt)
        try:
            result = await super()._run_check(check, intent)
        except Exception as error:
            await self._after_user_code(error, is_outcome_safe=self.may_repeat)
            raise
        await self._after_user_code(None)
        return result

    async def _after_user_code(
        self, error: Exception | None, *, is_outcome_safe: bool = True
    ) -> None:
        """Store the positions that the function or `check` has taken, before its outcome.

        `is_outcome_safe` is false if the error leaves an intent that only an operator can settle.
        """
        if self.task_step:
            await self.task_step.save(self, error)

    def _note_stop(self, error: Exception) -> None:
        """Also keep an unfenced saver from recording the calling task, as a fenced one would."""
        internals.discard_result(self.gate, self._use.function, error)
        super()._note_stop(error)


# The `function` of a call can have the config of its task. A model's call has none.


def check_graph(active: StepCall, function: object, *, needs_position: bool) -> None:
    """Decide the work if this release of LangGraph keeps the call from being replayed."""
    try:
        internals.check_internals(active.gate, function, needs_position=needs_position)
    except GiveUp as error:
        active.decide(error)
        raise


def enter_turn(active: StepCall, function: object) -> str:
    """Use an earlier turn's step if the call repeats it. Return its mark in the running turn."""
    if not (turns := replay_of(active.gate).turns):
        return ""
    place = locate(active, function)
    task = place.task
    running = (each for each in reversed(turns.copy().values()) if each.is_running)
    if (turn := turns.get(task.thread) or next(running, None)) is None:
        return ""
    mark = turn.mark(task)
    is_needed = active.list_ancestors() or (active.site and active.site.is_skipped_by_retry())
    if turn.has_ended and turn.is_in_last_superstep(mark) and not is_needed:
        raise asyncio.CancelledError(
            "its turn has ended, so the job that resumes it makes this call"
        )
    is_saved = internals.watch_task(active.gate, function) if task.thread in turns else None
    active.step = turn.choose_step(active.step, mark, is_saved)
    turn.check_use(active.step, place, may_repeat=active.may_repeat)
    return mark


def locate(active: StepCall, function: object) -> Place:
    """Return what encloses a call."""
    task, parent = internals.locate_task(active.gate, function), active.parent
    identity = parent.step if isinstance(parent, StepCall) else ""
    if isinstance(parent, AgentCall):
        identity = parent.identity
    return Place(name_place(identity, task), task, active.list_enclosing_steps())

"""What one holder remembers about its agents, and what that adds to each of its calls."""

from collections.abc import Callable
lazy import asyncio

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.replay.recording import Place, Recording, name_place
from leasekit.agents.replay.reply_order import ReplyOrder
from leasekit.agents.replay.task_positions import Positions, TaskStep, enter_task
from leasekit.agents.replay.turn_steps import REPEATED_ACT, TurnSteps
from leasekit.errors import GiveUp
from leasekit.holds.effects.call_site import CallSite
from leasekit.holds.effects.replay_rule import rule_of
from leasekit.holds.effects.step_call import StepCall
from leasekit.holds.effects.steps import Steps, steps_of
from leasekit.holds.gate import WriteGate
from leasekit.holds.participants import Participant
from leasekit.records.steps.model import Call, Effect
from leasekit.records.steps.stored_format import Act


class AgentReplay:
    """Implements `AgentHooks`. Any thread can use it, and create it at any point of the work.

    Attributes:
        turns: The steps of its turn on each LangGraph thread, with the latest last.
        recording: The model's replies, and the failures that they answer. Call `Steps.load` first.
        reply_order: The order in which it has got its replies.
    """

    def __init__(self, steps: Steps, epoch: int) -> None:
        self.turns: dict[str, TurnSteps] = {}
        self.recording = Recording(epoch)
        self.reply_order = ReplyOrder()
        self._positions = Positions()
        steps.add_reader(self._read)

    def _read(self, steps: Steps) -> None:
        for step, each in steps.stored.items():
            self._positions.add(step, each.binding)
        self.recording.load(steps.earlier)

    def check_graph(self, active: StepCall, *, needs_position: bool) -> None:
        """Decide the work if this release of LangGraph keeps the call from being replayed."""
        try:
            internals.check_internals(active.gate, active.function, needs_position=needs_position)
        except GiveUp as error:
            active.decide(error)
            raise

    def enter_turn(self, active: StepCall) -> None:
        """Use an earlier turn's step if this call repeats it, and let the next turn do the same."""
        if not (turns := self.turns):
            return
        place = locate(active)
        task = place.task
        running = (each for each in reversed(turns.copy().values()) if each.is_running)
        if (turn := turns.get(task.thread) or next(running, None)) is None:
            return
        active.mark = turn.mark(task)
        is_needed = active.list_ancestors() or (active.site and active.site.is_recorded())
        if turn.has_ended and turn.is_in_last_superstep(active.mark) and not is_needed:
            raise asyncio.CancelledError(
                "its turn has ended, so the job that resumes it makes this call"
            )
        is_saved = self.watch_caller(active) if task.thread in turns else None
        active.step = turn.choose_step(active.step, active.mark, is_saved)
        turn.check_use(active.step, place, may_repeat=active.may_repeat)

    # ---- The methods of `AgentHooks`

    def watch_caller(self, active: StepCall) -> Callable[[], bool] | None:
        """Watch the calling LangGraph task."""
        return internals.watch_task(active.gate, active.function)

    def choose_step(self, active: StepCall) -> None:
        """Check the release of LangGraph, and enter the running turn."""
        self.check_graph(active, needs_position=bool(self.turns))
        self.enter_turn(active)

    def add_place(self, active: StepCall, act: Act) -> Act:
        """Locate a call. Raise GiveUp if it would repeat an act of an earlier turn."""
        active.place = place = locate(active)
        task = place.task
        act = act._replace(task=task.as_saved(), task_ids=task.ids, position=task.name_position())
        turn = self.turns.get(task.thread)
        if turn and turn.would_repeat(active, act) and not rule_of(active.gate).allows_skipping:
            active.decide(error := GiveUp(REPEATED_ACT % active.step))
            raise error
        return act

    async def before_intent(self, active: StepCall, call: Call) -> None:
        """Give the step the positions that it has had in the calling task."""
        if scratchpad := internals.find_scratchpad(active.function):
            step = TaskStep(call, scratchpad.task, self._positions, active.gate.session)
            enter_task(active, step, scratchpad, self._positions)

    def before_check(self, active: StepCall, intent: Effect) -> None:
        """Let `check` take positions of its own."""
        if active.task_step:
            active.task_step.start(intent.key, checked_attempt=intent.attempt)

    def before_function(self, active: StepCall, key: str) -> None:
        """Note that the work may be acting on the replies so far."""
        self.recording.note_start(active.place.task)
        if active.task_step:
            active.task_step.start(key)

    async def after_function(self, active: StepCall, error: Exception | None) -> None:
        """Store the positions that the function has taken in its task."""
        if active.task_step:
            await active.task_step.save(active, error)

    def after_replay(self, active: StepCall) -> None:
        """Read the step's answers, as its function would have."""
        if active.task_step:
            active.task_step.note_replay()

    def discard_caller(self, active: StepCall, error: Exception) -> None:
        """Keep an unfenced saver from recording the calling task."""
        internals.discard_result(active.gate, active.function, error)


def replay_of(gate: WriteGate) -> AgentReplay:
    """Return the state of the holder that uses `gate`."""
    replay: AgentReplay = gate.states.get(AgentReplay) or gate.states.setdefault(
        AgentReplay, AgentReplay(steps_of(gate), gate.client.initial_epoch)
    )
    return replay


class _AsyncCalls(Participant):
    may_start_tasks = True


def note_async_calls(gate: WriteGate) -> None:
    """Note that the work has an asynchronous tool or client, whose call a new task can make."""
    gate.participants.find_or_add(_AsyncCalls)


def locate(active: StepCall) -> Place:
    """Return what encloses a call. Its function can have a task's config."""
    task = internals.locate_task(active.gate, active.function)
    parent = active.parent.identity if isinstance(active.parent, StepCall) else ""
    return Place(name_place(parent, task), task, active.list_enclosing_steps())


def new_call_site(gate: WriteGate) -> CallSite:
    """Return the site of the running code, including its LangGraph task."""
    return CallSite(gate, internals.watch_task(gate, None))

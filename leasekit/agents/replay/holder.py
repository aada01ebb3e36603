"""What one holder remembers about its agents."""

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.replay.recording import Recording
from leasekit.agents.replay.reply_order import ReplyOrder
from leasekit.agents.replay.task_positions import Positions
from leasekit.agents.replay.turn_steps import TurnSteps
from leasekit.holds.effects.call_site import CallSite
from leasekit.holds.effects.steps import Steps, steps_of
from leasekit.holds.gate import WriteGate
from leasekit.holds.participants import Participant


class AgentReplay:
    """Any thread can use it, and create it at any point of the work.

    Attributes:
        turns: The steps of its turn on each LangGraph thread, with the latest last.
        recording: The model's replies, and the failures that they answer. Call `Steps.load` first.
        reply_order: The order in which it has got its replies.
        positions: What its steps have taken in LangGraph tasks.
    """

    def __init__(self, steps: Steps, epoch: int) -> None:
        self.turns: dict[str, TurnSteps] = {}
        self.recording = Recording(epoch)
        self.reply_order = ReplyOrder()
        self.positions = Positions()
        steps.add_reader(self._read)

    def _read(self, steps: Steps) -> None:
        for step, each in steps.stored.items():
            self.positions.add(step, each.binding)
        self.recording.load(steps.earlier)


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


def new_call_site(gate: WriteGate, function: object = None) -> CallSite:
    """Return the site of the running code, including its LangGraph task."""
    return CallSite(gate, internals.watch_task(gate, function))

"""How a tool, or an effect in a LangGraph task, takes part in an agent's work."""

from collections.abc import Callable
from typing import Protocol

from leasekit.holds.effects.step_call import StepCall
from leasekit.records.steps.model import Call, Effect
from leasekit.records.steps.stored_format import Act


class AgentHooks(Protocol):
    """The methods are in the order of their use. `AgentReplay` is the only implementation."""

    def watch_caller(self, active: StepCall) -> Callable[[], bool] | None:
        """Return a function that tells whether a retry skips the calling code, if it ever can."""

    def choose_step(self, active: StepCall) -> None:
        """Change the call's step if it must use another. Raise GiveUp if it can use none."""

    def add_place(self, active: StepCall, act: Act) -> Act:
        """Locate a call, and return its mark for the replay rule with the calling task."""

    async def before_intent(self, active: StepCall, call: Call) -> None:
        """Learn that the work has reached the step."""

    def before_check(self, active: StepCall, intent: Effect) -> None:
        """Learn that `check` is called for an open intent."""

    def before_function(self, active: StepCall, key: str) -> None:
        """Learn that the function is called."""

    async def after_function(self, active: StepCall, error: Exception | None) -> None:
        """Learn that the function or `check` has ended, before the outcome is stored."""

    def after_replay(self, active: StepCall) -> None:
        """Learn that the step is done without a call of its function."""

    def discard_caller(self, active: StepCall, error: Exception) -> None:
        """Keep the calling code from being recorded as finished."""

"""Keep a replay from shifting what LangGraph matches by position.

A task that resumes runs again from its start. Its calls of `interrupt` get the answers in order,
and its subgraphs and `@task` calls get their checkpoints in order. A step that is replayed makes no
such call, so the next one would take its place. Each step therefore stores the positions that its
function has taken. In a later run it gets them again, and all other code skips them.

That does not tell which of two open questions an answer is for, so only one step of a task may ask.

LangGraph has no public hook for this, so the module wraps the functions of a task's scratchpad.
"""

from __future__ import annotations

import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import cache, partial
from types import FunctionType
from typing import Any, Final
from weakref import WeakKeyDictionary

from leasekit.backends.retry import DATABASE_ERRORS
from leasekit.effects import protocol, store
from leasekit.effects.binding import UNKNOWN_POSITION
from leasekit.effects.encoding import digest
from leasekit.effects.transitions import Call
from leasekit.errors import GiveUp
from leasekit.events.logger import get_logger
from leasekit.lease.calls import ActiveCall, enclosing_calls

SCRATCHPAD_KEY: Final = "__pregel_scratchpad"
INTERRUPTS: Final = "interrupt_counter"
COUNTERS: Final = INTERRUPTS, "subgraph_counter", "call_counter"
WAITING: Final = "waiting"  # stored like a counter; not empty while the step has an open question

_lock: Final = threading.RLock()
_task_steps: Final[WeakKeyDictionary[ActiveCall, TaskStep]] = WeakKeyDictionary()
_skipped_position: Final[ContextVar[int | None]] = ContextVar("skipped_position", default=None)


@dataclass
class Positions:
    """What one holder's steps have taken, also in earlier attempts."""

    # By "TASK COUNTER", and then by the step and a digest of its arguments.
    taken: dict[str, dict[tuple[str, str], list[int]]] = field(
        default_factory=lambda: defaultdict(dict)
    )
    is_loaded: bool = False


class TaskStep:
    """One call of a step in one run of a task."""

    def __init__(self, call: Call, task: str, positions: Positions) -> None:
        self.task = task
        self._call, self._positions = call, positions
        # After a refusal, a step can get other arguments. A new parameter has its default.
        digests, _, defaults = call.arguments or ({}, {}, ())
        given = sorted(each for each in digests.items() if each[0] not in defaults)
        self.identity = call.step, digest(repr(given))
        self.may_get_answer = True
        self._unsaved: dict[str, list[int]] = {}

    def taken(self, counter: str) -> dict[tuple[str, str], list[int]]:
        """Return the positions of all steps in one counter of the task."""
        return self._positions.taken[f"{self.task} {counter}"]

    def take(self, counter: str, positions: list[int]) -> None:
        """Set this step's positions. `save` stores them."""
        step, arguments = self.identity
        arguments = "" if counter == WAITING else arguments
        self.taken(counter)[step, arguments] = positions
        self._unsaved[f"{self.task} {counter}/{arguments}"] = positions

    async def load(self, driver: protocol.Driver) -> None:
        """Read the positions of the earlier attempts, once for the holder."""
        if self._positions.is_loaded or self._call.caller.epoch == 1:
            return
        read = partial(store.read_bindings, name=driver.name)
        bindings = await protocol.run_with_retries(driver, read)
        with _lock:
            for step, binding in bindings.items():
                for key, positions in binding.positions.items():
                    counter, _, arguments = key.partition("/")
                    self._positions.taken[counter].setdefault((step, arguments), positions)
            self._positions.is_loaded = True

    async def save(self, driver: protocol.Driver, key: str, error: Exception | None) -> None:
        """Store the positions, after the function has ended and before its outcome."""
        with _lock:
            is_waiting = bool(self.taken(WAITING).get((self._call.step, "")))
            if isinstance(error, sys.modules["langgraph.errors"].GraphInterrupt):
                self.take(WAITING, [0] if is_waiting else [])
            elif is_waiting:
                self.take(WAITING, [])
        if self._unsaved:
            add = partial(store.add_positions, call=self._call, key=key, positions=self._unsaved)
            with suppress(*DATABASE_ERRORS):  # the outcome must also reach the backlog
                await protocol.run_with_retries(driver, add, settle=add)

    def admit_question(self, active: ActiveCall) -> None:
        """Give up, before an answer is taken, unless this step is the task's only asker."""
        step = self._call.step
        with _lock:
            askers = *self.taken(INTERRUPTS).items(), *self.taken(WAITING).items()
            other = next((each for (each, _), taken in askers if taken and each != step), None)
            if other is None:
                self.take(WAITING, [0])
                return
        active.decide(
            GiveUp(
                "two steps have called interrupt in one LangGraph task, which matches answers by "
                "position, so one step could get the other's approval; raise Retry until a stored "
                "approval exists, or ask outside the wrapped function until the answer names its "
                f"call; the steps are {other!r} and {step!r}"
            )
        )
        raise sys.modules["langgraph.errors"].GraphInterrupt(())  # as if it had no answer

    def note_open_question(self) -> None:
        """After a failure, LangGraph offers the answer that an earlier step has used once more."""
        askers = {step: bool(is_open) for (step, _), is_open in self.taken(WAITING).items()}
        self.may_get_answer = askers.pop(self._call.step, False) or not askers

    def has_unknown_position(self) -> bool:
        """Return whether the step has asked under 0.21.0, and has no position in this task."""
        has_asked = (self._call.step, "") in self._positions.taken[UNKNOWN_POSITION]
        return has_asked and not self.taken(INTERRUPTS).get(self.identity)


class _Wrapper:
    """Replaces a function of a scratchpad. `latest` is any step of its task."""

    latest: TaskStep

    def __init__(self, name: str, original: Callable[..., Any]) -> None:
        self._name, self._original = name, original

    def _find_caller(self) -> tuple[ActiveCall, TaskStep] | tuple[None, None]:
        """Return the innermost step of this task that encloses the running code."""
        with _lock:
            for active in reversed(enclosing_calls.get()):
                if (step := _task_steps.get(active)) and step.task == self.latest.task:
                    return active, step
        return None, None


class _AnswerWrapper(_Wrapper):
    """Wraps `get_null_resume`, which every unanswered question calls, even in a subgraph."""

    def __call__(self, consume: bool = False) -> object:
        active, step = self._find_caller()
        if active and step and _skipped_position.get() is None:
            step.admit_question(active)
            if not step.may_get_answer:
                return None
        return self._original(consume)


class _CounterWrapper(_Wrapper):
    def __init__(self, name: str, original: Callable[[], int]) -> None:
        super().__init__(name, original)
        self._next = original()
        self._call_counts: Counter[tuple[str, str]] = Counter()

    def __call__(self) -> int:
        if (skipped := _skipped_position.get()) is not None:
            return skipped
        _, step = self._find_caller()
        with _lock:
            if step:
                own = step.taken(self._name).get(step.identity, [])
                self._call_counts[step.identity] += 1
                if (count := self._call_counts[step.identity]) <= len(own):
                    return own[count - 1]
            first, position = self._next, self.find_free_position()
            self._next = position + 1
            if step:
                step.take(self._name, [*own, position])
        if self._name == INTERRUPTS:
            for each in range(first, position):
                _use_up_answer(each)
        return position

    def find_free_position(self) -> int:
        """Return the next position that no step has taken."""
        taken = {each for own in self.latest.taken(self._name).values() for each in own}
        position = self._next
        while position in taken:
            position += 1
        return position


def _use_up_answer(position: int) -> None:
    """After a crash, the answer can still be waiting for the first question that is asked."""
    token = _skipped_position.set(position)
    with suppress(Exception):  # it has none yet
        sys.modules["langgraph.types"].interrupt(None)
    _skipped_position.reset(token)


async def enter_task(
    active: ActiveCall, driver: protocol.Driver, call: Call, positions: Positions, function: object
) -> TaskStep | None:
    """Register a call with the LangGraph task that makes it, if one does."""
    if "langgraph.config" not in sys.modules:
        return None
    config = next((each for each in _list_configs(function) if each.get("checkpoint_ns")), None)
    if config is None:
        return None
    scratchpad: Any = config.get(SCRATCHPAD_KEY)
    if not all(hasattr(scratchpad, name) for name in (*COUNTERS, "get_null_resume")):
        _warn_once()
        return None
    step = TaskStep(call, digest(config["checkpoint_ns"]), positions)
    await step.load(driver)
    with _lock:
        _task_steps[active] = step
        step.note_open_question()
        for name in (*COUNTERS, "get_null_resume"):
            if not isinstance(wrapper := getattr(scratchpad, name), _Wrapper):
                wrapper = (_CounterWrapper if name in COUNTERS else _AnswerWrapper)(name, wrapper)
            wrapper.latest = step
            object.__setattr__(scratchpad, name, wrapper)  # it is frozen
        if step.has_unknown_position():
            step.take(INTERRUPTS, [scratchpad.interrupt_counter.find_free_position()])
    return step


def _list_configs(function: object) -> Iterator[Mapping[str, Any]]:
    """Yield the `configurable` of the context, and then those that a function can pass on itself.

    The context has none on a plain thread, or in an asynchronous node on Python 3.10.
    """
    with suppress(AttributeError, KeyError, RuntimeError):
        yield sys.modules["langgraph.config"].get_config()["configurable"]
    pending, seen = [function], set()
    for each in pending:
        if id(each) in seen:
            continue
        seen.add(id(each))
        if isinstance(each, partial):
            pending += each.func, *each.args, *each.keywords.values()
        elif isinstance(each, FunctionType):
            for cell in each.__closure__ or ():
                with suppress(ValueError):  # it is empty
                    pending.append(cell.cell_contents)
        elif type(each).__name__ == "ToolRuntime":
            pending.append(getattr(each, "config", None))
        elif type(each) is dict and isinstance(config := each.get("configurable"), dict):
            yield config


@cache
def _warn_once() -> None:
    get_logger().warning(
        "this release of LangGraph has unexpected internals, so do not call interrupt or a "
        "subgraph inside a tool or an effect: a replay could pass on its answer or its checkpoint"
    )

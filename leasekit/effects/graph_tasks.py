"""Keep a replay from shifting what LangGraph matches by position.

A task that resumes runs again from its start. Its calls of `interrupt` get the answers in order,
and its subgraphs and `@task` calls get their checkpoints in order. A step that is replayed makes no
such call, and parallel steps make them in any order. Therefore:

- Inside a step, a subgraph or a `@task` gets its number from the step, and not from its position.
- Only one step of a task may call `interrupt`, and its replay uses up the answers. Steps whose
  subgraphs ask may follow each other, but not overlap.

LangGraph has no public hook for this, so `_TaskRun` wraps the functions of a task's scratchpad.
"""

from __future__ import annotations

import sys
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Any, Final
from weakref import WeakKeyDictionary

from leasekit.backends.retry import DATABASE_ERRORS
from leasekit.effects import protocol, store
from leasekit.effects.binding import UNKNOWN_TASK, Binding, Questions
from leasekit.effects.encoding import digest
from leasekit.effects.transitions import Call
from leasekit.errors import GiveUp
from leasekit.events.logger import get_logger
from leasekit.lease.calls import ActiveCall, enclosing_calls

SCRATCHPAD_KEY: Final = "__pregel_scratchpad"
NUMBERED: Final = "subgraph_counter", "call_counter"
WRAPPED: Final = *NUMBERED, "interrupt_counter", "get_null_resume"
NUMBER_DIGITS: Final = 15  # hexadecimal; the number fits in 64 bits

_lock: Final = threading.Lock()
_is_skipping: Final = ContextVar("is_skipping", default=False)


@dataclass
class Askers:
    """What one holder knows about the questions of its steps."""

    by_task: dict[str, str] = field(default_factory=dict)  # the one step that may ask
    without_task: set[str] | None = None  # the steps that asked in UNKNOWN_TASK, once read


class TaskStep:
    """One call of a step in one run of a task."""

    def __init__(self, call: Call, task: str, askers: Askers) -> None:
        self._call, self._task, self._askers = call, task, askers
        # After a refusal, a step can get other arguments. A new parameter has its default.
        digests, _, defaults = call.arguments or ({}, {}, ())
        self.identity = repr([call.key, sorted(x for x in digests.items() if x[0] not in defaults)])
        self.question_count = 0  # in this task, including those of nested steps

    async def load(self, driver: protocol.Driver) -> None:
        """Learn what the steps have asked in earlier attempts."""
        askers, step = self._askers, self._call.step
        if askers.without_task is None and self._call.caller.epoch > 1:
            read = partial(store.read_bindings, name=driver.name)
            stored = await protocol.run_with_retries(driver, read)
            for binding in stored.values():
                for task, questions in binding.questions.items():
                    askers.by_task.setdefault(task, questions.asker)
            askers.without_task = {
                k for k, each in stored.items() if UNKNOWN_TASK in each.questions
            }
        if step in (askers.without_task or ()):
            askers.by_task.setdefault(self._task, step)

    def admit_question(self, active: ActiveCall) -> None:
        """Give up, before an answer is taken, unless this step is the task's only asker."""
        step = self._call.step
        if (other := self._askers.by_task.setdefault(self._task, step)) == step:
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

    async def note_error(self, driver: protocol.Driver, key: str, error: Exception) -> None:
        """If the step is waiting for an answer, store that."""
        if isinstance(error, sys.modules["langgraph.errors"].GraphInterrupt):
            asker = self._askers.by_task.get(self._task, self._call.step)
            questions = {self._task: Questions(asker, self.question_count)}
            add = partial(store.add_questions, call=self._call, key=key, questions=questions)
            with suppress(*DATABASE_ERRORS):  # the intent must still be withdrawn
                await protocol.run_with_retries(driver, add, settle=add)

    def finish(self, binding: Binding | None, *, is_replay: bool) -> None:
        """Leave the task as the step's function has, or would have."""
        total = self.question_count
        if is_replay and binding:
            questions = binding.questions.get(self._task) or binding.questions.get(UNKNOWN_TASK)
            total = questions.total if questions else 0
            token = _is_skipping.set(True)
            with suppress(Exception):  # no answer is left
                for _ in range(total):
                    sys.modules["langgraph.types"].interrupt(None)
            _is_skipping.reset(token)
        if not total and self._askers.by_task.get(self._task) == self._call.step:
            del self._askers.by_task[self._task]


class _TaskRun:
    """Wraps the functions of a scratchpad, in which it takes the place of `interrupt_counter`."""

    def __init__(self, scratchpad: Any) -> None:
        self.steps: WeakKeyDictionary[ActiveCall, TaskStep] = WeakKeyDictionary()
        self._numbers: Counter[str] = Counter()
        self._count_interrupt: Callable[[], int] = scratchpad.interrupt_counter
        wrappers: dict[str, object] = {
            **{name: partial(self._number, getattr(scratchpad, name)) for name in NUMBERED},
            "get_null_resume": partial(self._get_answer, scratchpad.get_null_resume),
            "interrupt_counter": self,
        }
        for name, wrapper in wrappers.items():
            object.__setattr__(scratchpad, name, wrapper)  # it is frozen

    def _list_enclosing(self) -> list[tuple[ActiveCall, TaskStep]]:
        """Return the steps of this task that enclose the caller, innermost first."""
        calls = () if _is_skipping.get() else reversed(enclosing_calls.get())
        with _lock:
            return [(call, self.steps[call]) for call in calls if call in self.steps]

    def __call__(self) -> int:
        enclosing = self._list_enclosing()
        for active, step in enclosing[:1]:
            step.admit_question(active)
        for _, step in enclosing:
            step.question_count += 1
        return self._count_interrupt()

    def _get_answer(self, get_answer: Callable[[bool], object], consume: bool = False) -> object:
        """A subgraph asks its parent's scratchpad for an answer that names no question."""
        for active, step in self._list_enclosing()[:1]:
            step.admit_question(active)
        return get_answer(consume)

    def _number(self, count: Callable[[], int]) -> int:
        for _, step in self._list_enclosing()[:1]:
            with _lock:
                self._numbers[step.identity] += 1
                text = f"{step.identity} {self._numbers[step.identity]}"
            return int(digest(text)[:NUMBER_DIGITS], 16)
        return count()


def enter_task(active: ActiveCall, call: Call, askers: Askers) -> TaskStep | None:
    """Register a call with the LangGraph task that makes it, if one does."""
    try:
        config = sys.modules["langgraph.config"].get_config()["configurable"]
    except (AttributeError, KeyError, RuntimeError):
        return None
    if not (namespace := config.get("checkpoint_ns")):
        return None
    scratchpad = config.get(SCRATCHPAD_KEY)
    if not all(hasattr(scratchpad, name) for name in WRAPPED):
        _warn_once()
        return None
    step = TaskStep(call, digest(namespace), askers)
    with _lock:
        run = scratchpad.interrupt_counter
        (run if isinstance(run, _TaskRun) else _TaskRun(scratchpad)).steps[active] = step
    return step


@cache
def _warn_once() -> None:
    get_logger().warning(
        "this release of LangGraph has unexpected internals, so do not call interrupt or a "
        "subgraph inside a tool or an effect: a replay could pass on its answer or its checkpoint"
    )

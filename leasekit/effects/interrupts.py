"""Keep a replay from passing one step's answer to another question of the same LangGraph task.

A task that resumes runs again from its start, and its calls of `interrupt` get the answers in
order. A step that is replayed no longer asks, and parallel steps ask in any order.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol

from leasekit.backends.retry import DATABASE_ERRORS
from leasekit.effects import protocol, store
from leasekit.effects.binding import Question
from leasekit.effects.encoding import digest
from leasekit.effects.transitions import Call
from leasekit.errors import GiveUp
from leasekit.lease.calls import POLL_SECONDS, ActiveCall, Calls

INTERRUPT_TYPE: Final = "langgraph.errors.GraphInterrupt"
ASKERS_ATTRIBUTE: Final = "_leases_askers"  # of an interrupt: the first step that saw it, by task


class Asker(protocol.Driver, Protocol):
    """The call of a step."""

    calls: Calls

    def decide(self, error: Exception) -> None:
        """Decide the work."""

    def list_ancestors(self) -> list[ActiveCall]:
        """Return the calls in which this one is nested."""


class Questions:
    """The interrupts of one holder's steps, including those of earlier attempts."""

    def __init__(self) -> None:
        self._asked: set[tuple[str, Question]] = set()  # with the step that each has interrupted
        self._without_task: set[str] = set()  # the steps whose interrupts 0.21.0 has stored
        self._is_loaded = False

    async def prepare(
        self,
        asker: Asker,
        call: Call,
        refusals: tuple[type[Exception], ...],
        running: Mapping[str, ActiveCall | None],
    ) -> None:
        """Return once a call cannot take another step's answer, or raise GiveUp."""
        if (task := _current_task()) is None:
            return
        if call.caller.epoch > 1 and not self._is_loaded:
            await self._load(asker)
        if call.step in self._without_task:
            self._without_task.discard(call.step)
            self._asked.add((call.step, Question(task, call.step, "")))
        if not issubclass(sys.modules["langgraph.errors"].GraphInterrupt, refusals):
            return
        if error := self._check_one_asker(task):
            raise error
        started, own = time.monotonic(), (None, asker, *asker.list_ancestors())
        for step in self._list_askers(task):
            while running.get(step) not in own and not asker.calls.is_overdue(started):
                await asker.sleep(POLL_SECONDS)

    async def _load(self, asker: Asker) -> None:
        read = partial(store.read_bindings, name=asker.name)
        bindings = await protocol.run_with_retries(asker, read)
        for step, binding in bindings.items():
            self._asked.update((step, question) for question in binding.questions)
            has_asked = any(each.type_name == INTERRUPT_TYPE for each in binding.refusals)
            if has_asked and not binding.questions:
                self._without_task.add(step)
        self._is_loaded = True

    async def note(self, asker: Asker, call: Call, key: str, error: Exception) -> None:
        """If `error` is an interrupt, store it, and give up if another step has asked too."""
        task = _current_task()
        if task is None or not isinstance(error, sys.modules["langgraph.errors"].GraphInterrupt):
            return
        first_step = vars(error).setdefault(ASKERS_ATTRIBUTE, {}).setdefault(task, call.step)
        question = Question(task, first_step, digest(repr(error.args)))
        self._asked.add((call.step, question))
        if give_up := self._check_one_asker(task):
            asker.decide(give_up)
        add = partial(store.add_question, call=call, key=key, question=question)
        with suppress(*DATABASE_ERRORS):  # the intent must still be withdrawn
            await protocol.run_with_retries(asker, add, settle=add)

    def skip(self, step: str) -> None:
        """Use up the answers of a step that is replayed, as its function would have."""
        if task := self._asked and _current_task():
            with suppress(Exception):  # no answer is left
                for asked_step, question in self._asked.copy():
                    if (asked_step, question.task) == (step, task):
                        sys.modules["langgraph.types"].interrupt(None)

    def _list_askers(self, task: str) -> list[str]:
        return sorted({each.asker for _, each in self._asked.copy() if each.task == task})

    def _check_one_asker(self, task: str) -> GiveUp | None:
        if len(steps := self._list_askers(task)) < 2:
            return None
        return GiveUp(
            "two steps have called interrupt in one LangGraph task, which matches answers by "
            "position, so one step could get the other's approval; raise Retry until a stored "
            "approval exists, or ask outside the wrapped function until the answer names its call; "
            f"then remove GraphInterrupt from refusals; the steps are {steps[0]!r} and {steps[1]!r}"
        )


def read_task_config() -> Mapping[str, Any] | None:
    """Return the `configurable` of the LangGraph task that runs this code, if one does."""
    with suppress(AttributeError, KeyError, RuntimeError):
        config: Mapping[str, Any] = sys.modules["langgraph.config"].get_config()["configurable"]
        if config["checkpoint_ns"]:
            return config
    return None


def _current_task() -> str | None:
    """Identify that task, in the same way when it resumes."""
    config = read_task_config()
    return digest(config["checkpoint_ns"]) if config else None

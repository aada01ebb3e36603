"""All that a turn assumes about how LangGraph runs a graph.

A saver does not learn a run's input. The object that has it, LangGraph's loop, reads the latest
checkpoint before it runs any task, so `find_run` looks for it among the callers of that read.
"""

from __future__ import annotations

import asyncio
import re
import sys
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import AsyncExitStack
from types import FrameType
from typing import Any, Final

from leasekit.effects.graph_runs import has_finished, superstep_of
from leasekit.langgraph_internals import ANSWERS_KEY, BRANCH, INTERRUPT, SENDS

TRIGGERS: Final = "__start__", SENDS, BRANCH  # the channels that start a task
JOIN: Final = "join:"  # followed by the nodes for which a task waits, as in `a+b`
INTERRUPT_ID: Final = re.compile("[0-9a-f]{32}")
WITHOUT_ID: Final = ""  # stands for the ID of an answer that has none


class Run:
    """One call of a graph or a subgraph."""

    def __init__(self, loop: Any) -> None:
        self._loop = loop
        self.is_command = isinstance(loop.input, sys.modules["langgraph.types"].Command)
        self.has_input = loop.input is not None
        self.is_resuming = self.is_command or not self.has_input
        self.stops_after_nodes = bool(loop.interrupt_after)

    def streams_tokens(self) -> bool:
        """Return whether its caller reads a model's tokens, as messages or as events."""
        callbacks = self._loop.config.get("callbacks")
        names = [type(each).__name__ for each in getattr(callbacks, "handlers", callbacks) or ()]
        modes = getattr(self._loop.stream, "modes", ())
        return "messages" in modes or "_AstreamEventsCallbackHandler" in names

    def list_answers(self) -> dict[str, object]:
        """Return the answers in the input, by the IDs of their questions."""
        answer = self._loop.input.resume if self.is_command else None
        if isinstance(answer, dict) and all(INTERRUPT_ID.fullmatch(str(key)) for key in answer):
            return dict(answer)
        return {} if answer is None else {WITHOUT_ID: answer}

    def find_superstep(self) -> str | None:
        """Return the superstep that is running, or at which the run has stopped."""
        checkpoint = getattr(self._loop, "checkpoint", None)
        return superstep_of(checkpoint["id"]) if checkpoint else None

    def call_at_end(self, callback: Callable[[], object]) -> None:
        """Call `callback` once the run has stopped."""
        self._loop.stack.callback(callback)

    def list_nodes(self) -> list[str]:
        """Return the names of the nodes in the superstep that `find_superstep` returns."""
        return [task.name for task in getattr(self._loop, "tasks", {}).values()]

    def is_node(self, task_id: str) -> bool:
        """Return False for a call of a `@task`, whose caller can catch its exception."""
        task = getattr(self._loop, "tasks", {}).get(task_id)
        return task is None or task.path[-1] is not True

    async def close(self) -> None:
        """End the run as closing its stream would, and wait for its writes.

        Code that leaves a loop over `astream` does not wait for them, and may not even close it.
        """
        stack, submit = self._loop.stack, getattr(self._loop, "submit", None)
        if not isinstance(stack, AsyncExitStack):
            stack.close()
            return
        await stack.aclose()
        executor = getattr(submit, "__self__", None)  # the stream's finalizer can be closing it
        while pending := [each for each in getattr(executor, "tasks", ()) if not each.done()]:
            await asyncio.wait(pending)

    def offer_answers(self, answers: dict[str, object]) -> None:
        """Give the run answers with IDs, as its input could have."""
        self._loop.config["configurable"][ANSWERS_KEY] = answers


def find_run(config: object) -> Run | None:
    """Return the run that is reading with a config. `get_state` reads without one."""
    for frame in _list_frames():
        if frame.f_code.co_name in ("__enter__", "__aenter__"):
            loop = frame.f_locals.get("self")
            if getattr(loop, "checkpoint_config", None) is config:
                return Run(loop)
    return None


def _list_frames() -> Iterator[FrameType]:
    """A synchronous run waits on another thread while an asynchronous saver reads."""
    frame: FrameType | None
    for frame in sys._getframe(), *sys._current_frames().values():
        while frame:
            if frame.f_globals.get("__name__", "").startswith("langgraph.pregel"):
                yield frame
            frame = frame.f_back


def keep_breakpoints(checkpoint: Any) -> None:
    """Let a run without input stop again at `interrupt_before`, which it would take as passed."""
    seen = checkpoint["versions_seen"]
    seen[INTERRUPT] = _FrozenVersions(seen.get(INTERRUPT, {}))


class _FrozenVersions(dict[str, object]):
    def __setitem__(self, channel: str, version: object) -> None:
        pass


def has_tasks(saved: Any) -> bool:
    """Return whether a graph has not run to its end at a checkpoint tuple."""
    if saved is None:
        return False
    values = saved.checkpoint["channel_values"]
    return any(map(_is_trigger, values, values.values())) or bool(list_questions(saved))


def may_run_next(saved: Any, nodes: Collection[str]) -> bool:
    """Return whether any of some nodes can be among the tasks of a checkpoint tuple."""
    endings = ("__start__", *(f":{each}" for each in nodes))
    values = saved.checkpoint["channel_values"]
    if any(send.node in nodes for send in values.get(SENDS, ())):
        return True
    return any(name.endswith(endings) and _is_trigger(name, values[name]) for name in values)


def _is_trigger(channel: str, value: Any) -> bool:
    if not channel.startswith(JOIN):
        return channel.startswith(TRIGGERS) and value != []
    arrived = value[0] if isinstance(value, (list, tuple)) and value else value  # with `defer`
    return len(arrived) > channel.count("+")


def list_questions(saved: Any) -> list[str]:
    """Return the IDs of the interrupts of a checkpoint tuple's unfinished tasks."""
    tasks = defaultdict(list)
    for task_id, *write in saved.pending_writes or () if saved else ():
        tasks[task_id].append(write)
    unfinished = (write for each in tasks.values() if not has_finished(each) for write in each)
    return [each for channel, value in unfinished if channel == INTERRUPT for each in ids_of(value)]


def ids_of(interrupts: Any) -> list[str]:
    """Return the IDs in the value of a write to INTERRUPT."""
    questions = interrupts if isinstance(interrupts, (list, tuple)) else [interrupts]
    return [getattr(each, "id", "") for each in questions]

"""Find the LangGraph task that makes a call, and what its saver records or has restored."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from types import FunctionType
from typing import Any, Final

from leasekit.events.logger import warn_once
from leasekit.lease.callables import list_closure_values
from leasekit.lease.write_gate import WriteGate

RESUMING_KEY: Final = "__pregel_resuming"
SAVER_KEY: Final = "__pregel_checkpointer"
READ_KEY: Final = "__pregel_read"
ERROR_CHANNEL: Final = "__error__"
UNFINISHED_CHANNELS: Final = ERROR_CHANNEL, "__interrupt__", "__resume__"
NESTING_MARK: Final = "|"


def list_configs(function: object) -> Iterator[Mapping[str, Any]]:
    """Yield the `configurable` of the context, and then those that a function can pass on itself.

    The context has none on a plain thread, or in an asynchronous node on Python 3.10.
    """
    if "langgraph.config" not in sys.modules:
        return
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
            pending += list_closure_values(each)
        elif type(each).__name__ == "ToolRuntime":
            pending.append(getattr(each, "config", None))
        elif type(each) is dict and isinstance(config := each.get("configurable"), dict):
            yield config


def _list_saved_tasks(gate: WriteGate, function: object) -> Iterator[tuple[Mapping[str, Any], Any]]:
    """Yield the calling task's config and writes, unless the work itself runs inside that task."""
    for config in list_configs(function):
        if not config.get(SAVER_KEY) or not config.get("checkpoint_ns"):
            continue
        outer = gate.outer_context.copy().run(next, list_configs(None), {})
        if (writes := _writes_of(config)) is None:
            warn_once(
                "this release of LangGraph has unexpected internals, so a saver can record a node "
                "that has finished without one of its calls; use leasekit.langgraph.fenced, and "
                "await each tool without a timeout"
            )
        elif writes is not _writes_of(outer):
            yield config, writes


def find_saved_writes(gate: WriteGate, function: object = None) -> deque[Any] | None:
    """Return the calling task's list of writes, if a saver records it."""
    return next((writes for _, writes in _list_saved_tasks(gate, function)), None)


def _writes_of(config: Mapping[str, Any]) -> deque[Any] | None:
    with suppress(AttributeError, LookupError):  # it is no task, or LangGraph has changed
        writes: deque[Any] = config[READ_KEY].args[-1].writes
        return writes
    return None


def has_finished(writes: deque[Any] | None) -> bool:
    """Return whether a task has a result or a handled error, so that a later attempt skips it."""
    channels = (each[0] for each in tuple(writes or ()) if not isinstance(each, _FailingWrite))
    return any(channel not in UNFINISHED_CHANNELS for channel in channels)


def is_resuming() -> bool:
    """Return whether the running code is in a graph that has continued from a checkpoint."""
    return any(config.get(RESUMING_KEY) for config in list_configs(None))


def has_tool_call(tool: str, parameter: str) -> bool:
    """Return whether the model's latest message in the graph's state has such an argument."""
    with suppress(Exception):  # the state need not have such messages
        messages = next(list_configs(None))[READ_KEY]("messages")
        latest = next(each for each in reversed(messages) if each.type == "ai")
        return any(each["name"] == tool and parameter in each["args"] for each in latest.tool_calls)
    return False


def discard_result(gate: WriteGate, function: object, error: Exception) -> None:
    """Keep an unfenced saver from recording the calling task's result. A fenced one refuses it."""
    for config, writes in _list_saved_tasks(gate, function):
        if not getattr(config[SAVER_KEY], "is_fenced", False):
            writes.appendleft(_FailingWrite(error, writes))
            if NESTING_MARK in config.get("checkpoint_ns", ""):  # the outer task is out of reach
                warn_once(
                    "a call has ended its attempt in a subgraph or a @task whose saver is not "
                    "fenced; unless the exception reaches the handler, the next attempt can skip "
                    "the call, so use leasekit.langgraph.fenced"
                )


class _FailingWrite:
    """Raises an exception when LangGraph reads a task's writes, unless the task has failed."""

    def __init__(self, error: Exception, writes: Sequence[Any]) -> None:
        self._error, self._writes = error, writes
        self._has_raised = False  # LangGraph then adds that failure to the task's result

    def __getitem__(self, index: int) -> object:
        last = self._writes[-1]
        if self._has_raised or isinstance(last, _FailingWrite) or last[0] != ERROR_CHANNEL:
            self._has_raised = True
            raise self._error
        return last[index]

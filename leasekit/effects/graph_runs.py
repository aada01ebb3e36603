"""Find the LangGraph task that makes a call, and what its saver records or has restored."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from types import FunctionType
from typing import Any, Final

from leasekit.events.logger import warn_once

RESUMING_KEY: Final = "__pregel_resuming"
SAVER_KEY: Final = "__pregel_checkpointer"
READ_KEY: Final = "__pregel_read"
ERROR_CHANNEL: Final = "__error__"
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
            for cell in each.__closure__ or ():
                with suppress(ValueError):  # it is empty
                    pending.append(cell.cell_contents)
        elif type(each).__name__ == "ToolRuntime":
            pending.append(getattr(each, "config", None))
        elif type(each) is dict and isinstance(config := each.get("configurable"), dict):
            yield config


def has_saver() -> bool:
    """Return whether a saver records the calling task, so that a later attempt can skip it."""
    return any(config.get(SAVER_KEY) for config in list_configs(None))


def may_be_restored(tool: str, parameter: str) -> bool:
    """Return whether a checkpoint, which sets all of a model's fields, may have built an argument.

    It has not if the argument is from the JSON of a model's tool call.
    """
    for config in list_configs(None):
        if config.get(RESUMING_KEY):
            with suppress(Exception):  # the state need not have such messages
                asked = (m.tool_calls for m in config[READ_KEY]("messages")[::-1] if m.type == "ai")
                return not any(c["name"] == tool and parameter in c["args"] for c in next(asked))
            return True
    return False


def discard_result(function: object, error: Exception) -> None:
    """Keep an unfenced saver from recording the calling task's result. A fenced one refuses it."""
    for config in list_configs(function):
        if (saver := config.get(SAVER_KEY)) and not getattr(saver, "is_fenced", False):
            with suppress(AttributeError, LookupError):  # LangGraph's internals have changed
                writes = config[READ_KEY].args[-1].writes
                writes.appendleft(_FailingWrite(error, writes))
            if NESTING_MARK in config.get("checkpoint_ns", ""):  # the outer task is out of reach
                warn_once(
                    "a call has ended its attempt in a subgraph or a @task whose saver is not "
                    "fenced; if the code around that catches the exception, the next attempt can "
                    "skip the call, so use leasekit.langgraph.fenced"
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

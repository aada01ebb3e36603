"""Warn of what a replay does not reproduce: a change to a context, and types that JSON loses.

Programs can be correct despite either, so neither stops the work.
"""

from __future__ import annotations

import dataclasses
import itertools
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import Enum
from functools import cached_property
from typing import Any, Final

from leasekit.events.logger import warn_once

STATE_ATTRIBUTES: Final = "deps", "context"  # of pydantic-ai; of the Agents SDK and LangChain
MAX_PARTS: Final = 1000  # that are examined in one value


class ContextWatch:
    """The user's state in a call's ignored arguments, as far as it is containers and models."""

    def __init__(self, tool: str, ignored: Mapping[str, object]) -> None:
        self._tool, self._ignored = tool, ignored
        self._before: dict[str, list[Any]] = {}

    def start(self) -> None:
        """Note the state before the function is called."""
        self._before = self._read()

    def warn_of_change(self) -> None:
        """Log a warning if a part has been replaced, added or removed since `start`."""
        for name, after in self._read().items():
            if [*map(id, self._before.get(name, after))] != [*map(id, after)]:
                warn_once(
                    "%s has changed during a call of the tool %s; a replay only returns the "
                    "result, so make any change that later code needs outside the wrapped function",
                    name,
                    self._tool,
                )

    def _read(self) -> dict[str, list[Any]]:
        found = {}
        for name, attribute in itertools.product(self._ignored, STATE_ATTRIBUTES):
            with suppress(Exception):  # it has no such state
                found[f"{name}.{attribute}"] = _list_parts(vars(self._ignored[name])[attribute])
        return found


def warn_of_lost_types(tool: str, result: object) -> None:
    """Log a warning if the JSON of a result gives back something that code treats differently."""
    if any(map(_loses_type, _list_parts(result))):
        warn_once(
            "the tool %s returns a value that JSON changes, so its caller gets strings for a "
            "dictionary's keys, the value of an Enum, and a list for a named tuple; return a "
            "dataclass or a pydantic model to keep those types",
            tool,
        )


def _loses_type(part: object) -> bool:
    if isinstance(part, dict):
        return any(type(key) is not str for key in itertools.islice(part, MAX_PARTS))
    return isinstance(part, Enum) or (isinstance(part, tuple) and type(part) is not tuple)


def _list_parts(value: object) -> list[Any]:
    """Return a value and its first parts, breadth first."""
    parts = [value]
    for part in parts:
        with suppress(Exception):  # another thread is changing it
            parts += itertools.islice(_list_children(part), MAX_PARTS - len(parts))
    return parts


def _list_children(value: Any) -> Iterable[object]:
    """Run none of the user's code: reading an attribute of an ORM's object can send a query."""
    kind = type(value)
    if issubclass(kind, dict):
        return dict.values(value)
    for base in list, tuple, set:
        if issubclass(kind, base):
            return base.__iter__(value)
    if dataclasses.is_dataclass(kind) or hasattr(kind, "__pydantic_validator__"):
        slots = (getattr(value, name) for name in getattr(kind, "__slots__", ()))
        if not kind.__dictoffset__:
            return slots
        return (part for name, part in vars(value).items() if not _is_cache(kind, name))
    return ()


def _is_cache(kind: type, name: str) -> bool:
    return any(isinstance(vars(base).get(name), cached_property) for base in kind.__mro__)

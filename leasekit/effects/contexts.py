"""Warn of a tool that changes its framework's context, because a replay will not do that."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from leasekit.effects.omitted import list_parts
from leasekit.events.logger import warn_once

STATE_ATTRIBUTES: Final = "deps", "context"  # of pydantic-ai; of the Agents SDK and LangChain
MAX_PARTS: Final = 1000


class ContextWatch:
    """The user's state in a call's ignored arguments, as far as it is containers and models."""

    def __init__(self, tool: str, ignored: Mapping[str, object]) -> None:
        self._tool, self._ignored = tool, ignored
        self._before: dict[str, list[object]] = {}

    def start(self) -> None:
        """Note the state before the function is called."""
        self._before = self._list_parts()

    def warn_of_change(self) -> None:
        """Log a warning if a part has been replaced, added or removed since `start`."""
        for name, after in self._list_parts().items():
            before = self._before.get(name, after)
            if [*map(id, before)] != [*map(id, after)]:
                warn_once(
                    "%s has changed during a call of the tool %s; a replay only returns the "
                    "result, so make any change that later code needs outside the wrapped function",
                    name,
                    self._tool,
                )

    def _list_parts(self) -> dict[str, list[object]]:
        found = {}
        for name, attribute in itertools.product(self._ignored, STATE_ATTRIBUTES):
            with suppress(Exception):  # it has no such state, or another thread is changing that
                parts = list_parts(vars(self._ignored[name])[attribute])
                found[f"{name}.{attribute}"] = [p for _, p in itertools.islice(parts, MAX_PARTS)]
        return found

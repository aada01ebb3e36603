"""What a tool must know about the agent frameworks, none of which this package imports."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from functools import partial
from traceback import walk_tb
from types import FunctionType, MethodType
from typing import Final

from leasekit.callables import has_type, list_bound_values, read_own_attributes

SUSPENSIONS: Final = "GraphInterrupt", "NodeInterrupt", "ApprovalRequired", "CallDeferred"


def is_suspension(error: Exception) -> bool:
    """Return whether a framework repeats the call later, instead of telling its model."""
    return any(kind.__name__ in SUSPENSIONS for kind in type(error).__mro__)


def hides_lost_reply(error: Exception) -> bool:
    """pydantic-ai's MCP client raises the type of a refusal even if the server has not answered."""
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    is_from_client = bool(frames) and frames[-1].f_globals.get("__name__") == "pydantic_ai.mcp"
    cause = error.__cause__
    return is_from_client and cause is not None and type(cause).__name__ != "ToolError"


def check_has_no_retries(tool: str, function: Callable[..., object], ignored: list[object]) -> None:
    """Raise TypeError if a function uses an MCP server of the Agents SDK that repeats requests."""
    if (module := sys.modules.get("agents.mcp.server")) is None:
        return
    for each in _list_used_objects(function, ignored):
        if has_type(each, module.MCPServer) and read_own_attributes(each).get("max_retry_attempts"):
            raise TypeError(
                f"{tool} was not called, because its MCP server retries a request that has failed, "
                "which can act twice; remove max_retry_attempts, or pass repeat=True if the "
                "server's tool is safe to repeat"
            )


def _list_used_objects(function: Callable[..., object], ignored: list[object]) -> list[object]:
    """Return what a function gets, and the globals and the attributes that its code names."""
    inner = inspect.unwrap(function)
    names = getattr(getattr(inner, "__code__", None), "co_names", ())
    namespace = getattr(inner, "__globals__", {})
    found = [function, *ignored, *(namespace[name] for name in names if name in namespace)]
    seen: set[int] = set()
    for each in found:
        if id(each) not in seen:
            seen.add(id(each))
            if has_type(each, partial, FunctionType, MethodType):
                found += list_bound_values(each)
            else:
                attributes = read_own_attributes(each)
                found += (attributes[name] for name in names if name in attributes)
    return found

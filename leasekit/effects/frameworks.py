"""What a tool must know about the agent frameworks, none of which this package imports."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from functools import partial
from traceback import walk_tb
from types import FunctionType, MethodType
from typing import Final

from leasekit.lease.callables import list_bound_values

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


def check_has_no_retries(tool: str, values: Iterable[object]) -> None:
    """Raise TypeError if a call gets an MCP server of the Agents SDK that repeats its requests."""
    if (module := sys.modules.get("agents.mcp.server")) is None:
        return
    for value in values:
        is_function = issubclass(type(value), (partial, FunctionType, MethodType))
        for each in list_bound_values(value) if is_function else [value]:
            if issubclass(type(each), module.MCPServer) and vars(each).get("max_retry_attempts"):
                raise TypeError(
                    f"{tool} was not called, because its MCP server retries a request that has "
                    "failed, which can act twice; remove max_retry_attempts, or pass repeat=True "
                    "if the server's tool is safe to repeat"
                )

"""Read the `args_schema` of the LangChain tool that makes a call.

Its factories fill arguments before the wrapper sees them, and the function's signature lacks them.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Mapping
from typing import Final

from leasekit.callables import has_type

TOOL_METHODS: Final = "_run", "_arun"


def find_fields(values: Mapping[str, object]) -> dict[str, object]:
    """Return the field of each value that the innermost such tool has received and passed on.

    LangChain passes the tool only on the stack.
    """
    base = getattr(sys.modules.get("langchain_core.tools.base"), "BaseTool", None)
    frame = base and inspect.currentframe()
    while base and frame:
        variables = frame.f_locals if frame.f_code.co_name in TOOL_METHODS else {}
        if has_type(variables.get("self"), base):
            fields = getattr(variables["self"].args_schema, "model_fields", {})
            keywords = variables.get("kwargs")
            received = {**variables, **(keywords if type(keywords) is dict else {})}
            shared = fields.keys() & received.keys() & values.keys()
            return {
                name: fields[name] for name in shared if _is_passed_on(received[name], values[name])
            }
        frame = frame.f_back
    return {}


def _is_passed_on(received: object, value: object) -> bool:
    """A value of another type can be a conversion, as from a UUID to its `hex`, or an item."""
    is_container = has_type(received, list, tuple, set, frozenset, dict)
    return received is value or (type(received) is not type(value) and not is_container)

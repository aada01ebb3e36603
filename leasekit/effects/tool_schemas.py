"""Read the `args_schema` of the LangChain tool that makes a call.

Its factories fill arguments before the wrapper sees them, and the function's signature lacks them.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Mapping
from typing import Final

TOOL_MODULE: Final = "langchain_core.tools.structured"


def find_fields() -> Mapping[str, object]:
    """Return the fields of the innermost such tool. LangChain passes it only on the stack."""
    frame = inspect.currentframe() if TOOL_MODULE in sys.modules else None
    while frame and frame.f_globals.get("__name__") != TOOL_MODULE:
        frame = frame.f_back
    schema = getattr(frame and frame.f_locals.get("self"), "args_schema", None)
    return getattr(schema, "model_fields", {})

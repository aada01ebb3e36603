"""The private names of LangGraph on which this package relies, and the check that they exist.

Reading a key that a release has renamed raises nothing: a graph would seem to have no saver, or two
branches would seem to be one.
"""

from __future__ import annotations

import importlib
import re
import sys
from collections.abc import Iterable
from functools import cache
from typing import Final

from leasekit.callables import has_type
from leasekit.errors import GiveUp
from leasekit.events.logger import warn_once

MIN_TESTED_VERSION: Final = "1.2.25"

# The keys of a config.
ANSWERS_KEY: Final = "__pregel_resume_map"
CALL_KEY: Final = "__pregel_call"  # needed only before MIN_TESTED_VERSION
READ_KEY: Final = "__pregel_read"
RESUMING_KEY: Final = "__pregel_resuming"
RUNTIME_KEY: Final = "__pregel_runtime"  # needed only before MIN_TESTED_VERSION
SAVER_KEY: Final = "__pregel_checkpointer"
SCRATCHPAD_KEY: Final = "__pregel_scratchpad"

# The channels of a task's writes.
BRANCH: Final = "branch:to:"  # followed by a node
ERROR: Final = "__error__"
HANDLED: Final = "__error_source_node__"  # accompanies an error for which the node has a handler
INTERRUPT: Final = "__interrupt__"
RESUME: Final = "__resume__"
SENDS: Final = "__pregel_tasks"

INPUT_TASK: Final = "00000000-0000-0000-0000-000000000000"  # which has the writes of a `Command`
SEND_KIND: Final = "__pregel_push"
COUNTERS: Final = "interrupt_counter", "subgraph_counter", "call_counter"  # of a scratchpad

# What each kind of work needs: the values of constants, and the attributes of classes and modules.
TO_LOCATE_TASK: Final = (
    READ_KEY,
    SCRATCHPAD_KEY,
    "PregelTaskWrites.path",
    "PregelTaskWrites.writes",
    "PregelScratchpad.interrupt_counter",
)
TO_LOCATE_SUBGRAPH: Final = SEND_KIND, "langgraph.pregel._algo._xxhash_str"
TO_FOLLOW_SAVER: Final = (
    *(SAVER_KEY, READ_KEY, RESUMING_KEY, SCRATCHPAD_KEY),
    *(ERROR, INTERRUPT, RESUME),
    *(f"PregelScratchpad.{each}" for each in (*COUNTERS, "get_null_resume", "resume")),
    "PregelTaskWrites.writes",
    "LazyAtomicCounter._counter",
)
TO_RUN_TURN: Final = (
    *TO_FOLLOW_SAVER,
    *(ANSWERS_KEY, BRANCH + "{}", HANDLED, SENDS, INPUT_TASK),
    *(f"PregelLoop.{each}" for each in ("checkpoint", "checkpoint_config", "submit", "tasks")),
)


def require(names: Iterable[str]) -> None:
    """Raise GiveUp if LangGraph lacks a name. Programs on an older release only get a warning."""
    if not (missing := set(names) - list_names()):
        return
    if find_old_version():
        warn_if_old()
        return
    raise GiveUp(
        f"this release of LangGraph lacks {', '.join(sorted(missing))}, so a replay could skip or "
        "confuse calls; upgrade leases or use an earlier release of LangGraph, and retry the job"
    )


@cache
def list_names() -> frozenset[str]:
    """Return what the modules that run a graph define or import, wherever it comes from."""
    importlib.import_module("langgraph.graph")  # optional
    names: set[str] = set()
    for module_name, module in sys.modules.copy().items():
        if not module_name.startswith(("langgraph.pregel", "langgraph.graph")):
            continue
        for name, value in vars(module).copy().items():
            names.add(value if type(value) is str else f"{module_name}.{name}")
            if has_type(value, type) and value.__module__.startswith("langgraph."):
                for base in value.__mro__:
                    attributes = *vars(base), *vars(base).get("__annotations__", ())
                    names.update(f"{name}.{each}" for each in attributes)
    return frozenset(names)


@cache
def find_old_version() -> str | None:
    """Return the version of LangGraph, if it is known to precede MIN_TESTED_VERSION."""
    from importlib import metadata  # slow to import

    try:
        version = metadata.version("langgraph")
    except metadata.PackageNotFoundError:
        return None
    return version if _to_numbers(version) < _to_numbers(MIN_TESTED_VERSION) else None


def _to_numbers(version: str) -> list[int]:
    return [int(each) for each in re.findall(r"\d+", version)]


def warn_if_old() -> None:
    """Log one warning if LangGraph precedes MIN_TESTED_VERSION."""
    if version := find_old_version():
        warn_once(
            "LangGraph %s is older than %s, the oldest release that leases is tested with; upgrade "
            "it, especially if a graph has subgraphs, or a node with interrupt and a RetryPolicy",
            version,
            MIN_TESTED_VERSION,
        )

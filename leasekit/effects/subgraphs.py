"""Keep a replay from passing one step's subgraph or `@task` to other code of its LangGraph task.

LangGraph numbers those in the order of their calls, and resumes each from the checkpoint of that
number. A step that is replayed makes no call, so the next one would get its checkpoint. Inside a
step, the numbers therefore come from the step's identity. LangGraph has no public hook for that.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable
from functools import cache
from typing import Final
from weakref import WeakKeyDictionary

from leasekit.effects.encoding import digest
from leasekit.effects.interrupts import read_task_config
from leasekit.effects.transitions import Call
from leasekit.events.logger import get_logger
from leasekit.lease.calls import ActiveCall, enclosing_calls

SCRATCHPAD_KEY: Final = "__pregel_scratchpad"
COUNTERS: Final = "subgraph_counter", "call_counter"
NUMBER_DIGITS: Final = 15  # hexadecimal; the number fits in 64 bits
_lock: Final = threading.Lock()


class _StepCounter:
    """Replaces a counter in one run of a task."""

    def __init__(self, original: Callable[[], int]) -> None:
        self.identities: WeakKeyDictionary[ActiveCall, str] = WeakKeyDictionary()
        self._original = original
        self._counts: Counter[str] = Counter()

    def __call__(self) -> int:
        with _lock:
            for call in reversed(enclosing_calls.get()):
                if identity := self.identities.get(call):
                    self._counts[identity] += 1
                    return int(digest(f"{identity} {self._counts[identity]}")[:NUMBER_DIGITS], 16)
        return self._original()


def number_by_step(active: ActiveCall, call: Call) -> None:
    """Give a call its own numbers, if it runs in a LangGraph task."""
    if (config := read_task_config()) is None:
        return
    scratchpad = config.get(SCRATCHPAD_KEY)
    if not all(hasattr(scratchpad, name) for name in COUNTERS):
        _warn_once()
        return
    # After a refusal, a step can be called with other arguments. A new parameter has its default.
    digests, _, defaults = call.arguments or ({}, {}, ())
    identity = repr([call.key, sorted(each for each in digests.items() if each[0] not in defaults)])
    with _lock:
        for name in COUNTERS:
            if not isinstance(counter := getattr(scratchpad, name), _StepCounter):
                counter = _StepCounter(counter)
                object.__setattr__(scratchpad, name, counter)  # it is frozen
            counter.identities[active] = identity


@cache
def _warn_once() -> None:
    get_logger().warning(
        "this release of LangGraph has unexpected internals, so a subgraph that runs inside a tool "
        "or an effect can get another's checkpoint; compile it with checkpointer=False"
    )

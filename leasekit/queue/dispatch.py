"""Turn the handlers that `work` receives into the one function that an executor calls."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TypeVar

from leasekit.blocks.held import Held
from leasekit.jobs.names import check_queue_name
from leasekit.jobs.schema import DEFAULT_QUEUE

Handler = Callable[[Held], object]
AsyncHandler = Callable[[Held], Awaitable[object]]

_Handler = TypeVar("_Handler", Handler, AsyncHandler)


def by_queue(function: _Handler | Mapping[str, _Handler], queue: str) -> dict[str, _Handler]:
    """Return the handler of each queue, given the arguments of `work`."""
    if callable(function) or not isinstance(function, Mapping):
        check_queue_name(queue)
        return {queue: function}
    if queue != DEFAULT_QUEUE:
        raise TypeError("queue cannot be combined with a mapping, whose keys name the queues")
    if not function:
        raise ValueError("the mapping of queues to handlers must not be empty")
    return dict(function)

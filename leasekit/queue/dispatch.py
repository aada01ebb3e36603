"""Turn the handlers that `work` receives into the one function that an executor calls."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    ExitStack,
)
from typing import TypeVar

from leasekit.blocks.held import Held, gate_of
from leasekit.jobs.names import check_queue_name
from leasekit.jobs.schema import DEFAULT_QUEUE
from leasekit.lease.callables import check_function
from leasekit.queue import django_connections

Handler = Callable[[Held], object]
AsyncHandler = Callable[[Held], Awaitable[object]]
Hook = Callable[[Held], AbstractContextManager[object]]
AsyncHook = Callable[[Held], AbstractContextManager[object] | AbstractAsyncContextManager[object]]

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


def combine(handlers: Mapping[str, Handler], around: Hook | None) -> Handler:
    """Return a function that calls the handler of a job's queue, inside the hook."""
    if around is not None:
        check_function("around", around)
    connections = django_connections.DjangoConnections()

    def run_in_hook(held: Held, hook: Hook) -> object:
        stack = ExitStack()
        stack.enter_context(hook(held))
        try:
            return handlers[held.queue](held)
        except BaseException:
            # In a `with` statement, the hook could suppress the error and so complete the job.
            stack.__exit__(*sys.exc_info())
            raise
        finally:
            stack.close()

    def run(held: Held) -> object:
        try:
            connections.prepare()
            return handlers[held.queue](held) if around is None else run_in_hook(held, around)
        finally:
            # First, because closing a connection would hide a fenced transaction that is open.
            gate_of(held).end()
            connections.release()

    return run


def combine_async(handlers: Mapping[str, AsyncHandler], around: AsyncHook | None) -> AsyncHandler:
    """Like `combine`, for coroutine functions."""
    if around is not None:
        check_function("around", around)

    async def run(held: Held) -> object:
        if django_connections.is_in_use():
            await django_connections.close_broken_for_coroutines()
        if around is None:
            return await handlers[held.queue](held)
        stack, manager = AsyncExitStack(), around(held)
        if isinstance(manager, AbstractAsyncContextManager):
            await stack.enter_async_context(manager)
        else:
            stack.enter_context(manager)
        try:
            return await handlers[held.queue](held)
        except BaseException:
            await stack.__aexit__(*sys.exc_info())
            raise
        finally:
            await stack.aclose()

    return run

"""Wait for the calls that are in flight when the user's code ends."""

import threading
import time
from collections.abc import Iterator
from typing import Final
lazy import asyncio
lazy from asyncio import AbstractEventLoop

from leasekit.holds.calls import POLL_SECONDS, Calls, Phase

UNWIND_SECONDS: Final = 0.25  # for a cancelled call to end; less than it takes to count as stuck


def wait(calls: Calls) -> None:
    """Block until the calls have ended or are overdue."""
    for _ in _polls(calls):
        running = calls.list_running()
        own = [call for call in running if call.thread_id == threading.get_ident()]
        if any(_try_to_run(call.loop) for call in own):
            continue
        if len(own) == len(running):  # none can continue while this thread is blocked
            return
        time.sleep(POLL_SECONDS)


async def wait_async(calls: Calls) -> None:
    """Like `wait`, on an event loop. A cancellation takes effect only afterwards."""
    cancellation = None
    for _ in _polls(calls):
        try:
            await asyncio.sleep(POLL_SECONDS)
        except asyncio.CancelledError as error:
            cancellation = error
    if cancellation:
        raise cancellation


def _polls(calls: Calls) -> Iterator[None]:
    """Yield whenever the caller should sleep, until the calls have ended or are overdue.

    Then cancel the overdue calls that allow it, and wait briefly for those to unwind.
    """
    started = time.monotonic()
    while calls.list_running() and not calls.is_overdue(started):
        yield
    calls.advance(Phase.HALTED)
    cancelled = [call for call in calls.list_running() if call.cancel()]
    deadline = time.monotonic() + UNWIND_SECONDS
    while any(call in calls.active for call in cancelled) and time.monotonic() < deadline:
        yield


def _try_to_run(loop: AbstractEventLoop | None) -> bool:
    """Run a stopped event loop briefly, so that its calls can end. Return whether that worked.

    A framework's `run_sync` can return while tasks are still pending on its loop.
    """
    if loop is None or loop.is_closed():
        return False
    if asyncio._get_running_loop():
        return False
    loop.run_until_complete(asyncio.sleep(POLL_SECONDS))
    return True

"""Await work that has to finish, even if the caller is cancelled or its event loop is blocked."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future

from leasekit.util.threads import start_with_signals_blocked
from leases import suppress_errors


async def wait_despite_cancellation[Result](
    future: asyncio.Future[Result], on_cancel: Callable[[], object] = lambda: None
) -> Result:
    """Return a future's result. A cancellation calls `on_cancel`, and is raised once it is done."""
    cancellation = None
    while not future.done():
        try:
            # Not shield(): it logs any exception raised after a cancellation.
            await asyncio.wait([future])
        except asyncio.CancelledError as error:
            cancellation = cancellation or error
            on_cancel()
    if cancellation:
        future.exception()  # asyncio would log an exception that is never retrieved
        raise cancellation
    return future.result()


async def run_on_private_loop[Result](operation: Callable[[], Awaitable[Result]]) -> Result:
    """Await `operation` on a new thread. A cancellation is passed on, and waits for its end."""
    loop = asyncio.SelectorEventLoop()  # psycopg cannot use the default loop of Windows
    outcome: Future[Result] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            try:
                result = loop.run_until_complete(task)
            finally:
                loop.run_until_complete(loop.shutdown_asyncgens())
                loop.close()
        except BaseException as error:
            outcome.set_exception(error)
        else:
            outcome.set_result(result)

    def cancel() -> None:
        with suppress_errors(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(task.cancel)

    task = asyncio.ensure_future(operation(), loop=loop)  # in a copy of the caller's context
    start_with_signals_blocked(threading.Thread(target=run, name="leasekit-loop", daemon=True))
    return await wait_despite_cancellation(asyncio.wrap_future(outcome), cancel)

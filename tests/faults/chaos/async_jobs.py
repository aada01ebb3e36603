"""Run coroutines under leases without blocking the event loop, using only leases.py.

SQLite calls block, and a lease table or sink works only in the thread that created it. Each call
therefore runs in a thread pool, where it opens and closes its own connection.

This module does not depend on the harness that tests it, so you can copy it into your program.
"""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import TracebackType
from typing import TypeVar

from leases import FencedSink, Heartbeat, Lease, LeaseTable, heartbeat, take_over

T = TypeVar("T")

TTL_MS = 8000  # must exceed the busy timeout (5 s) plus the renewal interval (TTL_MS / 3)

# SQLite allows one writer at a time, so more threads would only compete with the event loop for
# CPU time. A separate pool keeps a locked database from delaying other `asyncio.to_thread` calls.
DATABASE_THREADS = ThreadPoolExecutor(3)


async def in_thread[T](call: Callable[..., T], *arguments: object) -> T:
    """Run a blocking call in the database thread pool and return its result."""
    return await asyncio.get_running_loop().run_in_executor(DATABASE_THREADS, call, *arguments)


def now() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


class ThrottledLeaseTable(LeaseTable):
    """A lease table for heartbeats that allows at most three concurrent renewals per process.

    Fifty threads polling a locked database would slow the event loop. A very short busy timeout is
    not a solution: renewals would lose the lock to calls that wait longer, and leases would expire.
    """

    renewal_slots = threading.Semaphore(3)

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Wait for the semaphore, then renew the lease."""
        with self.renewal_slots:
            return super().renew(lease, now=now, ttl=ttl)


class AsyncHeartbeat:
    """An asynchronous context manager that renews a lease with `leases.heartbeat`."""

    def __init__(self, path: str, lease: Lease) -> None:
        open_leases = partial(ThrottledLeaseTable, path, timeout=1)
        self.context = heartbeat(open_leases, lease, ttl=TTL_MS, clock=now)

    async def __aenter__(self) -> Heartbeat:
        return self.context.__enter__()  # only starts a thread, so it does not block

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc_value: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        # __exit__ blocks until the heartbeat thread ends. Without the shield, a cancellation could
        # drop the call while it is still queued, and the heartbeat would keep renewing the lease.
        await asyncio.shield(in_thread(self.context.__exit__, exc_type, exc_value, traceback))


class AsyncJobRunner:
    """Runs coroutines under leases, with the lease table and sink in the database at `path`."""

    def __init__(self, path: str) -> None:
        self.path = path

    def claim(self, name: str, owner: str) -> Lease | None:
        """Claim a job and seal the sink. This blocks, so call it through `in_thread`."""
        with LeaseTable(self.path) as leases, FencedSink(self.path) as sink:
            return take_over(leases, sink, name, owner, now=now(), ttl=TTL_MS)

    def write(self, lease: Lease, value: str) -> str:
        """Write a value to the sink. This blocks, so call it through `in_thread`."""
        with FencedSink(self.path) as sink:
            return sink.write(lease.resource, lease.epoch, value)

    def complete(self, lease: Lease, value: str) -> bool:
        """Record the job's result. This blocks, so call it through `in_thread`."""
        with LeaseTable(self.path) as leases:
            return leases.complete(lease, value, now=now())

    async def run_once(
        self, name: str, owner: str, work: Callable[[Heartbeat], Awaitable[str]]
    ) -> str:
        """Claim the job `name` as `owner`, await `work(heartbeat)`, and store its result.

        Return "done" on success, "taken or done" if the claim was refused, the sink's outcome
        (normally "stale") if the write was rejected, or "lost" if the completion was rejected.
        """
        lease = await in_thread(self.claim, name, owner)
        if lease is None:
            return "taken or done"
        async with AsyncHeartbeat(self.path, lease) as beat:
            value = await work(beat)
            outcome = await in_thread(self.write, beat.lease, value)
            if outcome not in ("written", "replay"):
                return outcome  # "stale": another worker has taken over
            return "done" if await in_thread(self.complete, beat.lease, value) else "lost"

# /// script
# requires-python = ">=3.10"
# dependencies = []
# ///
"""Use leases.py from asyncio without blocking the event loop.

    python3 examples/async_worker.py                        50 coroutines in each of two processes
    python3 examples/async_worker.py --chaos --seconds 60   pause, resume and kill the processes

SQLite calls block, and a lease table or sink works only in the thread that created it. Each call
therefore runs in a thread pool, where it opens and closes its own connection. The `Kept` class
wraps `leases.heartbeat` for `async with`. Copy the "Reusable code" section of this file into your
program; the rest is a test harness.

During the test, another process repeatedly holds the database's write lock for two seconds. This
must not block the event loops or cause a lease to be lost.

The output is that of worker_pool.py, plus the event loop lag: how late a loop wakes from a 1 ms
sleep. Each sample is the worst of 50 sleeps. The median and maximum are reported with and without
the write lock held, excluding samples taken while the process was paused.

Exit status:

    0     every job was completed once, nothing was overwritten, every lost lease has a known
          cause, and no event loop was blocked for more than 1.5 seconds
    1     a check failed
    2     the arguments are invalid, or the pool could not run
    130   interrupted

Requires POSIX signals.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import multiprocessing
import os
import random
import signal
import sqlite3
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from importlib.util import find_spec
from io import FileIO
from pathlib import Path
from statistics import median
from types import TracebackType
from typing import TypeVar

if find_spec("leases") is None:
    sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from worker_pool import (
    ACCEPTED,
    LIMIT,
    Chaos,
    Pool,
    Trouble,
    insist,
    judge,
    name,
    note,
    offer,
    places,
    read,
    report,
)

from leases import FencedSink, Heartbeat, Lease, LeaseTable, heartbeat, take_over

Answer = TypeVar("Answer")

# ---- Reusable code

TTL = 8000  # milliseconds; must exceed the busy timeout (5 s) plus the renewal interval (TTL / 3)
# SQLite allows one writer at a time, so more threads would only compete with the event loop for
# CPU time. A separate pool keeps a locked database from delaying other `asyncio.to_thread` calls.
THREADS = ThreadPoolExecutor(3)


async def in_thread(call: Callable[..., Answer], *arguments: object) -> Answer:
    """Run a blocking call in the database thread pool and return its result."""
    return await asyncio.get_running_loop().run_in_executor(THREADS, call, *arguments)


def now() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


class Renewing(LeaseTable):
    """A lease table for heartbeats that allows at most three concurrent renewals per process.

    Fifty threads polling a locked database would slow the event loop. A very short busy timeout is
    not a solution: renewals would lose the lock to calls that wait longer, and leases would expire.
    """

    turn = threading.Semaphore(3)

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Wait for the semaphore, then renew the lease."""
        with self.turn:
            return super().renew(lease, now=now, ttl=ttl)


class Kept:
    """An asynchronous context manager that renews a lease with `leases.heartbeat`."""

    def __init__(self, path: str, lease: Lease) -> None:
        opens = partial(Renewing, path, timeout=1)
        self.block = heartbeat(opens, lease, ttl=TTL, clock=now)

    async def __aenter__(self) -> Heartbeat:
        return self.block.__enter__()  # only starts a thread, so it does not block

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        # __exit__ blocks until the heartbeat thread ends. Without the shield, a cancellation could
        # drop the call while it is still queued, and the heartbeat would keep renewing the lease.
        await asyncio.shield(in_thread(self.block.__exit__, kind, error, trace))


class Jobs:
    """Runs coroutines under leases, with the lease table and sink in the database at `path`."""

    def __init__(self, path: str) -> None:
        self.path = path

    def take(self, run: str, owner: str) -> Lease | None:
        """Claim a job and seal the sink. This blocks, so call it through `in_thread`."""
        with LeaseTable(self.path) as leases, FencedSink(self.path) as sink:
            return take_over(leases, sink, run, owner, now=now(), ttl=TTL)

    def write(self, lease: Lease, value: str) -> str:
        """Write a value to the sink. This blocks, so call it through `in_thread`."""
        with FencedSink(self.path) as sink:
            return sink.write(lease.resource, lease.epoch, value)

    def complete(self, lease: Lease, value: str) -> bool:
        """Record the job's result. This blocks, so call it through `in_thread`."""
        with LeaseTable(self.path) as leases:
            return leases.complete(lease, value, now=now())

    async def run_once(
        self, run: str, owner: str, work: Callable[[Heartbeat], Awaitable[str]]
    ) -> str:
        """Claim the job `run` as `owner`, await `work(heartbeat)`, and store its result.

        Return "done" on success, "taken or done" if the claim was refused, the sink's outcome
        (normally "stale") if the write was rejected, or "lost" if the completion was rejected.
        """
        lease = await in_thread(self.take, run, owner)
        if lease is None:
            return "taken or done"
        async with Kept(self.path, lease) as beat:
            value = await work(beat)
            outcome = await in_thread(self.write, beat.lease, value)
            if outcome not in ("written", "replay"):
                return outcome  # "stale": another worker has taken over
            return "done" if await in_thread(self.complete, beat.lease, value) else "lost"


# ---- Test harness

CHAOS = Chaos(0.02, (1.1 * TTL / 1000, 1.5 * TTL / 1000))
COROUTINES = 50  # in each process
STEP = 0.1  # average seconds of simulated work between checks of the lease
KEPT, APART = 2.0, 5.0  # seconds to hold the write lock, and to wait before taking it again
BEARABLE = 1500  # maximum lag in milliseconds; a loop that blocked on the lock would lag by 2 s


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit status."""
    options = read(offer("async_worker.py", __doc__, workers=2, jobs=200), arguments)
    options.store, options.unfenced = "leases", False
    return report("async_worker.py", partial(run, options))


def run(options: argparse.Namespace) -> list[str]:
    """Run the pool on one temporary database and return any failure messages."""
    with places(options):
        options.sink_at = options.lease_at
        pool = Pool(options, serve, CHAOS)
        with lock_kept(options):
            failures = pool.run()
        return failures + judge(options, pool.troubles, TTL) + stalls(options, pool.troubles)


def serve(options: argparse.Namespace, owner: str) -> None:
    """Run a worker's event loop until all jobs are done or the parent process dies."""
    os.setpgrp()  # if the parent dies while this worker is paused, the kernel sends it SIGHUP
    with (
        open(f"{options.folder}/{owner}.log", "xb", buffering=0) as record,
        open(f"{options.folder}/{owner}.ticks", "xb", buffering=0) as ticks,
    ):
        asyncio.run(attend(Recorded(options, record), owner, ticks))


async def attend(jobs: Recorded, owner: str, ticks: FileIO) -> None:
    """Run the job producer, the consumers and the lag monitor."""
    queue = asyncio.Queue[str](1)
    ticking = asyncio.create_task(tick(ticks))
    doing = [follow(jobs, f"{owner}.{number}", queue) for number in range(COROUTINES)]
    await asyncio.gather(find(jobs, queue), *doing)
    ticking.cancel()


async def find(jobs: Recorded, queue: asyncio.Queue[str]) -> None:
    """Queue free jobs until all are done, then signal the consumers to stop."""
    parent = multiprocessing.parent_process()
    while parent and parent.is_alive():
        free = await in_thread(jobs.free)
        if free is None:
            break
        for run in free:
            await queue.put(run)
        await asyncio.sleep(STEP)
    for _ in range(COROUTINES):
        await queue.put("")


async def follow(jobs: Recorded, owner: str, queue: asyncio.Queue[str]) -> None:
    """Run jobs from the queue until an empty name signals the end."""
    while run := await queue.get():
        await jobs.run_once(run, owner, partial(work, jobs.options.seed))


async def work(seed: int, beat: Heartbeat) -> str:
    """Simulate work, stopping early if the lease is lost, and return the value to write."""
    run, owner, epoch, _ = beat.lease
    pace = random.Random(f"{seed} {run} {epoch}")
    for _ in range(pace.choice((5, 20, 60, 100))):  # the longest jobs exceed TTL
        if not beat.held():
            break
        await asyncio.sleep(pace.uniform(0, 2 * STEP))
    return json.dumps({"run": run, "owner": owner, "epoch": epoch})


class Recorded(Jobs):
    """A `Jobs` that logs each call and retries while a paused process holds the database lock."""

    def __init__(self, options: argparse.Namespace, record: FileIO) -> None:
        super().__init__(options.lease_at)
        self.options, self.record = options, record

    def free(self) -> list[str] | None:
        """Return up to ten free jobs, previously claimed ones first, or None if all are done."""
        with LeaseTable(self.path) as leases:
            rows = {row.resource: row for row in leases.rows()}
        more = len(rows) < self.options.jobs and now() < self.options.until
        new = map(name, range(min(self.options.jobs, len(rows) + COROUTINES)) if more else ())
        waiting = [row for row in rows.values() if row.result is None]
        free = [row.resource for row in waiting if row.deadline <= now()]
        free += [run for run in new if run not in rows]
        free.sort(key=lambda run: (run not in rows, random.random()))
        return free[:10] if waiting or more else None

    def take(self, run: str, owner: str) -> Lease | None:
        """Claim a job, and log the claim if it is granted."""
        lease = insist(partial(super().take, run, owner))
        if lease is not None:
            note(self.record, "claimed", lease)
        return lease

    def write(self, lease: Lease, value: str) -> str:
        """Write a value, and log the request and its outcome."""
        note(self.record, "ask", lease, value)
        outcome = insist(partial(super().write, lease, value))
        note(self.record, outcome, lease, value)
        if outcome not in ACCEPTED:
            note(self.record, "lost", lease)
        return outcome

    def complete(self, lease: Lease, value: str) -> bool:
        """Complete a job, and log the completion or the loss of the lease."""
        done = insist(partial(super().complete, lease, value))
        note(self.record, "completed" if done else "lost", lease, value)
        return done


# ---- Lock contention and event loop lag


@contextmanager
def lock_kept(options: argparse.Namespace) -> Iterator[None]:
    """Run `keep_lock` in another process for the duration of the block."""
    process = multiprocessing.get_context("spawn").Process(
        target=keep_lock, args=(options.lease_at, f"{options.folder}/locks"), daemon=True
    )
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join(LIMIT)


def keep_lock(path: str, told: str) -> None:
    """Repeatedly hold the write lock, and log each start and end time to the file `told`."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    parent = multiprocessing.parent_process()
    with (
        open(told, "xb", buffering=0) as locks,
        closing(sqlite3.connect(path, timeout=30, isolation_level=None)) as connection,
    ):
        while parent and parent.is_alive():
            time.sleep(APART)
            connection.execute("BEGIN IMMEDIATE")
            locks.write(b"%d " % now())
            time.sleep(KEPT)
            connection.execute("ROLLBACK")
            locks.write(b"%d\n" % now())


async def tick(ticks: FileIO) -> None:
    """Log the start time, end time and worst lag of every 50 sleeps, in milliseconds."""
    while True:
        began, longest = now(), 0.0
        for _ in range(50):
            before = time.perf_counter()
            await asyncio.sleep(0.001)
            longest = max(longest, (time.perf_counter() - before) * 1000 - 1)
        ticks.write(b"%d %d %f\n" % (began, now(), longest))


def stalls(options: argparse.Namespace, troubles: list[Trouble]) -> list[str]:
    """Print the event loop lag, and return a failure message if it exceeded the limit."""
    locks = [(begin, end) for begin, end in figures(options, "locks")]
    kept, free = [0.0], [0.0]
    for file in Path(options.folder).glob("*.ticks"):
        stops = [one for one in troubles if one.name == file.stem]
        for begin, end, longest in figures(options, file.name):
            if not any(stop.begin <= end and begin <= stop.end for stop in stops):
                in_lock = any(since <= end and begin <= until for since, until in locks)
                (kept if in_lock else free).append(longest)
    told = [f"median {median(one):.1f} ms, maximum {max(one):.1f} ms" for one in (kept, free)]
    print(f"event loop lag with the write lock held ({len(locks)} x {KEPT:g} s): {told[0]}")
    print(f"event loop lag at other times: {told[1]}")
    worst = max(kept + free)
    return [f"an event loop was blocked for {worst:.0f} ms"] if worst > BEARABLE else []


def figures(options: argparse.Namespace, file: str) -> list[list[float]]:
    """Parse a log of space-separated numbers, dropping an incomplete last line."""
    told = Path(options.folder, file).read_bytes()
    return [list(map(float, line.split())) for line in told[: told.rfind(b"\n") + 1].splitlines()]


if __name__ == "__main__":
    sys.exit(main())

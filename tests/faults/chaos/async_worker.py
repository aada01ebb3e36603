"""Use leases.py from asyncio without blocking the event loop.

    python3 -m tests.faults.chaos.async_worker                        two processes of 50 coroutines
    python3 -m tests.faults.chaos.async_worker --chaos --seconds 60   pause, resume and kill them

SQLite calls block, and a lease table or sink works only in the thread that created it. Each call
therefore runs in a thread pool, where it opens and closes its own connection. That code is in
tests/faults/chaos/async_jobs.py, which you can copy into your program. This harness tests it.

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

import argparse
import asyncio
import json
import multiprocessing
import os
import random
import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from io import FileIO

from leases import Heartbeat, Lease, LeaseTable
from tests.faults.chaos.async_jobs import TTL_MS, AsyncJobRunner, in_thread
from tests.faults.chaos.cli import build_parser, parse_arguments, run_and_report
from tests.faults.chaos.config import ChaosConfig, job_name, now
from tests.faults.chaos.events import (
    ACCEPTED,
    log_event,
)
from tests.faults.chaos.faults import FaultInjector, FaultPolicy
from tests.faults.chaos.loop_lag import check_lag, lock_contention, monitor_lag
from tests.faults.chaos.stores import retry, temporary_stores
from tests.faults.chaos.verifier import verify

CONSUMERS = 50  # coroutines in each process
MAX_CANDIDATES = 10  # jobs queued after each scan of the lease table
STEP_SECONDS = 0.1  # average duration of the simulated work between checks of the lease
STEPS_PER_JOB = (5, 20, 60, 100)  # the longest jobs exceed TTL_MS
FAULT_POLICY = FaultPolicy(
    probability=0.02, min_pause_seconds=1.1 * TTL_MS / 1000, max_pause_seconds=1.5 * TTL_MS / 1000
)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit status."""
    parser = build_parser("async_worker.py", __doc__, workers=2, jobs=200)
    parser.set_defaults(store="leases", unfenced=False)
    options = parse_arguments(parser, arguments)
    return run_and_report(parser.prog, partial(run, options))


def run(options: argparse.Namespace) -> list[str]:
    """Run the pool on one temporary database and return any failure messages."""
    with temporary_stores(options) as config:
        config = replace(config, sink_location=config.lease_location)
        injector = FaultInjector(config, worker_main, FAULT_POLICY)
        with lock_contention(config):
            failures = injector.run()
        failures += verify(config, injector.faults, TTL_MS)
        failures += check_lag(config.directory, injector.faults)
        return failures


def worker_main(config: ChaosConfig, owner: str) -> None:
    """Run a worker's event loop until all jobs are done or the parent process dies."""
    os.setpgrp()  # if the parent dies while this worker is paused, the kernel sends it SIGHUP
    with (
        open(config.directory / f"{owner}.log", "xb", buffering=0) as log,
        open(config.directory / f"{owner}.lag", "xb", buffering=0) as lag_log,
    ):
        asyncio.run(run_tasks(LoggingJobRunner(config, log), owner, lag_log))


async def run_tasks(runner: LoggingJobRunner, owner: str, lag_log: FileIO) -> None:
    """Run the job producer, the consumers and the lag monitor."""
    queue = asyncio.Queue[str | None](maxsize=1)
    monitor = asyncio.create_task(monitor_lag(lag_log))
    consumers = [consume(runner, f"{owner}.{number}", queue) for number in range(CONSUMERS)]
    await asyncio.gather(produce(runner, queue), *consumers)
    monitor.cancel()


async def produce(runner: LoggingJobRunner, queue: asyncio.Queue[str | None]) -> None:
    """Queue free jobs until all are done, then signal the consumers to stop."""
    parent = multiprocessing.parent_process()
    while parent and parent.is_alive():
        free = await in_thread(retry, runner.free_jobs)  # a paused worker can block readers too
        if free is None:
            break
        for name in free:
            await queue.put(name)
        await asyncio.sleep(STEP_SECONDS)
    for _ in range(CONSUMERS):
        await queue.put(None)


async def consume(runner: LoggingJobRunner, owner: str, queue: asyncio.Queue[str | None]) -> None:
    """Run jobs from the queue until None signals the end."""
    while name := await queue.get():
        await runner.run_once(name, owner, partial(simulate_work, runner.config.seed))


async def simulate_work(seed: int, beat: Heartbeat) -> str:
    """Simulate work, stopping early if the lease is lost, and return the value to write."""
    lease = beat.lease
    rng = random.Random(f"{seed} {lease.resource} {lease.epoch}")
    for _ in range(rng.choice(STEPS_PER_JOB)):
        if not beat.held():
            break
        await asyncio.sleep(rng.uniform(0, 2 * STEP_SECONDS))
    return json.dumps({"run": lease.resource, "owner": lease.owner, "epoch": lease.epoch})


class LoggingJobRunner(AsyncJobRunner):
    """A runner that logs each call and retries while a paused process holds the database lock."""

    def __init__(self, config: ChaosConfig, log: FileIO) -> None:
        super().__init__(config.lease_location)
        self.config = config
        self.log = log

    def free_jobs(self) -> list[str] | None:
        """Return a few free jobs, previously claimed ones first, or None if all are done."""
        with LeaseTable(self.path) as leases:
            rows = {row.resource: row for row in leases.rows()}
        unfinished = [row for row in rows.values() if row.result is None]
        new = []
        if self.config.wants_more_jobs(len(rows)):
            names = map(job_name, range(min(self.config.max_jobs, len(rows) + CONSUMERS)))
            new = [name for name in names if name not in rows]
        elif not unfinished:
            return None
        expired = [row.resource for row in unfinished if row.deadline <= now()]
        random.shuffle(expired)
        random.shuffle(new)
        return (expired + new)[:MAX_CANDIDATES]

    def claim(self, name: str, owner: str) -> Lease | None:
        """Claim a job, and log the claim if it is granted."""
        lease = retry(partial(super().claim, name, owner))
        if lease is not None:
            log_event(self.log, "claimed", lease)
        return lease

    def write(self, lease: Lease, value: str) -> str:
        """Write a value, and log the request and its outcome."""
        log_event(self.log, "writing", lease, value)
        outcome = retry(partial(super().write, lease, value))
        log_event(self.log, outcome, lease, value)
        if outcome not in ACCEPTED:
            log_event(self.log, "lost", lease)
        return outcome

    def complete(self, lease: Lease, value: str) -> bool:
        """Complete a job, and log the completion or the loss of the lease."""
        done = retry(partial(super().complete, lease, value))
        log_event(self.log, "completed" if done else "lost", lease, value)
        return done


if __name__ == "__main__":
    sys.exit(main())

"""Share jobs among worker processes with leases, and check that no output is overwritten.

    python3 -m tests.faults.chaos.worker_pool                        run 24 jobs on four workers
    python3 -m tests.faults.chaos.worker_pool --chaos --seconds 60   pause, resume and kill workers
    python3 -m tests.faults.chaos.worker_pool --chaos --unfenced     run without fencing
    python3 -m tests.faults.chaos.worker_pool --store MODULE         use another store

Each worker claims a free job, writes to the sink several times while a heartbeat renews the lease,
and completes the job with the last value that it wrote.

`--chaos` pauses workers until their leases expire, so they resume after another worker has taken
over. It also kills and replaces workers. `--unfenced` uses a sink in which the last write wins,
to show that heartbeats alone do not prevent stale writes.

Output:

    jobs done              jobs that have a result in the lease table
    takeovers              claims of a job that had been claimed before
    stale writes refused   writes for which the sink returned "stale"
    silent overwrites      completed jobs whose value in the sink is not the last one written by
                           the worker that completed them
    leases lost            claims that did not end in a completion, by cause: the worker was paused
                           or killed, a paused worker held the database lock, or the machine stalled

The check does not rely on the sink's own history. Each worker appends to a synced log before and
after every write. When all workers have resumed and exited, the parent compares those logs with the
sink and the lease table.

A store is a module that defines `LeaseTable` and `FencedSink`. It may also define `fresh()`, a
context manager that yields a location for each; the default is two temporary files.

Exit status:

    0     every job was completed once, nothing was overwritten, and every lost lease has a known
          cause (causes are not checked with `--unfenced`)
    1     a check failed
    2     the arguments are invalid, or the pool could not run
    130   interrupted

Requires POSIX signals.
"""

import argparse
import json
import multiprocessing
import os
import random
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from io import FileIO

from leases import FencedSink, Lease, LeaseTable, heartbeat, take_over
from tests.faults.chaos.cli import build_parser, parse_arguments, run_and_report
from tests.faults.chaos.config import ChaosConfig, job_name, now
from tests.faults.chaos.events import (
    ACCEPTED,
    log_event,
)
from tests.faults.chaos.faults import FaultInjector, FaultPolicy
from tests.faults.chaos.stores import open_leases, open_sink, retry, temporary_stores
from tests.faults.chaos.verifier import verify

TTL_MS = 1000
STEP_SECONDS = 0.04  # average duration of the simulated work before each write
STEPS_PER_JOB = (2, 5, 10, 40)  # the longest jobs exceed TTL_MS
FAULT_POLICY = FaultPolicy(
    probability=0.03, min_pause_seconds=1.5 * TTL_MS / 1000, max_pause_seconds=4 * TTL_MS / 1000
)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit status."""
    parser = build_parser("worker_pool.py", __doc__, workers=4, jobs=24)
    parser.add_argument(
        "--store", default="leases", metavar="MODULE", help="module name or path (default: leases)"
    )
    parser.add_argument(
        "--unfenced", action="store_true", help="disable fencing, so the last write wins"
    )
    options = parse_arguments(parser, arguments)
    return run_and_report(parser.prog, partial(run, options))


def run(options: argparse.Namespace) -> list[str]:
    """Run the pool on temporary stores and return any failure messages."""
    with temporary_stores(options) as config:
        injector = FaultInjector(config, worker_main, FAULT_POLICY)
        failures = injector.run()
        return failures + verify(config, injector.faults, TTL_MS)


def worker_main(config: ChaosConfig, owner: str) -> None:
    """Process jobs until all are done or the parent process dies."""
    os.setpgrp()  # if the parent dies while this worker is paused, the kernel sends it SIGHUP
    parent = multiprocessing.parent_process()
    with (
        open(config.directory / f"{owner}.log", "xb", buffering=0) as log,
        retry(partial(open_leases, config)) as leases,
        retry(partial(open_sink, config)) as sink,
    ):
        worker = PoolWorker(config, owner, log, leases, sink)
        while parent and parent.is_alive() and worker.run_next_job():
            pass


@dataclass
class PoolWorker:
    """A worker that claims, runs and completes jobs, and logs each step."""

    config: ChaosConfig
    owner: str
    log: FileIO
    leases: LeaseTable
    sink: FencedSink

    def run_next_job(self) -> bool:
        """Run one free job, or sleep briefly if there is none. Return False when all are done."""
        rows = retry(lambda: list(self.leases.rows()))
        unfinished = [row for row in rows if row.result is None]
        candidates = [row.resource for row in unfinished if row.deadline <= now()]
        wants_more = self.config.wants_more_jobs(len(rows))
        if wants_more:
            candidates.append(job_name(len(rows)))
        for job in candidates:
            if lease := retry(partial(self.claim, job)):
                log_event(self.log, "claimed", lease)
                self.run_job(lease)
                return True
        time.sleep(STEP_SECONDS)
        return bool(unfinished) or wants_more

    def claim(self, job: str) -> Lease | None:
        """Claim a job and, unless fencing is disabled, seal the sink."""
        if self.config.unfenced:
            return self.leases.claim(job, self.owner, now=now(), ttl=TTL_MS)
        return take_over(self.leases, self.sink, job, self.owner, now=now(), ttl=TTL_MS)

    def run_job(self, lease: Lease) -> None:
        """Write several values and complete the job, stopping early if the lease is lost."""
        job = lease.resource
        rng = random.Random(f"{self.config.seed} {job} {lease.epoch}")
        value = ""
        with heartbeat(partial(open_leases, self.config), lease, ttl=TTL_MS, clock=now) as beat:
            for seq in range(rng.choice(STEPS_PER_JOB)):
                if beat.lost.is_set():
                    log_event(self.log, "lost", beat.lease)
                    return
                # Simulate work. The lease may expire here, after the check above.
                time.sleep(rng.uniform(0, 2 * STEP_SECONDS))
                value = json.dumps(
                    {"run": job, "owner": lease.owner, "epoch": lease.epoch, "seq": seq}
                )
                log_event(self.log, "writing", lease, value)
                outcome = retry(partial(self.sink.write, job, lease.epoch, value, seq=seq))
                log_event(self.log, outcome, lease, value)
                if outcome == "stale":
                    log_event(self.log, "lost", beat.lease)
                    return
                if outcome not in ACCEPTED:
                    raise RuntimeError(
                        f"writing {value} returned {outcome!r}; two workers may share this epoch"
                    )
            completed = retry(lambda: self.leases.complete(lease, value, now=now()))
            log_event(self.log, "completed" if completed else "lost", beat.lease, value)


if __name__ == "__main__":
    sys.exit(main())

"""Start worker processes, and pause, resume and kill them. This runs in the parent process."""

from __future__ import annotations

import multiprocessing
import os
import random
import signal
import sys
import time
from collections.abc import Callable
from multiprocessing import resource_tracker
from multiprocessing.context import SpawnProcess
from typing import NamedTuple

from leases import Lease
from tests.chaos.config import NEVER, TIMEOUT_SECONDS, ChaosConfig, now
from tests.chaos.events import (
    Cause,
    Fault,
    count_completions,
)
from tests.chaos.stores import PROGRAMMING_ERRORS, open_leases

POLL_INTERVAL_SECONDS = 0.1
STALL_THRESHOLD_MS = 300  # a poll interval that lasts longer indicates a machine stall
PAUSE_PROBABILITY = 0.8  # the remaining faults are kills


class FaultPolicy(NamedTuple):
    """The probability of a fault per worker and poll interval, and the length of pauses."""

    probability: float
    min_pause_seconds: float
    max_pause_seconds: float


class WorkerPause(NamedTuple):
    """A pause in progress. `resume_at` is a value of `time.monotonic()`."""

    start_ms: int
    resume_at: float


class ChaosSupervisor:
    """Runs `target(config, owner)` in each worker process, and injects and records faults."""

    def __init__(
        self, config: ChaosConfig, target: Callable[[ChaosConfig, str], None], policy: FaultPolicy
    ) -> None:
        self.config = config
        self.target = target
        self.policy = policy
        self.random = random.Random(config.seed)
        self.workers: list[SpawnProcess] = []
        self.paused: dict[SpawnProcess, WorkerPause] = {}
        self.locked_since_ms: int | None = None  # when a paused worker began to block all writes
        self.faults: list[Fault] = []
        self.spawn_count = 0
        self.pause_count = 0
        self.kill_count = 0

    def run(self) -> list[str]:
        """Start the workers, wait for them to exit, and return any failure messages.

        SIGINT is blocked here and in the workers, which inherit the signal mask. Ctrl-C ends the
        loop, and `KeyboardInterrupt` is raised only after all workers have been cleaned up.
        """
        resource_tracker.ensure_running()  # starting it later would unblock SIGINT
        previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
        started_at = time.monotonic()
        try:
            for _ in range(self.config.workers):
                self.workers.append(self.spawn())
            return self.monitor(started_at)
        finally:
            for worker in self.workers:
                worker.kill()
            for worker in self.workers:
                worker.join(TIMEOUT_SECONDS)
            signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)

    def monitor(self, started_at: float) -> list[str]:
        """Poll until all workers exit, something fails or SIGINT arrives. Return the failures."""
        last_progress_at = started_at
        jobs_done = 0
        failures: list[str] = []
        progress = ""
        while self.workers and not failures and signal.SIGINT not in signal.sigpending():
            self.sleep()
            polled_at = time.monotonic()
            completions = count_completions(self.config.directory)
            if completions > jobs_done:
                jobs_done = completions
                last_progress_at = polled_at
            if polled_at > last_progress_at + TIMEOUT_SECONDS:
                failures.append(f"timed out: no job was completed for {TIMEOUT_SECONDS:g} s")
            failures += self.reap()
            if self.config.chaos:
                self.inject_faults(polled_at, finishing=not self.config.wants_more_jobs(jobs_done))
            progress = (
                f"{polled_at - started_at:.1f} s: {jobs_done} jobs done; "
                f"workers paused {self.pause_count} times, killed {self.kill_count} times"
            )
            if sys.stdout.isatty():
                print(f"\r\x1b[K{progress}", end="", flush=True)
        print("" if sys.stdout.isatty() else progress)
        return failures

    def sleep(self) -> None:
        """Sleep for one poll interval. Record a machine stall, which also delays heartbeats."""
        start_ms = now()
        time.sleep(POLL_INTERVAL_SECONDS)
        if now() > start_ms + STALL_THRESHOLD_MS:
            self.faults.append(Fault(Cause.MACHINE_STALL, None, start_ms, now()))

    def spawn(self) -> SpawnProcess:
        """Start a worker with a unique name."""
        self.spawn_count += 1
        owner = f"worker-{self.spawn_count}"
        context = multiprocessing.get_context("spawn")
        process = context.Process(target=self.target, args=(self.config, owner), name=owner)
        process.daemon = True
        process.start()
        return process

    def reap(self) -> list[str]:
        """Remove workers that have exited, and return a message for each worker that failed."""
        exited = [worker for worker in self.workers if worker.exitcode is not None]
        self.workers = [worker for worker in self.workers if worker not in exited]
        return [
            f"{worker.name} exited with status {worker.exitcode}"
            for worker in exited
            if worker.exitcode
        ]

    def inject_faults(self, polled_at: float, *, finishing: bool) -> None:
        """Resume workers whose pause has ended, then possibly pause or kill another.

        If `finishing` is true, resume all workers and inject no more faults.
        """
        if self.locked_since_ms is not None and not self.database_is_locked():
            self.record_unlock()
        for worker, pause in list(self.paused.items()):
            if finishing or polled_at > pause.resume_at:
                self.resume(worker)
        if finishing:
            return
        started = {path.stem for path in self.config.directory.glob("*.log")}
        running = [
            worker
            for worker in self.workers
            if worker.name in started and worker not in self.paused
        ]
        # In a pool of several workers, one keeps running so that it can take over.
        if len(running) < min(2, len(self.workers)):
            return
        if self.random.random() > self.policy.probability * len(self.workers):
            return
        victim = self.random.choice(running)
        if self.random.random() < PAUSE_PROBABILITY:
            self.pause(victim, polled_at)
        else:
            self.kill_and_replace(victim)

    def pause(self, worker: SpawnProcess, polled_at: float) -> None:
        """Pause a worker for a random time, and check whether it holds the database lock."""
        assert worker.pid is not None
        start_ms = now()
        seconds = self.random.uniform(self.policy.min_pause_seconds, self.policy.max_pause_seconds)
        self.pause_count += 1
        self.paused[worker] = WorkerPause(start_ms, resume_at=polled_at + seconds)
        os.kill(worker.pid, signal.SIGSTOP)
        if not self.database_is_locked():
            self.record_unlock()
        elif self.locked_since_ms is None:
            self.locked_since_ms = start_ms

    def resume(self, worker: SpawnProcess) -> None:
        """Resume a paused worker and record the pause."""
        assert worker.pid is not None
        pause = self.paused.pop(worker)
        if worker.exitcode is None:
            os.kill(worker.pid, signal.SIGCONT)
        self.faults.append(Fault(Cause.PAUSE, worker.name, pause.start_ms, now()))

    def kill_and_replace(self, worker: SpawnProcess) -> None:
        """Kill a worker and start another."""
        start_ms = now()
        worker.kill()
        worker.join(TIMEOUT_SECONDS)
        if worker.exitcode == -signal.SIGKILL:  # otherwise it exited before the signal arrived
            self.kill_count += 1
            self.faults.append(Fault(Cause.KILL, worker.name, start_ms, NEVER))
            self.workers[self.workers.index(worker)] = self.spawn()

    def database_is_locked(self) -> bool:
        """Try a write that matches no row, and return whether it failed."""
        try:
            with open_leases(self.config) as leases:
                leases.release(Lease("none", "none", epoch=1, deadline=0), now=0)
        except PROGRAMMING_ERRORS:
            raise
        except Exception:  # each store has its own exception types
            return True
        return False

    def record_unlock(self) -> None:
        """If the database was locked until now, record that period as a fault."""
        if self.locked_since_ms is not None:
            self.faults.append(Fault(Cause.LOCKED_DATABASE, None, self.locked_since_ms, now()))
            self.locked_since_ms = None

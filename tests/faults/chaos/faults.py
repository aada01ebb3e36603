"""Pause and kill workers at random, and record each fault. This runs in the parent process."""

import multiprocessing
import random
import signal
import sys
import time
from collections.abc import Callable
from multiprocessing import resource_tracker
from typing import NamedTuple

from leases import Lease
from tests.faults.chaos.config import NEVER, TIMEOUT_SECONDS, ChaosConfig, now
from tests.faults.chaos.events import (
    Cause,
    Fault,
    count_completions,
)
from tests.faults.chaos.stores import PROGRAMMING_ERRORS, open_leases
from tests.support.supervisor import Supervisor, WorkerProcess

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


class FaultInjector:
    """Runs `target(config, owner)` in each worker process, and injects and records faults."""

    def __init__(
        self, config: ChaosConfig, target: Callable[[ChaosConfig, str], None], policy: FaultPolicy
    ) -> None:
        self.config = config
        self.target = target
        self.policy = policy
        self.random = random.Random(config.seed)
        self.supervisor = Supervisor(self.spawn)
        self.paused: dict[WorkerProcess, WorkerPause] = {}
        self.locked_since_ms: int | None = None  # when a paused worker began to block all writes
        self.faults: list[Fault] = []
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
                self.supervisor.start()
            return self.monitor(started_at)
        finally:
            self.supervisor.close()
            signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)

    def monitor(self, started_at: float) -> list[str]:
        """Poll until all workers exit, something fails or SIGINT arrives. Return the failures."""
        last_progress_at = started_at
        jobs_done = 0
        failures: list[str] = []
        progress = ""
        while self.supervisor.current and not failures and signal.SIGINT not in signal.sigpending():
            self.sleep()
            polled_at = time.monotonic()
            completions = count_completions(self.config.directory)
            if completions > jobs_done:
                jobs_done = completions
                last_progress_at = polled_at
            if polled_at > last_progress_at + TIMEOUT_SECONDS:
                failures.append(f"timed out: no job was completed for {TIMEOUT_SECONDS:g} s")
            self.supervisor.remove_exited()
            failures += self.supervisor.crashes()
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

    def spawn(self) -> WorkerProcess:
        """Start a worker with a unique name."""
        owner = f"worker-{len(self.supervisor.started) + 1}"
        context = multiprocessing.get_context("spawn")
        process = context.Process(target=self.target, args=(self.config, owner), name=owner)
        process.daemon = True
        return WorkerProcess(process, owner)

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
        workers = self.supervisor.current
        started = {path.stem for path in self.config.directory.glob("*.log")}
        running = [
            worker for worker in workers if worker.name in started and worker not in self.paused
        ]
        # In a pool of several workers, one keeps running so that it can take over.
        if len(running) < min(2, len(workers)):
            return
        if self.random.random() > self.policy.probability * len(workers):
            return
        victim = self.random.choice(running)
        if self.random.random() < PAUSE_PROBABILITY:
            self.pause(victim, polled_at)
        else:
            self.kill_and_replace(victim)

    def pause(self, worker: WorkerProcess, polled_at: float) -> None:
        """Pause a worker for a random time, and check whether it holds the database lock."""
        start_ms = now()
        seconds = self.random.uniform(self.policy.min_pause_seconds, self.policy.max_pause_seconds)
        self.pause_count += 1
        self.paused[worker] = WorkerPause(start_ms, resume_at=polled_at + seconds)
        worker.pause()
        if not self.database_is_locked():
            self.record_unlock()
        elif self.locked_since_ms is None:
            self.locked_since_ms = start_ms

    def resume(self, worker: WorkerProcess) -> None:
        """Resume a paused worker and record the pause."""
        pause = self.paused.pop(worker)
        worker.resume()
        self.faults.append(Fault(Cause.PAUSE, worker.name, pause.start_ms, now()))

    def kill_and_replace(self, worker: WorkerProcess) -> None:
        """Kill a worker and start another."""
        start_ms = now()
        if worker.kill() == -signal.SIGKILL:  # otherwise it exited before the signal arrived
            self.kill_count += 1
            self.faults.append(Fault(Cause.KILL, worker.name, start_ms, NEVER))
            worker.close()  # a long run would run out of file descriptors
            self.supervisor.replace(worker)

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

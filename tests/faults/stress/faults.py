"""Run the worker processes of one round, and suspend, kill and replace them at random."""

import json
import os
import random
import select
import subprocess
import sys
import time
from contextlib import closing
from dataclasses import asdict
from pathlib import Path

from tests.faults.stress.config import HANG_TIMEOUT_SECONDS, HEARTBEAT_TTL_MS, PROJECT_ROOT
from tests.faults.stress.databases import SQLiteDatabase
from tests.faults.stress.records import EVENT, Log, now_ms
from tests.support.supervisor import Supervisor, WorkerProcess, abort

KILL_PROBABILITY = 0.08
LONG_STOP_PROBABILITY = 0.02
LONG_STOP_SECONDS = 0.4  # Outlasts the leases of hold() and work().
SHORT_STOP_SECONDS = 0.005


class StressWorker(WorkerProcess):
    def __init__(self, config, role, number, options):
        self.role = role
        self.options = options
        name = f"{role}-{number}"
        self.was_terminated = False
        self.has_hung = False
        self._log_path = Path(config.directory, f"{name}.0.jsonl")
        self._stderr_path = Path(config.directory, f"{name}.stderr")
        arguments = [role, name, json.dumps(asdict(config)), json.dumps(options)]
        with self._stderr_path.open("wb") as stderr:
            process = subprocess.Popen(
                [sys.executable, "-B", "-m", "tests.faults.stress.worker", *arguments],
                cwd=PROJECT_ROOT,
                env={**os.environ, "TMPDIR": config.directory},  # for what a killed worker leaves
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=stderr,
                start_new_session=True,  # Ctrl-C reaches only the supervisor
            )
        super().__init__(process, name)

    def has_started(self):
        return self._log_path.exists()

    def close(self):
        """Kill the process, and wait for any commands that it left, which share its stdout."""
        self.kill()
        self.close_if_finished(HANG_TIMEOUT_SECONDS)
        super().close()

    def close_if_finished(self, timeout_seconds=0):
        """Close the pipes if the process and its commands have exited."""
        if self.process.stdout.closed or self.is_alive():
            return
        if select.select([self.process.stdout], [], [], timeout_seconds)[0]:
            super().close()

    def failure(self):
        """Return why the process failed, or None. Call this after it has exited."""
        output = self._stderr_path.read_text(errors="replace").strip()
        if self.has_hung:
            return f"worker hung: see the stack traces in {self._stderr_path.name}"
        # A process can be killed between printing an exception and exiting.
        if not self.has_crashed() and "Traceback" not in output:
            return None
        last_line = output.splitlines()[-1] if output else "no output"
        return f"worker failed: {self.name} exited with status {self.status}: {last_line}"


class StressRound:
    def __init__(self, config):
        self._config = config
        self._random = random.Random(config.seed)
        self._supervisor = Supervisor(self._launch)

    def run(self, roles, seconds):
        """Run one round and return the worker failures. No process outlives this call."""
        with closing(self._supervisor):
            setup = self._supervisor.start("setup")
            self._stop([setup])
            self._supervisor.remove_exited()
            if not setup.failure():
                with closing(Log(self._config.directory, "supervisor")) as log:
                    self._run_workers(roles, seconds, log)
        return [failure for worker in self._supervisor.started if (failure := worker.failure())]

    def _run_workers(self, roles, seconds, log):
        self._wait_for_startup([self._supervisor.start(role) for role in roles])
        self._inject_faults(seconds, log)
        self._stop(self._supervisor.current)

    def _launch(self, role, **options):
        for earlier in self._supervisor.started:  # a long round would run out of file descriptors
            earlier.close_if_finished()
        return StressWorker(self._config, role, len(self._supervisor.started), options)

    def _wait_for_startup(self, active):
        deadline = time.monotonic() + HANG_TIMEOUT_SECONDS
        while time.monotonic() < deadline and all_alive(active):
            if all(worker.has_started() for worker in active):
                return
            time.sleep(0.02)

    def _inject_faults(self, seconds, log):
        active = self._supervisor.current
        # SIGKILL can hide a hang, so half of the workers are never killed.
        survivors = self._random.sample(active, len(active) // 2)
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and all_alive(active):
            self._sleep(self._random.uniform(0, 0.1), log)
            worker = self._random.choice(active)
            if not worker.has_started():
                continue
            if worker not in survivors and self._random.random() < KILL_PROBABILITY:
                worker.kill()
                log.record("SIGKILL", EVENT)
                self._supervisor.replace(worker)
            else:
                self._suspend(worker, log)

    def _sleep(self, seconds, log):
        time.sleep(seconds)

    def _suspend(self, worker, log):
        is_long = self._random.random() < LONG_STOP_PROBABILITY
        resume_at = time.monotonic() + (LONG_STOP_SECONDS if is_long else SHORT_STOP_SECONDS)
        worker.pause()
        time.sleep(max(0, resume_at - time.monotonic()))
        worker.resume()
        log.record("SIGSTOP", EVENT)

    def _stop(self, workers):
        for worker in workers:
            worker.process.stdin.close()
        deadline = time.monotonic() + HANG_TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            if not any(worker.is_alive() for worker in workers):
                return
            # After a failure, do not wait for workers that may be stuck on a damaged database.
            if any(worker.has_crashed() for worker in workers):
                return
            time.sleep(0.02)
        self._abort_hung(workers)

    def _abort_hung(self, workers):
        hung = [worker for worker in workers if worker.is_alive()]
        for worker in hung:
            worker.has_hung = True
        abort(hung)


class HeartbeatRound(StressRound):
    """Suspends workers until others take over, and logs each stall that can cost a lease.

    A `stall` has the name of the worker, or None if it affects all, and its start and end.
    """

    STOP_PROBABILITY = 0.1
    STOP_SECONDS = 2 * HEARTBEAT_TTL_MS / 1000
    POLL_SECONDS = 0.1
    MACHINE_STALL_MS = 300  # a poll that takes longer shows that heartbeats were delayed too

    def _sleep(self, seconds, log):
        deadline = time.monotonic() + seconds
        while (remaining := deadline - time.monotonic()) > 0:
            start_ms = now_ms()
            time.sleep(min(remaining, self.POLL_SECONDS))
            if now_ms() > start_ms + self.MACHINE_STALL_MS:
                log.record("machine stall", EVENT, ("stall", None, start_ms, now_ms()))

    def _suspend(self, worker, log):
        if self._random.random() >= self.STOP_PROBABILITY:
            return
        start_ms = now_ms()
        worker.pause()
        blocks_all = SQLiteDatabase(self._config).try_query("BEGIN EXCLUSIVE") is None
        self._sleep(self.STOP_SECONDS, log)
        worker.resume()
        stall = ("stall", None if blocks_all else worker.name, start_ms, now_ms())
        log.record("SIGSTOP", EVENT, stall)


def all_alive(workers):
    return all(worker.is_alive() for worker in workers)

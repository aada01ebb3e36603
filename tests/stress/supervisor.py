"""Run the worker processes of one round, and suspend, kill and replace them at random."""

import json
import random
import signal
import subprocess
import sys
import time
from contextlib import closing, suppress
from dataclasses import asdict
from pathlib import Path

from tests.stress.config import HANG_TIMEOUT_SECONDS, PROJECT_ROOT
from tests.stress.records import EVENT, Log

KILL_PROBABILITY = 0.08
LONG_STOP_PROBABILITY = 0.02
LONG_STOP_SECONDS = 0.4  # Outlasts the leases of hold() and work().
SHORT_STOP_SECONDS = 0.005


class WorkerProcess:
    def __init__(self, config, role, number):
        self.role = role
        self.name = f"{role}-{number}"
        self.was_killed = False
        self.has_hung = False
        self._log_path = Path(config.directory, f"{self.name}.0.jsonl")
        self._stderr_path = Path(config.directory, f"{self.name}.stderr")
        arguments = [role, self.name, json.dumps(asdict(config))]
        with self._stderr_path.open("wb") as stderr:
            self.process = subprocess.Popen(
                [sys.executable, "-B", "-m", "tests.stress.worker", *arguments],
                cwd=PROJECT_ROOT,
                stdin=subprocess.PIPE,
                stderr=stderr,
                preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_IGN),
            )

    def has_started(self):
        return self._log_path.exists()

    def kill(self):
        if self.process.poll() is None:
            self.was_killed = True
            self.process.kill()
        self.process.wait()
        self.process.stdin.close()

    def failure(self):
        """Return why the process failed, or None. Call this after it has exited."""
        status = self.process.returncode
        output = self._stderr_path.read_text(errors="replace").strip()
        if self.has_hung:
            return f"worker hung: see the stack traces in {self._stderr_path.name}"
        expected_exit = status == 0 or (self.was_killed and status == -signal.SIGKILL)
        # A process can be killed between printing an exception and exiting.
        if expected_exit and "Traceback" not in output:
            return None
        last_line = output.splitlines()[-1] if output else "no output"
        return f"worker failed: {self.name} exited with status {status}: {last_line}"


class Supervisor:
    def __init__(self, config):
        self._config = config
        self._random = random.Random(config.seed)
        self._workers = []

    def run(self, roles, seconds):
        """Run one round and return the worker failures. No process outlives this call."""
        try:
            setup = self._start("setup")
            self._stop([setup])
            if not setup.failure():
                active = [self._start(role) for role in roles]
                self._wait_for_startup(active)
                with closing(Log(self._config.directory, "supervisor")) as log:
                    self._inject_faults(active, seconds, log)
                self._stop(active)
        finally:
            for worker in self._workers:
                worker.kill()
        return [failure for worker in self._workers if (failure := worker.failure())]

    def _start(self, role):
        worker = WorkerProcess(self._config, role, len(self._workers))
        self._workers.append(worker)
        return worker

    def _wait_for_startup(self, active):
        deadline = time.monotonic() + HANG_TIMEOUT_SECONDS
        while time.monotonic() < deadline and all_running(active):
            if all(worker.has_started() for worker in active):
                return
            time.sleep(0.02)

    def _inject_faults(self, active, seconds, log):
        # SIGKILL can hide a hang, so half of the workers are never killed.
        survivors = self._random.sample(active, len(active) // 2)
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and all_running(active):
            time.sleep(self._random.uniform(0, 0.1))
            worker = self._random.choice(active)
            if not worker.has_started():
                continue
            if worker not in survivors and self._random.random() < KILL_PROBABILITY:
                worker.kill()
                log.record("SIGKILL", EVENT)
                active[active.index(worker)] = self._start(worker.role)
            else:
                is_long = self._random.random() < LONG_STOP_PROBABILITY
                worker.process.send_signal(signal.SIGSTOP)
                time.sleep(LONG_STOP_SECONDS if is_long else SHORT_STOP_SECONDS)
                worker.process.send_signal(signal.SIGCONT)
                log.record("SIGSTOP", EVENT)

    def _stop(self, workers):
        for worker in workers:
            worker.process.stdin.close()
        deadline = time.monotonic() + HANG_TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            statuses = [worker.process.poll() for worker in workers]
            # After a failure, do not wait for workers that may be stuck on a damaged database.
            if None not in statuses or any(statuses):
                return
            time.sleep(0.02)

        hung = [worker for worker in workers if worker.process.poll() is None]
        for worker in hung:
            worker.has_hung = True
            worker.process.terminate()  # The worker prints the stacks of all its threads.
        for worker in hung:
            with suppress(subprocess.TimeoutExpired):
                worker.process.wait(timeout=2)


def all_running(workers):
    return all(worker.process.poll() is None for worker in workers)

"""Run the worker processes of one round, and suspend, kill and replace them at random."""

import json
import os
import random
import select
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
    def __init__(self, config, role, number, options):
        self.role = role
        self.options = options
        self.name = f"{role}-{number}"
        self.allowed_statuses = {0}
        self.was_terminated = False
        self.has_hung = False
        self._log_path = Path(config.directory, f"{self.name}.0.jsonl")
        self._stderr_path = Path(config.directory, f"{self.name}.stderr")
        arguments = [role, self.name, json.dumps(asdict(config)), json.dumps(options)]
        with self._stderr_path.open("wb") as stderr:
            self.process = subprocess.Popen(
                [sys.executable, "-B", "-m", "tests.stress.worker", *arguments],
                cwd=PROJECT_ROOT,
                env={**os.environ, "TMPDIR": config.directory},  # for what a killed worker leaves
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=stderr,
                start_new_session=True,  # Ctrl-C reaches only the supervisor
            )

    def has_started(self):
        return self._log_path.exists()

    def kill(self):
        if self.process.poll() is None:
            self.allowed_statuses.add(-signal.SIGKILL)
            self.process.kill()
        self.process.wait()
        self.process.stdin.close()

    def close(self):
        """Kill the process, and wait for any commands that it left, which share its stdout."""
        self.kill()
        self.close_if_finished(HANG_TIMEOUT_SECONDS)
        self.process.stdout.close()

    def close_if_finished(self, timeout_seconds=0):
        """Close the pipes if the process and its commands have exited."""
        if self.process.stdout.closed or is_running(self):
            return
        if select.select([self.process.stdout], [], [], timeout_seconds)[0]:
            self.process.stdin.close()
            self.process.stdout.close()

    def failure(self):
        """Return why the process failed, or None. Call this after it has exited."""
        status = self.process.returncode
        output = self._stderr_path.read_text(errors="replace").strip()
        if self.has_hung:
            return f"worker hung: see the stack traces in {self._stderr_path.name}"
        # A process can be killed between printing an exception and exiting.
        if status in self.allowed_statuses and "Traceback" not in output:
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
                with closing(Log(self._config.directory, "supervisor")) as log:
                    self._run_workers(roles, seconds, log)
        finally:
            for worker in self._workers:
                worker.close()
        return [failure for worker in self._workers if (failure := worker.failure())]

    def _run_workers(self, roles, seconds, log):
        active = [self._start(role) for role in roles]
        self._wait_for_startup(active)
        self._inject_faults(active, seconds, log)
        self._stop(active)

    def _start(self, role, **options):
        for earlier in self._workers:  # a long round would run out of file descriptors
            earlier.close_if_finished()
        worker = WorkerProcess(self._config, role, len(self._workers), options)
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
            # After a failure, do not wait for workers that may be stuck on a damaged database.
            if not any(map(is_running, workers)) or any(map(has_crashed, workers)):
                return
            time.sleep(0.02)
        self._abort_hung(workers)

    def _abort_hung(self, workers):
        hung = list(filter(is_running, workers))
        for worker in hung:
            worker.has_hung = True
            worker.process.send_signal(signal.SIGABRT)  # It prints the stacks of all its threads.
        for worker in hung:
            with suppress(subprocess.TimeoutExpired):
                worker.process.wait(timeout=2)


def is_running(worker):
    return worker.process.poll() is None


def has_crashed(worker):
    return not is_running(worker) and worker.process.returncode not in worker.allowed_statuses


def all_running(workers):
    return all(map(is_running, workers))

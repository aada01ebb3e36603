"""Run crash_worker.py under strace, and find the points at which to inject faults."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from run_experiment import write_atomically
from tests.faults.crash import power
from tests.faults.crash.crash_worker import (
    DEFAULT,
    OLD_RESULTS,
    OPEN_STEPS,
    REOPEN_AND_RETRY,
    RETRY,
    WORKLOADS,
)
from tests.faults.crash.harness import (
    DIRECTORY_LABEL,
    TIMEOUT_SECONDS,
    CheckFailed,
    FaultPoint,
    scratch_directory,
    trace_options,
)

WORKER_SCRIPT: Final = Path(__file__).resolve().with_name("crash_worker.py")
MAX_MESSAGE_BYTES: Final = 100_000


class CrashPlan(NamedTuple):
    """A workload, and the SQLite settings to run it with."""

    workload: str
    journal_mode: str = DEFAULT
    synchronous: str = DEFAULT

    def __str__(self) -> str:
        if self.workload == "save":
            return "results.json"
        return "WAL" if self.journal_mode == DEFAULT else self.journal_mode


class ReportedError(NamedTuple):
    """An exception that an operation raised in the worker."""

    type_name: str
    message: str
    in_user_sql: bool


class TracedWorker:
    """A crash_worker.py process that runs under strace with the given options."""

    def __init__(self, plan: CrashPlan, directory: Path, *options: str) -> None:
        self.acknowledged = 0  # the number of operations that have returned
        self._pid: int | None = None
        self._steps = WORKLOADS[plan.workload]
        self._log_path = directory.with_name(f"{directory.name}.log")
        command = ["strace", "-f", "-qq", "-e", "signal=none", "-o", str(self._log_path), *options]
        # Filtering in the kernel is several times as fast, but strace 6.1 then injects no SIGKILL.
        if not any("signal=KILL" in option for option in options):
            command.append("--seccomp-bpf")
        self._socket, child_socket = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket.settimeout(TIMEOUT_SECONDS)
        with child_socket:
            descriptor = child_socket.fileno()
            command += [sys.executable, "-I", "-S", "-B", str(WORKER_SCRIPT), str(descriptor)]
            command += [plan.workload, str(directory), plan.journal_mode, plan.synchronous]
            self._strace = subprocess.Popen(
                command, pass_fds=[descriptor], stdin=subprocess.DEVNULL, stderr=subprocess.PIPE
            )

    def __enter__(self) -> TracedWorker:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()  # makes the worker exit if it is waiting for a reply
        try:
            self._strace.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            self.kill()
            self._strace.kill()
            self._strace.wait(TIMEOUT_SECONDS)
        if self._strace.stderr:
            with self._strace.stderr as stream:
                sys.stderr.write(stream.read().decode())

    def errors(self) -> Iterator[ReportedError]:
        """Check the worker's return values until it exits, and yield each exception it reports.

        After an exception, the worker waits for `retry`, `reopen_and_retry` or `kill`.
        """
        while packet := self._receive():
            match json.loads(packet):
                case ["started", pid]:
                    self._pid = pid
                case ["returned", result]:
                    step = self._steps[self.acknowledged]
                    if result != step.returns:
                        raise CheckFailed(f"{step.name} returned {result}, expected {step.returns}")
                    self.acknowledged += 1
                case ["raised", type_name, message, in_user_sql]:
                    yield ReportedError(type_name, message, in_user_sql)

    def wait(self) -> None:
        """Wait until the worker exits or is killed. No operation may raise."""
        for error in self.errors():
            raise CheckFailed(f"unexpected message from the worker: {error}")

    def check_finished(self) -> None:
        """Check that the worker has acknowledged its whole workload."""
        if self.acknowledged != len(self._steps):
            raise CheckFailed(f"the worker exited early, after {self.acknowledged} operations")

    def is_opening(self) -> bool:
        """Return whether the current operation opens the table or the sink."""
        return self._steps[self.acknowledged] in OPEN_STEPS

    def retry(self) -> None:
        self._socket.send(RETRY)

    def reopen_and_retry(self) -> None:
        self._socket.send(REOPEN_AND_RETRY)

    def kill(self) -> None:
        """Kill the worker. strace then finishes its log and exits."""
        if self._pid is not None:
            with suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGKILL)

    def read_log(self) -> str:
        return self._log_path.read_text(encoding="utf-8", errors="replace")

    def _receive(self) -> bytes:
        """Return the next message, or b"" if the worker has exited."""
        try:
            return self._socket.recv(MAX_MESSAGE_BYTES)
        except ConnectionError:
            return b""
        except TimeoutError:
            raise CheckFailed(f"the worker sent no message for {TIMEOUT_SECONDS} s") from None


@contextmanager
def workload_directory(plan: CrashPlan) -> Iterator[Path]:
    """Create a temporary directory with the initial files of a workload."""
    with scratch_directory() as parent:
        directory = parent / "files"
        directory.mkdir()
        if plan.workload == "save":
            write_atomically(OLD_RESULTS, directory / "results.json")
        yield directory


def trace_without_faults(plan: CrashPlan, directory: Path, *options: str) -> str:
    """Run a workload, and return its strace log."""
    with TracedWorker(plan, directory, *options) as worker:
        worker.wait()
    worker.check_finished()
    return worker.read_log()


def find_fault_points(plan: CrashPlan, *syscalls: str) -> list[FaultPoint]:
    """Return each use of `syscalls` on the workload's directory or its files."""
    with workload_directory(plan) as directory:
        log = trace_without_faults(plan, directory, "-y", *trace_options(*syscalls, "sendto"))
    points = []
    counts = Counter[str]()
    started = False
    for line in log.splitlines():
        match = re.match(r"\d+ +(\w+)\(", line)
        if not match:
            continue
        syscall = match[1]
        counts[syscall] += 1
        if syscall == "sendto":
            started = True
        elif started and str(directory) in line:
            _, _, remainder = line.rpartition(str(directory))
            name = re.split(r'[">]', remainder.lstrip("/"))[0]
            name = re.sub(r"\d+", "N", name)  # temporary names differ between runs
            points.append(FaultPoint(syscall, counts[syscall], name or DIRECTORY_LABEL))
    return points


def record_history(plan: CrashPlan) -> power.DiskHistory:
    """Run a workload, and return its effects on the disk."""
    initial_state = {"results.json": OLD_RESULTS.encode()} if plan.workload == "save" else {}
    with workload_directory(plan) as directory:
        log = trace_without_faults(
            plan, directory, *power.STRING_OPTIONS, *trace_options(*power.SYSCALLS)
        )
    # Skip interpreter startup, up to and including the line with the first message.
    _, _, log = log.partition(power.hex_escape("started"))
    _, _, log = log.partition("\n")
    effects = power.parse_log(log, str(directory), tuple(initial_state))
    return power.DiskHistory(effects, initial_state)

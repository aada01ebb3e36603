#!/usr/bin/env python3
"""Check that leases.py keeps acknowledged changes through crashes, I/O errors and power failures.

    python3 tests/crash/crashes.py [--quick] [--seed N] [kills] [errors] [cuts]

The script runs crash_worker.py with three workloads: database operations in WAL mode (the library's
default), the same operations with a rollback journal (DELETE), and saving results.json. It requires
Linux and `strace`. If tracing is unavailable, it prints the reason and exits with status 0.

kills   Kill the worker at each system call that opens, writes, syncs, truncates, renames, unlinks
        or locks a file.
errors  Make each of those calls, except locks, fail with ENOSPC, EIO or EINTR, once or three times
        in a row. The worker retries on the same object or, in a separate run, is killed.
cuts    Simulate a power failure after each file change; power.py describes the model.

The tables must then contain exactly the acknowledged changes. After a kill or a power failure, they
may also contain the whole of the interrupted operation. A power failure may undo an unsynced
renewal.

Each part has a negative control that must lose data: an in-memory journal for kills, no journal for
errors, and `synchronous = NORMAL` or an unsynced save for cuts. The exit status is 1 if a check
fails or a control loses nothing.

The following SQLite behaviors are counted and allowed, but only for the operation that failed:

- If syncing the WAL fails, the operation raises. No open connection sees its change, and the next
  commit overwrites it. However, if all processes are killed first, recovery finds a complete
  transaction in the WAL and applies it.
- With a rollback journal, SQLite commits by deleting the journal and then syncs the directory. If
  that sync fails, the operation raises even though it has committed.
- If SQLite cannot open a file for writing, it opens it read-only. Writes then raise until the
  object is reopened, so the worker reopens it after this kind of `openat` failure.

Limitations:

- Errors from the caller's own SQL in a transaction block are not required to name the path.
- SQLite ignores some failures to sync a directory or checkpoint the WAL, retries after EINTR, and
  reports some locking errors as a busy database. A power failure after an ignored error can lose
  the directory entry of a new file.
- The disk is assumed to honor syncs and to write sectors atomically. A second power failure during
  recovery and corruption of file system metadata are not simulated.
- Writes to shared memory (`-shm`) use no system calls, so they are never interrupted.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import leases
from experiment.adapters.stores import memory
from leases import FencedSink, LeaseRow, LeaseTable
from run_experiment import save
from tests.crash import power
from tests.crash.crash_worker import (
    DEFAULT,
    NEW_RESULTS,
    OLD_RESULTS,
    OPEN_STEPS,
    RENEWAL,
    REOPEN_AND_RETRY,
    RETRY,
    SET_JOURNAL_MODE,
    TABLE_NAMES,
    WORKLOADS,
    Rows,
    expected_rows,
)

# ---- harness: Fault points, failure reporting and strace options shared by the crash harnesses.

TIMEOUT_SECONDS: Final = 60.0
MAX_FAILURES_SHOWN: Final = 20
MODIFYING_SYSCALLS: Final = (
    *("write", "pwrite64", "fsync", "fdatasync", "ftruncate", "fallocate"),
    *("rename", "renameat", "renameat2", "unlink", "unlinkat"),
)
DIRECTORY_LABEL: Final = "the folder"  # FaultPoint.file for a call on the directory itself
# A real disk would only add delay: the kernel keeps running, so its cache survives every fault.
RAM_DISK: Final = memory()


class FaultPoint(NamedTuple):
    """The `occurrence`th traced use of a system call, and the file that it affects."""

    syscall: str
    occurrence: int
    file: str

    def __str__(self) -> str:
        return f"{self.syscall} on {self.file}"


class CheckFailed(Exception):
    """A guarantee was violated, or a fault could not be injected."""


@contextmanager
def count_failure(failures: Counter[str], context: str) -> Iterator[None]:
    """Catch CheckFailed, and count its message in `failures` with `context` as a prefix."""
    try:
        yield
    except CheckFailed as error:
        failures[f"{context}: {error}"] += 1


def print_failures(failures: Counter[str]) -> None:
    for message, count in failures.most_common(MAX_FAILURES_SHOWN):
        print(f"  FAILED ({count} times): {message}")


def strace_skip_reason() -> str:
    """Return the reason why strace cannot be used, or "" if it can."""
    if not sys.platform.startswith("linux"):
        return "Linux is required"
    if shutil.which("strace") is None:
        return "strace is not installed"
    probe = subprocess.run(
        ["strace", "-f", "-o", os.devnull, "true"],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
    )
    return f"strace cannot trace processes: {probe.stderr.strip()}" if probe.returncode else ""


def trace_options(*syscalls: str) -> tuple[str, str]:
    """Return the strace options that trace those `syscalls` which this architecture has."""
    return "-e", "trace=" + ",".join(f"?{syscall}" for syscall in syscalls)


@contextmanager
def scratch_directory() -> Iterator[Path]:
    """Create a temporary directory, on a RAM disk if there is one."""
    with tempfile.TemporaryDirectory(prefix="crashes-", dir=RAM_DISK) as directory:
        yield Path(directory)


# ---- tracing: Run crash_worker.py under strace, and find the points at which to inject faults.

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
            save(OLD_RESULTS, directory / "results.json")
        yield directory


def trace_without_faults(plan: CrashPlan, directory: Path, *options: str) -> str:
    """Run a workload, and return its strace log."""
    with TracedWorker(plan, directory, *options) as worker:
        worker.wait()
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


# ---- checks: Check the files that crash_worker.py leaves behind after a fault.


def check_contents(plan: CrashPlan, directory: Path, acknowledged: int) -> None:
    """Check that exactly the acknowledged operations are stored, without changing any data."""
    if plan.workload == "save":
        content = (directory / "results.json").read_text(encoding="utf-8")
        if content != (NEW_RESULTS if acknowledged else OLD_RESULTS):
            raise CheckFailed("results.json does not match the last acknowledged save")
        return
    actual = read_rows(directory)
    expected = expected_rows(acknowledged)
    if actual != expected:
        difference = describe_difference(actual, expected)
        raise CheckFailed(f"after {acknowledged} operations, table {difference}")


def check_recovery(
    plan: CrashPlan,
    directory: Path,
    acknowledged: int,
    *,
    interrupted: bool = False,
    last_unsynced: bool = False,
) -> None:
    """Check that the acknowledged operations are stored, and that a new worker can write.

    If `interrupted`, the next operation may also have taken effect. If `last_unsynced`, the last
    acknowledged operation may have been lost.
    """
    if plan.workload == "save":
        check_results_file(directory / "results.json", acknowledged, interrupted)
        return
    min_steps = acknowledged - 1 if last_unsynced else acknowledged
    max_steps = acknowledged + 1 if interrupted else acknowledged
    allowed = [expected_rows(count) for count in range(min_steps, max_steps + 1)]
    path = directory / "leases.db"
    journal_pragma = leases.WRITE_AHEAD
    if plan.journal_mode != DEFAULT:
        journal_pragma = SET_JOURNAL_MODE + plan.journal_mode
    with mock.patch.object(leases, "WRITE_AHEAD", journal_pragma):
        try:
            with LeaseTable(path, timeout=0) as table, FencedSink(path, timeout=0) as sink:
                actual = read_rows(directory)
                if actual not in allowed:
                    difference = describe_difference(actual, allowed[0])
                    raise CheckFailed(
                        f"unexpected rows after {acknowledged} operations, table {difference}"
                    )
                check_takeover(table, sink, actual)
            with closing(sqlite3.connect(path)) as connection:
                if connection.execute("PRAGMA integrity_check").fetchall() != [("ok",)]:
                    raise CheckFailed("the database is damaged: integrity_check failed")
        except CheckFailed:
            raise
        except Exception as error:  # the fault is over, so any exception is a failure
            # Omit the temporary path, so that equal failures are counted together.
            message = re.sub(r"\(database.*", "", f"{type(error).__name__}: {error}")
            raise CheckFailed(f"the database is unusable after the fault: {message}") from None


def check_results_file(path: Path, acknowledged: int, interrupted: bool) -> None:
    """Check that the file holds one complete version, and that it can be saved again."""
    if interrupted:  # a power failure may restore the old version even after the save returned
        allowed = [OLD_RESULTS, NEW_RESULTS]
    else:
        allowed = [NEW_RESULTS if acknowledged else OLD_RESULTS]
    content = path.read_bytes().decode(errors="replace")
    if content not in allowed:
        raise CheckFailed(f"results.json has unexpected content ({len(content)} characters)")
    save(OLD_RESULTS, path)


def check_takeover(table: LeaseTable, sink: FencedSink, rows: Rows) -> None:
    """Check that unfinished and new resources can be claimed and sealed at the next epoch."""
    lease_rows = [LeaseRow(*row) for row in rows["lease"].values()]
    lease_rows.append(LeaseRow("new", owner="", epoch=0, deadline=0, result=None))
    for row in lease_rows:
        lease = table.claim(row.resource, "B", now=100, ttl=10)  # after every deadline
        actual_epoch = lease.epoch if lease else None
        expected_epoch = row.epoch + 1 if row.result is None else None
        if actual_epoch != expected_epoch:
            raise CheckFailed(
                f"claim of {row.resource!r} after epoch {row.epoch} wrongly returned {lease}"
            )
        if lease and sink.seal(row.resource, lease.epoch) != "sealed":
            raise CheckFailed(f"{row.resource!r} can't be sealed")


def read_rows(directory: Path) -> Rows:
    """Read all rows without using the library. A missing table counts as empty."""
    rows: Rows = {table: {} for table in TABLE_NAMES.values()}
    path = directory / "leases.db"
    if not path.exists():
        return rows
    try:
        with closing(sqlite3.connect(path, timeout=0)) as connection:
            tables = {name for (name,) in connection.execute("SELECT name FROM sqlite_master")}
            for table in rows.keys() & tables:
                for resource, *columns in connection.execute(f"SELECT * FROM {table}"):
                    rows[table][resource] = (resource, *columns)
    except sqlite3.Error as error:
        raise CheckFailed(f"cannot read the database: {error}") from None
    return rows


def describe_difference(actual: Rows, expected: Rows) -> str:
    differences = []
    for table in actual:
        for resource in sorted(actual[table].keys() | expected[table].keys(), key=str):
            actual_row = actual[table].get(resource)
            expected_row = expected[table].get(resource)
            if actual_row != expected_row:
                differences.append(f"{table}: {actual_row!s:.60}, not {expected_row!s:.60}")
    return "; ".join(differences)


# ---- main: Fault injection.

WAL_PLAN: Final = CrashPlan("database")
ROLLBACK_PLAN: Final = CrashPlan("database", journal_mode="DELETE")
SAVE_PLAN: Final = CrashPlan("save")

DOCUMENTED_EXCEPTIONS: Final = {"database": sqlite3.Error.__name__, "save": "ExperimentError"}
MAX_RETRIES: Final = 20
SHM_BYTES: Final = 32_768

# Sample sizes, per plan.
QUICK_KILL_POINTS: Final = 30
QUICK_ERROR_POINTS: Final = 4
CONTROL_POINT_STRIDE: Final = 4
SAMPLED_CUT_FRACTION: Final = 0.2  # for --quick and for the negative control


class InjectedError(NamedTuple):
    """An error that a system call returns `times` in a row."""

    errno: str
    times: int = 1
    then_kill: bool = False  # kill the worker if it raises, instead of letting it retry

    def describe(self, point: FaultPoint) -> str:
        description = f"{self.errno} at {point}"
        if self.times > 1:
            description += f", {self.times} times"
        if self.then_kill:
            description += ", then killed"
        return description


class PartResult(NamedTuple):
    """A summary of what was tested, and the number of times each failure occurred."""

    summary: str
    failures: Counter[str]


def main() -> int:
    """Run the selected parts, and return the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "parts", nargs="*", metavar="PART", help="kills, errors or cuts (default: all)"
    )
    parser.add_argument(
        "--quick", action="store_true", help="test a random sample (about a minute)"
    )
    parser.add_argument("--seed", type=int, default=1, help="random seed (default: 1)")
    options = parser.parse_args()
    parts = {"kills": run_kills, "errors": run_errors, "cuts": run_power_cuts}
    if unknown := set(options.parts) - set(parts):
        parser.error(f"unknown part: {', '.join(sorted(unknown))} (choose from {', '.join(parts)})")
    selected = options.parts or list(parts)
    if reason := strace_skip_reason():
        print(f"skipped {', '.join(selected)}: {reason}")
        return 0
    failure_count = 0
    for part in selected:
        rng = random.Random(options.seed)
        for plan in (WAL_PLAN, ROLLBACK_PLAN, SAVE_PLAN):
            started = time.monotonic()
            try:
                summary, failures = parts[part](plan, rng, options.quick)
            except CheckFailed as error:
                summary = "not run"
                failures = Counter([f"baseline run without faults: {error}"])
            print(
                f"{part:6}  {plan!s:12}  {summary}, {time.monotonic() - started:.0f} s", flush=True
            )
            print_failures(failures)
            failure_count += failures.total()
    print(f"{failure_count} checks failed" if failure_count else "no acknowledged change was lost")
    return 1 if failure_count else 0


def sample_points(points: list[FaultPoint], rng: random.Random, count: int) -> list[FaultPoint]:
    return sorted(rng.sample(points, count)) if count < len(points) else points


def injection_options(point: FaultPoint, action: str, times: int = 1) -> list[str]:
    """Return the strace options that perform `action` in `times` calls, starting at `point`."""
    when = str(point.occurrence)
    if times > 1:
        when += f"..{point.occurrence + times - 1}"
    injection = f"inject={point.syscall}:{action}:when={when}"
    return ["-y", "-e", f"trace={point.syscall}", "-e", injection]


# Kills


def run_kills(plan: CrashPlan, rng: random.Random, quick: bool) -> PartResult:
    """Kill a worker at each fault point. The negative control keeps its journal in memory."""
    points = find_fault_points(plan, *MODIFYING_SYSCALLS, "openat", "fcntl")
    if quick:
        points = sample_points(points, rng, QUICK_KILL_POINTS)
    failures = check_kills(plan, points)
    summary = f"killed at {len(points)} points"
    if plan == ROLLBACK_PLAN:
        control = plan._replace(journal_mode="MEMORY")
        points = find_fault_points(control, "pwrite64")[::CONTROL_POINT_STRIDE]
        losses = check_kills(control, points)
        summary += f"; negative control lost data at {losses.total()} of {len(points)} points"
        if not losses:
            failures["the negative control (no journal on disk) lost no data"] += 1
    return PartResult(summary, failures)


def check_kills(plan: CrashPlan, points: list[FaultPoint]) -> Counter[str]:
    """Kill a new worker at each point, check recovery, and return the failures."""
    failures = Counter[str]()
    for point in points:
        with count_failure(failures, f"killed at {point}"), workload_directory(plan) as directory:
            acknowledged = inject_kill(plan, directory, point)
            check_recovery(plan, directory, acknowledged, interrupted=True)
    return failures


def inject_kill(plan: CrashPlan, directory: Path, point: FaultPoint) -> int:
    """Kill a worker on entry to a system call, and return how many operations it acknowledged."""
    with TracedWorker(plan, directory, *injection_options(point, "signal=KILL")) as worker:
        worker.wait()
    lines = worker.read_log().splitlines()
    last_line = lines[-1] if lines else ""
    if not last_line.endswith("= ?"):  # how strace shows a call that never returned
        raise CheckFailed(f"SIGKILL was not injected; last traced call: {last_line}")
    if str(directory) not in last_line:
        raise CheckFailed(f"SIGKILL was injected at a call outside the test directory: {last_line}")
    return worker.acknowledged


# I/O errors


def run_errors(plan: CrashPlan, rng: random.Random, quick: bool) -> PartResult:
    """Inject errors at each fault point. The negative control has no journal to roll back."""
    points = find_fault_points(plan, *MODIFYING_SYSCALLS, "openat")
    if quick:
        points = sample_points(points, rng, QUICK_ERROR_POINTS)
    faults = []
    for errno in ("ENOSPC", "EIO", "EINTR"):
        faults += [
            InjectedError(errno),
            InjectedError(errno, times=3),
            InjectedError(errno, then_kill=True),
        ]
    outcomes, failures = check_errors(plan, points, faults)
    summary = f"injected errors at {len(points)} points: {outcomes}"
    if plan == ROLLBACK_PLAN:
        control = plan._replace(journal_mode="OFF")
        points = find_fault_points(control, "pwrite64")[::CONTROL_POINT_STRIDE]
        losses = check_errors(control, points, [InjectedError("EIO")]).failures
        summary += f"; negative control lost data at {losses.total()} of {len(points)} points"
        if not losses:
            failures["the negative control (no journal on disk) lost no data"] += 1
    return PartResult(summary, failures)


def check_errors(
    plan: CrashPlan, points: list[FaultPoint], faults: list[InjectedError]
) -> PartResult:
    """Inject each fault at each point, and count the outcomes."""
    failures = Counter[str]()
    outcomes = Counter[str]()
    for point in points:
        for fault in faults:
            with (
                count_failure(failures, fault.describe(point)),
                workload_directory(plan) as directory,
            ):
                outcome = inject_error(plan, directory, point, fault)
                outcomes[outcome] += 1
    summary = ", ".join(f"{count} {outcome}" for outcome, count in outcomes.items())
    return PartResult(summary, failures)


def inject_error(plan: CrashPlan, directory: Path, point: FaultPoint, fault: InjectedError) -> str:
    """Run a worker with one fault, check its files, and return a description of the outcome."""
    failed_sync = post_commit_sync(plan, point)
    # Other connections can already see such a commit, so a retry would repeat the operation.
    may_be_visible = failed_sync == "directory"
    kill_on_error = fault.then_kill or may_be_visible
    error_count = 0
    reopened = False
    options = injection_options(point, f"error={fault.errno}", fault.times)
    with TracedWorker(plan, directory, *options) as worker:
        for error in worker.errors():
            error_count += 1
            check_exception(plan, directory, error)
            if not may_be_visible:
                check_contents(plan, directory, worker.acknowledged)
            if error_count > MAX_RETRIES:
                raise CheckFailed(f"the object still raises after {MAX_RETRIES} retries")
            if kill_on_error:
                worker.kill()
            elif (
                point.syscall == "openat"
                and "readonly" in error.message
                and not worker.is_opening()
            ):
                # SQLite fell back to read-only access, which lasts until the file is reopened.
                worker.reopen_and_retry()
                reopened = True
            else:
                worker.retry()
    if "(INJECTED)" not in worker.read_log():
        raise CheckFailed("the error was not injected")

    if error_count and kill_on_error:
        try:
            check_recovery(plan, directory, worker.acknowledged)
        except CheckFailed:
            if not failed_sync:
                raise
            check_recovery(plan, directory, worker.acknowledged + 1)
            return f"committed despite a failed {failed_sync} sync"
        return "raised and left no change after a kill"

    worker.check_finished()
    check_recovery(plan, directory, worker.acknowledged)
    if reopened:
        return "succeeded after reopening"
    return "succeeded on retry" if error_count else "succeeded without raising"


def check_exception(plan: CrashPlan, directory: Path, error: ReportedError) -> None:
    """Check that an exception has the documented type and names the path."""
    omits_path = not error.in_user_sql and str(directory) not in error.message
    if error.type_name != DOCUMENTED_EXCEPTIONS[plan.workload] or omits_path:
        raise CheckFailed(f"exception has an undocumented type or omits the path: {error}")


def post_commit_sync(plan: CrashPlan, point: FaultPoint) -> str:
    """Return "WAL" or "directory" if `point` may sync a fully written commit, and otherwise "".

    If such a sync fails, the operation raises but may still take effect.
    """
    if "sync" in point.syscall:
        # WAL recovery cannot tell that a complete transaction was never synced.
        # https://sqlite.org/walformat.html, section 4.3
        if point.file.endswith("-wal"):
            return "WAL"
        # Deleting the rollback journal commits the transaction. The directory is synced later.
        # https://sqlite.org/pragma.html#pragma_synchronous, EXTRA
        if plan.journal_mode == "DELETE" and point.file == DIRECTORY_LABEL:
            return "directory"
    return ""


# Power failures


def run_power_cuts(plan: CrashPlan, rng: random.Random, quick: bool) -> PartResult:
    """Simulate a power failure after each file change. The negative control syncs less."""
    random_patterns = 3 if quick else 40
    fraction = SAMPLED_CUT_FRACTION if quick else 1.0
    summary, failures = check_power_cuts(plan, rng, random_patterns, fraction)
    control = plan._replace(synchronous="OFF" if plan.workload == "save" else "NORMAL")
    control_summary, losses = check_power_cuts(control, rng, random_patterns, SAMPLED_CUT_FRACTION)
    if not losses:
        failures["the negative control (fewer syncs) lost no data"] += 1
    summary += f"; negative control {control_summary}, {losses.total()} with data loss"
    return PartResult(summary, failures)


def check_power_cuts(
    plan: CrashPlan, rng: random.Random, random_patterns: int, fraction: float
) -> PartResult:
    """Record one run, and check recovery after a `fraction` of its effects and after the last."""
    history = record_history(plan)
    steps = WORKLOADS[plan.workload]
    failures = Counter[str]()
    state_count = 0
    for cut in range(len(history.effects) + 1):
        if cut < len(history.effects) and rng.random() >= fraction:
            continue
        message_types = [kind for kind, *_ in map(json.loads, history.messages(cut))]
        acknowledged = message_types.count("returned")
        last_unsynced = acknowledged > 0 and steps[acknowledged - 1].name == RENEWAL
        last_effect = type(history.effects[cut - 1]).__name__ if cut else "startup"
        context = f"power failure after {last_effect}, {acknowledged} operations acknowledged"
        for state in history.states(cut, rng, random_patterns):
            state_count += 1
            with count_failure(failures, context), scratch_directory() as directory:
                for name, content in state.items():
                    (directory / name).write_bytes(content)
                if plan.workload == "database" and rng.random() < 0.5:
                    (directory / "leases.db-shm").write_bytes(rng.randbytes(SHM_BYTES))
                check_recovery(
                    plan, directory, acknowledged, interrupted=True, last_unsynced=last_unsynced
                )
    return PartResult(f"checked {state_count} disk states", failures)


if __name__ == "__main__":
    sys.exit(main())

#!/usr/bin/env python3
"""Check that leases.py keeps acknowledged changes through crashes, I/O errors and power failures.

    python3 tests/faults/crash/crashes.py [--quick] [--seed N] [kills] [errors] [cuts]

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

import argparse
import json
import random
import sqlite3
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Final, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from tests.faults.crash.checks import check_contents, check_recovery
from tests.faults.crash.crash_worker import RENEWAL, WORKLOADS
from tests.faults.crash.harness import (
    DIRECTORY_LABEL,
    MODIFYING_SYSCALLS,
    CheckFailed,
    FaultPoint,
    count_failure,
    print_failures,
    scratch_directory,
    strace_skip_reason,
)
from tests.faults.crash.tracing import (
    CrashPlan,
    ReportedError,
    TracedWorker,
    find_fault_points,
    record_history,
    workload_directory,
)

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

#!/usr/bin/env python3
"""Check that publishing a file is atomic under crashes, takeovers and power failures.

    python3 tests/faults/crash/publishing.py [--quick] [--seed N] [kills] [stops] [cuts]

The script runs publish_worker.py, in which two consecutive jobs publish the same file and are
recorded as done. It requires Linux and `strace`. If tracing is unavailable, it prints the reason
and exits with status 0.

kills   Kill the worker at each system call that opens or changes the file, a directory or the
        database.
stops   Pause the first job after each such call on the file or a directory, let another worker
        publish, and resume it. The final file must come from the worker that claimed it last.
cuts    Simulate a power failure after each file change; power.py describes the model. A negative
        control without syncs must lose data.

After a kill or a power failure, the file must be the complete output of the last acknowledged job
or of the next one. No job may be recorded as done unless its output was published, and the next
holder must remove all leftover temporary files.

The exit status is 1 if a check fails or the control loses nothing.
"""

import argparse
import os
import random
import re
import signal
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from leasekit import hold
from leases import LeaseRow
from tests.faults.crash import power
from tests.faults.crash.harness import (
    DIRECTORY_LABEL,
    MODIFYING_SYSCALLS,
    TIMEOUT_SECONDS,
    CheckFailed,
    FaultPoint,
    count_failure,
    print_failures,
    scratch_directory,
    strace_skip_reason,
    trace_options,
)
from tests.faults.crash.publish_worker import job_output

WORKER_SCRIPT: Final = Path(__file__).with_name("publish_worker.py")
SYSCALLS: Final = (*MODIFYING_SYSCALLS, "openat", "mkdir", "rmdir", "chmod")
JOB_COUNT: Final = 2
RIVAL_JOB: Final = JOB_COUNT + 1  # the job of the worker that takes over
QUICK_POINTS: Final = 15  # per part
QUICK_SKIPPED_CUT_FRACTION: Final = 0.8
# Thread scheduling can shift the count of a system call by one, so a few kills may miss.
MIN_KILL_FRACTION: Final = 0.9
HOUR_NS: Final = 3600 * 10**9


def main() -> int:
    """Run the selected parts, and return the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parts = {"kills": run_kills, "stops": run_takeovers, "cuts": run_power_cuts}
    parser.add_argument(
        "parts", nargs="*", metavar="PART", help=f"{', '.join(parts)} (default: all)"
    )
    parser.add_argument(
        "--quick", action="store_true", help="test a random sample (under a minute)"
    )
    parser.add_argument("--seed", type=int, default=1, help="random seed (default: 1)")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(parts):
        parser.error(f"unknown part: {', '.join(sorted(unknown))} (choose from {', '.join(parts)})")
    selected = options.parts or list(parts)
    if reason := strace_skip_reason():
        print(f"skipped {', '.join(selected)}: {reason}")
        return 0
    failure_count = 0
    for part in selected:
        started = time.monotonic()
        failures = Counter[str]()
        summary = parts[part](random.Random(options.seed), options.quick, failures)
        print(f"{part:5}  {summary}, {time.monotonic() - started:.0f} s", flush=True)
        print_failures(failures)
        failure_count += failures.total()
    if failure_count:
        print(f"{failure_count} checks failed")
        return 1
    print("the file was always published atomically")
    return 0


def run_kills(rng: random.Random, quick: bool, failures: Counter[str]) -> str:
    """Kill a worker at each fault point, and return a summary."""
    points = sample_points(find_fault_points(), rng, quick)
    kill_count = 0
    for point in points:
        with count_failure(failures, f"killed at {point}"), output_directory() as directory:
            with TracedPublisher(directory, signal_option(point, "KILL")) as worker:
                worker.wait()
            if worker.killed:
                kill_count += 1
            check_recovery(directory, worker.acknowledged)
    if kill_count < len(points) * MIN_KILL_FRACTION:
        failures[f"only {kill_count} of {len(points)} kills were injected"] += 1
    return f"killed at {kill_count} points"


def run_takeovers(rng: random.Random, quick: bool, failures: Counter[str]) -> str:
    """Supersede a worker after each call on the file or a directory, and return a summary."""
    # Database calls are excluded: a worker paused in a transaction would block the rival's claim.
    points = []
    is_on_output = False
    for point in find_fault_points(jobs=1):
        if point.file != DIRECTORY_LABEL:  # a directory is synced for the latest file in it
            is_on_output = "report.md" in point.file
        if is_on_output and (point.file != DIRECTORY_LABEL or point.syscall == "fsync"):
            points.append(point)
    points = sample_points(points, rng, quick)
    lost = 0
    for point in points:
        with count_failure(failures, f"paused at {point}"):
            if check_takeover(point):
                lost += 1
    if not lost:
        failures["no takeover made the paused worker raise LeaseLost"] += 1
    return f"paused for a takeover at {len(points)} points; the worker lost its lease at {lost}"


def check_takeover(point: FaultPoint) -> bool:
    """Pause a worker at `point` while a rival publishes. Return whether it raised LeaseLost."""
    with output_directory() as directory:
        with TracedPublisher(directory, signal_option(point, "STOP"), jobs=1) as worker:
            worker.wait_until_stopped()
            publish_as_rival(directory)
            rival_claim = latest_file_claim(directory)
            worker.resume()
            worker.wait()
        job = RIVAL_JOB if latest_file_claim(directory) == rival_claim else worker.acknowledged
        if (directory / "report.md").read_text() != job_output(job):
            raise CheckFailed(f"the file is not the output of the latest holder, job {job}")
        return worker.lost_lease


def run_power_cuts(rng: random.Random, quick: bool, failures: Counter[str]) -> str:
    """Simulate power failures with and without syncs, and return a summary."""
    state_count = check_power_cuts(rng, quick, "synced", failures)
    losses = Counter[str]()
    control_count = check_power_cuts(rng, quick, "unsynced", losses)
    if not losses:
        failures["the negative control (no syncs) lost no data"] += 1
    return (
        f"checked {state_count} disk states; "
        f"negative control lost data in {losses.total()} of {control_count}"
    )


def check_power_cuts(
    rng: random.Random, quick: bool, sync_mode: str, failures: Counter[str]
) -> int:
    """Record one run, check recovery after each effect, and return the number of disk states."""
    history = record_history(sync_mode)
    state_count = 0
    for cut in range(len(history.effects) + 1):
        if quick and rng.random() < QUICK_SKIPPED_CUT_FRACTION:
            continue
        acknowledged = "".join(history.messages(cut)).count("done")
        context = f"power failure after {acknowledged} jobs"
        for state in history.states(cut, rng, random_patterns=2 if quick else 10):
            state_count += 1
            with count_failure(failures, context), scratch_directory() as directory:
                for name, content in state.items():
                    (directory / name).parent.mkdir(exist_ok=True)
                    (directory / name).write_bytes(content)
                check_recovery(directory, acknowledged)
    return state_count


# Checks


def check_recovery(directory: Path, acknowledged: int) -> None:
    """Check the file and the database after a fault, and that the next holder cleans up."""
    content = (directory / "report.md").read_bytes().decode(errors="replace")
    if content == job_output(acknowledged):
        published = acknowledged
    elif content == job_output(acknowledged + 1):
        published = acknowledged + 1
    else:
        raise CheckFailed(
            f"the file matches neither job {acknowledged} nor job {acknowledged + 1}: "
            f"{content[:20]!r}…"
        )
    completed = {row.resource for row in read_leases(directory) if row.result is not None}
    if not completed.issuperset(job_names(acknowledged)):
        raise CheckFailed(
            f"{acknowledged} jobs were acknowledged, but the database records {sorted(completed)}"
        )
    if not completed.issubset(job_names(published)):
        raise CheckFailed(
            f"jobs {sorted(completed)} are done, but the file is from job {published}"
        )
    publish_as_rival(directory)
    if leftovers := [path.name for path in directory.glob(".*")]:
        raise CheckFailed(f"temporary files were not removed: {leftovers}")


def job_names(count: int) -> set[str]:
    return {str(job) for job in range(1, count + 1)}


def publish_as_rival(directory: Path) -> None:
    """Publish the file with the clock advanced, so that all existing leases have expired."""
    with mock.patch("leasekit.backends.base.time") as clock:
        clock.time_ns = lambda: time.time_ns() + HOUR_NS
        with hold("rival", output=directory / "report.md", db=directory / "db") as held:
            held.output.write_text(job_output(RIVAL_JOB))
    if (directory / "report.md").read_text() != job_output(RIVAL_JOB):
        raise CheckFailed("the next holder did not replace the file")


def read_leases(directory: Path) -> list[LeaseRow]:
    """Read the lease table without using the library. A missing table counts as empty."""
    with closing(sqlite3.connect(directory / "db", timeout=TIMEOUT_SECONDS)) as connection:
        if not connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'lease'").fetchone():
            return []
        rows = connection.execute("SELECT resource, owner, epoch, deadline, result FROM lease")
        return [LeaseRow(*row) for row in rows]


def latest_file_claim(directory: Path) -> tuple[str, int]:
    """Return the owner and epoch of the lease on the output file."""
    row = next(row for row in read_leases(directory) if row.resource.startswith("file"))
    return row.owner, row.epoch


# Tracing


class TracedPublisher:
    """A publish_worker.py process whose main thread runs under strace with the given options."""

    def __init__(
        self, directory: Path, *options: str, jobs: int = JOB_COUNT, sync_mode: str = "synced"
    ) -> None:
        self.acknowledged = 0  # the number of jobs reported as done
        self.lost_lease = False
        self.killed = False
        self._log_path = directory.parent / "log"
        command = ["strace", "-o", str(self._log_path), *options]
        command += [sys.executable, "-I", "-S", "-B", str(WORKER_SCRIPT)]
        command += [str(directory), str(jobs), sync_mode]
        self._strace = subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )

    def __enter__(self) -> TracedPublisher:
        return self

    def __exit__(self, *_: object) -> None:
        self._strace.kill()  # in case it hangs; the worker exits with it
        self._strace.communicate()

    def wait(self) -> None:
        """Wait until the worker exits, and record its outcome."""
        stdout, stderr = self._strace.communicate(timeout=TIMEOUT_SECONDS)
        self.acknowledged = stdout.count("done")
        self.lost_lease = "lost" in stdout
        self.killed = self._strace.returncode == -signal.SIGKILL
        if self._strace.returncode and not self.killed:
            raise CheckFailed(f"the worker failed: {stderr.splitlines()[-1:]}")

    def wait_until_stopped(self) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while "stopped by SIGSTOP" not in self.read_log():
            if self._strace.poll() is not None or time.monotonic() > deadline:
                raise CheckFailed("the worker exited or timed out before SIGSTOP was injected")
            time.sleep(0.01)

    def resume(self) -> None:
        strace_pid = self._strace.pid
        worker_pid = int(Path(f"/proc/{strace_pid}/task/{strace_pid}/children").read_text())
        os.kill(worker_pid, signal.SIGCONT)

    def read_log(self) -> str:
        return self._log_path.read_text() if self._log_path.exists() else ""


def signal_option(point: FaultPoint, signal_name: str) -> str:
    """Return the strace option that sends the worker a signal at `point`."""
    return f"--inject={point.syscall}:signal={signal_name}:when={point.occurrence}"


def find_fault_points(jobs: int = JOB_COUNT) -> list[FaultPoint]:
    """Return each system call that opens or changes the output directory or its files."""
    with output_directory() as directory:
        with TracedPublisher(directory, "-y", *trace_options(*SYSCALLS), jobs=jobs) as worker:
            worker.wait()
        log = worker.read_log()
    points = []
    counts = Counter[str]()
    for line in log.splitlines():
        syscall, _, _ = line.partition("(")
        counts[syscall] += 1
        if match := re.search(rf'{re.escape(str(directory))}/?([^">]*)', line):
            name = re.sub(r"leases-\w+", "leases-…", match[1])
            points.append(FaultPoint(syscall, counts[syscall], name or DIRECTORY_LABEL))
    return points


def sample_points(points: list[FaultPoint], rng: random.Random, quick: bool) -> list[FaultPoint]:
    return rng.sample(points, min(QUICK_POINTS, len(points))) if quick else points


def record_history(sync_mode: str) -> power.DiskHistory:
    """Run a worker, and return its effects on the disk."""
    options = (*power.STRING_OPTIONS, *trace_options(*power.SYSCALLS))
    with output_directory() as directory:
        with TracedPublisher(directory, *options, sync_mode=sync_mode) as worker:
            worker.wait()
        log = worker.read_log()
    # The parser expects a process ID on each line, and acknowledgements sent through a socket.
    log = "".join(f"1 {line}\n" for line in log.splitlines()).replace(" write(1,", " sendto(1,")
    # It also mistakes a staging directory that is opened for cleanup for a new file.
    effects = [
        effect
        for effect in power.parse_log(log, str(directory), ("report.md",))
        if not (isinstance(effect, power.Link) and re.fullmatch(r"\.report[^/]*", effect.name))
    ]
    return power.DiskHistory(effects, {"report.md": job_output(0).encode()})


@contextmanager
def output_directory() -> Iterator[Path]:
    """Create a temporary directory that contains an old version of the output file."""
    with scratch_directory() as parent:
        directory = parent / "files"
        directory.mkdir()
        (directory / "report.md").write_text(job_output(0))
        yield directory


if __name__ == "__main__":
    sys.exit(main())

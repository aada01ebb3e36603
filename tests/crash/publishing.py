#!/usr/bin/env python3
"""Check that publishing a file is atomic under crashes, takeovers and power failures.

    python3 tests/crash/publishing.py [--quick] [--seed N] [kills] [stops] [cuts]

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

from __future__ import annotations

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
from typing import Final, NamedTuple
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from leasekit import hold
from tests.crash import power
from tests.crash.crashes import CHANGING, LIMIT, Complaint, blaming, ram, untraceable
from tests.crash.publish_worker import text

WORKER: Final = Path(__file__).with_name("publish_worker.py")
CALLS: Final = (*CHANGING, "openat", "mkdir", "rmdir", "chmod")
RUNS: Final = 2
RIVAL: Final = RUNS + 1  # the number that another holder writes
QUICK: Final = 15  # points of each part
ROWS: Final = "SELECT resource, owner, epoch, result FROM lease"


class Point(NamedTuple):
    """The nth call of a name by the worker's first thread, and what it was made on."""

    call: str
    nth: int
    file: str


def main() -> int:
    """Run what was asked for, and tell what was wrong."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parts = {"kills": kills, "stops": stops, "cuts": cuts}
    parser.add_argument(
        "parts", nargs="*", metavar="PART", help=f"{', '.join(parts)} (default: all)"
    )
    parser.add_argument(
        "--quick", action="store_true", help="test a random sample (under a minute)"
    )
    parser.add_argument("--seed", type=int, default=1, help="random seed (default: 1)")
    options = parser.parse_args()
    if wrong := {*options.parts} - {*parts}:
        parser.error(f"unknown part: {', '.join(sorted(wrong))} (choose from {', '.join(parts)})")
    chosen = options.parts or [*parts]
    if missing := untraceable():
        print(f"skipped {', '.join(chosen)}: {missing}")
        return 0
    wrongs = 0
    for part in chosen:
        started, complaints = time.monotonic(), Counter[str]()
        told = parts[part](random.Random(options.seed), options.quick, complaints)
        print(f"{part:5}  {told}, {time.monotonic() - started:.0f} s", flush=True)
        for complaint, often in complaints.most_common(20):
            print(f"  FAILED ({often} times): {complaint}")
        wrongs += complaints.total()
    print(f"{wrongs} checks failed" if wrongs else "the file was always published atomically")
    return 1 if wrongs else 0


def kills(dice: random.Random, quick: bool, complaints: Counter[str]) -> str:
    """Kill the worker as it makes each call."""
    points, killed = sample([*all_points()], dice, quick), 0
    for point in points:
        with blaming(complaints, f"killed at {point.call} on {point.file}"), fresh() as folder:
            with Run(folder, inject(point, "KILL")) as run:
                run.end()
            killed += run.killed
            judge(folder, run.done)
    if killed < len(points) * 0.9:  # a thread more or less shifts a count by one
        complaints[f"only {killed} of {len(points)} kills were injected"] += 1
    return f"killed at {killed} points"


def stops(dice: random.Random, quick: bool, complaints: Counter[str]) -> str:
    """Stop the worker after each call on the file or its folders, and overtake it."""
    # Inside a transaction it would keep others out, and not from the file.
    own = [one for one in all_points(1) if "report.md" in one.file or one.call == "fsync"]
    points, lost = sample(own, dice, quick), 0
    for point in points:
        with blaming(complaints, f"paused at {point.call} on {point.file}"):
            lost += overtake(point)
    if not lost:
        complaints["no takeover made the paused worker raise LeaseLost"] += 1
    return f"paused for a takeover at {len(points)} points; the worker lost its lease at {lost}"


def overtake(point: Point) -> bool:
    """Stop the worker at a point, overtake it, and say whether it then lost the file."""
    with fresh() as folder:
        with Run(folder, inject(point, "STOP"), runs=1) as run:
            run.wait_until_stopped()
            publish(folder)
            newest = claim_on_file(folder)
            run.go_on()
            run.end()
        last = RIVAL if claim_on_file(folder) == newest else run.done
        if (folder / "report.md").read_text() != text(last):
            raise Complaint(f"the file is not the output of the latest holder, job {last}")
        return run.lost


def cuts(dice: random.Random, quick: bool, complaints: Counter[str]) -> str:
    """Cut the power after each call, with the syncs and without."""
    states, found = cut(dice, quick)
    complaints.update(found)
    control, lost = cut(dice, quick, "unsynced")
    if not lost:
        complaints["the negative control (no syncs) lost no data"] += 1
    return (
        f"checked {states} disk states; negative control lost data in {lost.total()} of {control}"
    )


def cut(dice: random.Random, quick: bool, how: str = "synced") -> tuple[int, Counter[str]]:
    """Record one run, build what each cut can have left of it, and judge that."""
    with fresh() as folder:
        with Run(folder, "-xx", "-s", "1000000", *trace(power.CALLS), how=how) as run:
            run.end()
        recording = power.Recording(read_log(run.log(), folder), {"report.md": text(0).encode()})
    complaints, states = Counter[str](), 0
    for moment in range(len(recording.effects) + 1):
        if quick and dice.random() < 0.8:
            continue
        done = sum(told.startswith("done") for told in recording.answers(moment))
        for state in recording.states(moment, dice, 2 if quick else 10):
            states += 1
            with blaming(complaints, f"power failure after {done} jobs"), ram() as folder:
                for name, content in state.items():
                    (folder / name).parent.mkdir(exist_ok=True)
                    (folder / name).write_bytes(content)
                judge(folder, done)
    return states, complaints


def read_log(log: str, folder: Path) -> list[power.Effect]:
    """Read a log of one thread; what the worker has written to its parent are its answers."""
    lines = "".join(f"1 {line}\n" for line in log.splitlines()).replace(" write(1,", " sendto(1,")
    # A place that is opened to be emptied looks like a file.
    return [
        effect
        for effect in power.read_log(lines, str(folder), ("report.md",))
        if not (isinstance(effect, power.Name) and re.fullmatch(r"\.report[^/]*", effect.name))
    ]


# ---- Judging


def judge(folder: Path, done: int) -> None:
    """Compare the file and the runs with what was answered, and let another holder go on."""
    held = (folder / "report.md").read_bytes().decode(errors="replace")
    there = next((number for number in (done, done + 1) if held == text(number)), None)
    if there is None:
        raise Complaint(f"the file matches neither job {done} nor job {done + 1}: {held[:20]!r}…")
    finished = {name for name, _, _, result in rows(folder) if result is not None}
    if not {str(number) for number in range(1, done + 1)} <= finished:
        raise Complaint(
            f"{done} jobs were acknowledged, but the database records {sorted(finished)}"
        )
    if finished - {str(number) for number in range(1, there + 1)}:
        raise Complaint(f"jobs {sorted(finished)} are done, but the file is from job {there}")
    publish(folder)
    if left := [one.name for one in folder.glob(".*")]:
        raise Complaint(f"temporary files were not removed: {left}")


def publish(folder: Path) -> None:
    """Replace the file as another holder, to whom all leases have run out."""
    with mock.patch("leasekit.backends.base.time") as clock:
        clock.time_ns = lambda: time.time_ns() + 3600 * 10**9
        with hold("rival", output=folder / "report.md", db=folder / "db") as held:
            held.output.write_text(text(RIVAL))
    if (folder / "report.md").read_text() != text(RIVAL):
        raise Complaint("the next holder did not replace the file")


def rows(folder: Path) -> list[tuple[str, str, int, str | None]]:
    """Read the lease table through a plain connection."""
    with closing(sqlite3.connect(folder / "db", timeout=LIMIT)) as plain:
        if not plain.execute("SELECT 1 FROM sqlite_master WHERE name = 'lease'").fetchone():
            return []
        return plain.execute(ROWS).fetchall()


def claim_on_file(folder: Path) -> tuple[str, int]:
    """Say who claimed the file last, and in which epoch."""
    return next((owner, epoch) for name, owner, epoch, _ in rows(folder) if name.startswith("file"))


# ---- Running


class Run:
    """A worker whose first thread is under strace."""

    def __init__(self, folder: Path, *options: str, runs: int = RUNS, how: str = "synced") -> None:
        self.done, self.lost, self.killed, self._log = 0, False, False, folder.parent / "log"
        worker = sys.executable, "-I", "-S", "-B", str(WORKER), str(folder), str(runs), how
        self._process = subprocess.Popen(
            ["strace", "-o", str(self._log), *options, *worker],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def __enter__(self) -> Run:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()  # if it hangs; what it traces ends with it
        self._process.communicate()

    def end(self) -> None:
        """Let the worker end, and hear what it has done."""
        told, error = self._process.communicate(timeout=LIMIT)
        self.done, self.lost = told.count("done"), "lost" in told
        self.killed = self._process.returncode == -signal.SIGKILL
        if self._process.returncode and not self.killed:
            raise Complaint(f"the worker failed: {error.splitlines()[-1:]}")

    def wait_until_stopped(self) -> None:
        """Return once the worker is stopped."""
        give_up = time.monotonic() + LIMIT
        while "stopped by SIGSTOP" not in self.log():
            if self._process.poll() is not None or time.monotonic() > give_up:
                raise Complaint("the worker exited or timed out before SIGSTOP was injected")
            time.sleep(0.01)

    def go_on(self) -> None:
        """Wake the worker."""
        children = Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children").read_text()
        os.kill(int(children), signal.SIGCONT)

    def log(self) -> str:
        """Return what strace has written down."""
        return self._log.read_text() if self._log.exists() else ""


def trace(calls: tuple[str, ...]) -> tuple[str, str]:
    """Return the options to trace some calls, those that this machine has."""
    return "-e", f"trace=?{',?'.join(calls)}"


def inject(point: Point, name: str) -> str:
    """Return the option that sends the worker a signal at a point."""
    return f"--inject={point.call}:signal={name}:when={point.nth}"


def all_points(runs: int = RUNS) -> Iterator[Point]:
    """Find each call that is made on the folder's files."""
    counts = Counter[str]()
    with fresh() as folder:
        with Run(folder, "-y", *trace(CALLS), runs=runs) as run:
            run.end()
        for line in run.log().splitlines():
            call = line.partition("(")[0]
            counts[call] += 1
            if found := re.search(rf"{re.escape(str(folder))}/?([^\">]*)", line):
                file = re.sub(r"leases-\w+", "leases-…", found[1]) or "the folder"
                yield Point(call, counts[call], file)


def sample(points: list[Point], dice: random.Random, quick: bool) -> list[Point]:
    """Return all points, or a few."""
    return dice.sample(points, min(QUICK, len(points))) if quick else points


@contextmanager
def fresh() -> Iterator[Path]:
    """Give a folder for one run, with an old file in it."""
    with ram() as parent:
        folder = parent / "files"
        folder.mkdir()
        (folder / "report.md").write_text(text(0))
        yield folder


if __name__ == "__main__":
    sys.exit(main())

"""Measure the overhead of `leases run`, compared with `flock` and with Python startup.

    python3 benchmarks/bench_run.py [ROUNDS]

Each variant runs once per round (default: 100 rounds). The output gives its median time and
quartiles in milliseconds, and the median as a multiple of the bare command's. The last line is the
time of `leases run` minus the times of the bare command and of Python startup.
"""

from __future__ import annotations

import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parent.parent
COMMAND: Final = ("true",)
COPY: Final = ("cp", "/dev/null", "{output}")
# Compiled code is kept, as it is of what was installed.
ENVIRONMENT: Final = {**os.environ, "PYTHONPATH": str(ROOT), "PYTHONDONTWRITEBYTECODE": ""}


def main() -> None:
    """Let each way run the command in turn, and show what each takes."""
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 100
    with tempfile.TemporaryDirectory(prefix="leases-bench-") as folder:
        python = (sys.executable, "-c", "pass")
        leases = (sys.executable, "-m", "leasekit", "run", "--db", f"{folder}/jobs.db", "name")
        ways = {
            "bare command": COMMAND,
            "Python startup": python,
            "leases run": (*leases, *COMMAND),
            "leases run --output": (*leases, *("--output", f"{folder}/o"), *COPY),
        }
        if shutil.which("flock"):
            ways["flock"] = ("flock", "-n", f"{folder}/lock", *COMMAND)
        for command in ways.values():
            took(command)  # compiles what is new
        taken: dict[str, list[float]] = {way: [] for way in ways}
        for _ in range(rounds):
            for way, command in ways.items():
                taken[way].append(took(command))
    middle = {way: statistics.median(times) for way, times in taken.items()}
    for way, times in taken.items():
        low, _, high = statistics.quantiles(times, n=4)
        over = middle[way] / middle["bare command"]
        print(
            f"{way:20} {middle[way]:6.1f} ms (quartiles {low:.1f} to {high:.1f}), "
            f"{over:.1f} times as long as the bare command"
        )
    rest = middle["leases run"] - middle["bare command"] - middle["Python startup"]
    print(f"overhead of leases run, excluding the command and Python startup: {rest:.1f} ms")


def took(command: tuple[str, ...]) -> float:
    """Return how many milliseconds a command takes."""
    began = time.perf_counter()
    subprocess.run(command, check=True, env=ENVIRONMENT)
    return (time.perf_counter() - began) * 1000


if __name__ == "__main__":
    main()

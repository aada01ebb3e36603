"""Measure the overhead of `leases run`, compared with `flock` and with Python startup.

    python3 benchmarks/bench_run.py [ROUNDS]

Each variant runs once per round (default: 100 rounds). The output gives its median time and
quartiles in milliseconds, and the median as a multiple of the bare command's. The last line is the
time of `leases run` minus the times of the bare command and of Python startup.
"""

import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

PROJECT: Final = Path(__file__).resolve().parent.parent
COMMAND: Final = ("true",)
OUTPUT_COMMAND: Final = ("cp", "/dev/null", "{output}")
# Cache bytecode, as an installed package would.
ENVIRONMENT: Final = {**os.environ, "PYTHONPATH": str(PROJECT), "PYTHONDONTWRITEBYTECODE": ""}


def main() -> None:
    """Time the variants in alternating rounds, and print the results."""
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 100
    with tempfile.TemporaryDirectory(prefix="leases-bench-") as directory:
        python = (sys.executable, "-c", "pass")
        leases = (sys.executable, "-m", "leasekit", "run", "--db", f"{directory}/jobs.db", "name")
        variants = {
            "bare command": COMMAND,
            "Python startup": python,
            "leases run": (*leases, *COMMAND),
            "leases run --output": (*leases, "--output", f"{directory}/o", *OUTPUT_COMMAND),
        }
        if shutil.which("flock"):
            variants["flock"] = ("flock", "-n", f"{directory}/lock", *COMMAND)
        for command in variants.values():
            time_command(command)  # fills the bytecode cache
        times_ms: dict[str, list[float]] = {name: [] for name in variants}
        for _ in range(rounds):
            for name, command in variants.items():
                times_ms[name].append(time_command(command))
    median_ms = {name: statistics.median(times) for name, times in times_ms.items()}
    for name, times in times_ms.items():
        low, _, high = statistics.quantiles(times, n=4)
        ratio = median_ms[name] / median_ms["bare command"]
        print(
            f"{name:20} {median_ms[name]:6.1f} ms (quartiles {low:.1f} to {high:.1f}), "
            f"{ratio:.1f} times as long as the bare command"
        )
    overhead_ms = median_ms["leases run"] - median_ms["bare command"] - median_ms["Python startup"]
    print(f"overhead of leases run, excluding the command and Python startup: {overhead_ms:.1f} ms")


def time_command(command: tuple[str, ...]) -> float:
    """Run a command, and return its duration in milliseconds."""
    started = time.perf_counter()
    subprocess.run(command, check=True, env=ENVIRONMENT)
    return (time.perf_counter() - started) * 1000


if __name__ == "__main__":
    main()

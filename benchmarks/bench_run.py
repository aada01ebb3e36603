"""Measure how long the `leases` command takes, as a whole process.

    python3 benchmarks/bench_run.py [ROUNDS]

`leases run` and `leases effect` wrap a trivial command, beside `flock` and Python's startup.
Each variant runs once per round. The output gives its median time and quartiles in milliseconds.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

type Variant = Callable[[int], float]  # takes the number of the round, and returns milliseconds

PROJECT: Final = Path(__file__).resolve().parent.parent
PYTHON: Final = sys.executable, "-P"  # the working directory must not hide a checkout
LEASES: Final = *PYTHON, "-m", "leasekit"
# Cache bytecode, as an installed package would.
ENVIRONMENT: Final = {**os.environ, "PYTHONDONTWRITEBYTECODE": ""}


def main() -> None:
    """Time the variants in alternating rounds, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "rounds", metavar="ROUNDS", nargs="?", type=int, default=100, help="default: 100"
    )
    options = parser.parse_args()
    if options.rounds < 2:
        parser.error("quartiles require at least 2 rounds")

    with (
        tempfile.TemporaryDirectory(prefix="leases-bench-") as directory,
        prepare_ours(Path(directory)) as ours,
    ):
        variants = prepare_others(Path(directory)) | ours
        report(measure(variants, options.rounds))


def prepare_others(directory: Path) -> dict[str, Variant]:
    """Return the variants that do not use this project."""
    variants = {"bare command": timed("true"), "Python startup": timed(*PYTHON, "-c", "pass")}
    if shutil.which("flock"):
        variants["flock"] = timed("flock", "-n", f"{directory}/lock", "true")
    return variants


@contextmanager
def prepare_ours(directory: Path) -> Iterator[dict[str, Variant]]:
    """Yield the variants of the `leases` command."""
    env = {**ENVIRONMENT, "PYTHONPATH": str(PROJECT), "LEASES_DB": f"{directory}/runs.db"}
    run = partial(timed, *LEASES, "run", env=env)
    output = "--output", f"{directory}/output", "cp", "/dev/null", "{output}"
    with enclosing_run(f"{directory}/effects.db", env) as inner_env:
        yield {
            "leases run": run("name", "true"),
            "leases run --output": run("name", *output),
            "leases effect": timed(*LEASES, "effect", "step-{round}", "true", env=inner_env),
        }


@contextmanager
def enclosing_run(db: str, env: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Keep `leases run --once` running, and yield the environment of its command."""
    script = "env | grep ^LEASE_; echo; cat"  # which ends when its input is closed
    command = *LEASES, "run", "--db", db, "name", "--once", "sh", "-c", script
    variables = {}
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=env, text=True
    ) as process:
        for line in process.stdout or ():
            name, is_variable, value = line.removesuffix("\n").partition("=")
            if not is_variable:
                break
            variables[name] = value
        yield {**env, **variables}


def timed(*command: str, env: Mapping[str, str] = ENVIRONMENT) -> Variant:
    """Return the variant that runs a command, with the round's number in place of `{round}`."""

    def variant(number: int) -> float:
        return time_command([word.replace("{round}", str(number)) for word in command], env)

    return variant


def time_command(command: Sequence[str], env: Mapping[str, str]) -> float:
    """Run a command, and return its duration in milliseconds."""
    started = time.perf_counter()
    subprocess.run(command, check=True, env=env)
    return (time.perf_counter() - started) * 1000


def measure(variants: Mapping[str, Variant], rounds: int) -> dict[str, list[float]]:
    """Return the times of each variant. Every other round runs them in reverse order."""
    for variant in variants.values():
        variant(rounds)  # fills the bytecode cache
    times_ms: dict[str, list[float]] = {name: [] for name in variants}
    for number in range(rounds):
        for name in list(variants)[:: -1 if number % 2 else 1]:
            times_ms[name].append(variants[name](number))
    return times_ms


def report(times_ms: Mapping[str, list[float]]) -> None:
    """Print the times, and then the comparisons."""
    for name, times in times_ms.items():
        print(f"{name:42} {summarize(times)} ms")
    print("\ntime added to the command, besides Python startup:")
    base_ms = sum(statistics.median(times_ms[name]) for name in ("bare command", "Python startup"))
    for name, times in times_ms.items():
        if name.startswith("leases"):
            print(f"{name:42} {statistics.median(times) - base_ms:6.1f} ms")


def summarize(values: Sequence[float]) -> str:
    """Return the median and the quartiles."""
    low, median, high = statistics.quantiles(values, method="inclusive")
    return f"{median:6.1f} (quartiles {low:.1f} to {high:.1f})"


if __name__ == "__main__":
    main()

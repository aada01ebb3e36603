"""Measure how long the `leases` command takes, as a whole process.

    python3 benchmarks/bench_run.py [ROUNDS]

`leases run` and `leases effect` wrap a trivial command, beside `flock` and Python's startup.
`leases status` shows 100,000 waiting jobs on a terminal, beside a program that counts as many tasks
of huey. Each variant runs once per round. The output gives its median time and quartiles in
milliseconds. A ratio is the median of those of the rounds, and above 1 means that ours is faster.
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
from contextlib import contextmanager, suppress
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Final

type Variant = Callable[[int], float]  # takes the number of the round, and returns milliseconds

PROJECT: Final = Path(__file__).resolve().parent.parent
PYTHON: Final = sys.executable, "-P"  # the working directory must not hide a checkout
LEASES: Final = *PYTHON, "-m", "leasekit"
JOBS: Final = 100_000
# Cache bytecode, as an installed package would.
ENVIRONMENT: Final = {**os.environ, "PYTHONDONTWRITEBYTECODE": ""}
STATUS: Final = "leases status"
HUEY_COUNT: Final = "huey's count"

ADD_JOBS: Final = f"""
import sys, leasekit
leasekit.add(*(f"job-{{number}}" for number in range({JOBS})), db=sys.argv[1])
"""
# huey imports these packages if they are installed, which can double its time.
OPEN_HUEY: Final = """
import sys
sys.modules.update(cysqlite=None, gevent=None, redis=None)
from huey import SqliteHuey
huey = SqliteHuey(filename=sys.argv[1], fsync=False)
"""
ADD_TASKS: Final = f"""{OPEN_HUEY}
@huey.task()
def task(name): pass
for number in range({JOBS}):
    task(f"job-{{number}}")
"""
COUNT_TASKS: Final = f"{OPEN_HUEY}print(f'{{huey.pending_count():,}} waiting')"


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
    if find_spec("huey"):
        tasks = f"{directory}/huey.db"
        subprocess.run((*PYTHON, "-c", ADD_TASKS, tasks), check=True, env=ENVIRONMENT)
        variants[HUEY_COUNT] = partial(time_count, (*PYTHON, "-c", COUNT_TASKS, tasks), ENVIRONMENT)
    else:
        print(f"skipping {HUEY_COUNT}, which requires: pip install huey")
    return variants


@contextmanager
def prepare_ours(directory: Path) -> Iterator[dict[str, Variant]]:
    """Yield the variants of the `leases` command."""
    env = {**ENVIRONMENT, "PYTHONPATH": str(PROJECT), "LEASES_DB": f"{directory}/runs.db"}
    jobs = f"{directory}/jobs.db"
    subprocess.run((*PYTHON, "-c", ADD_JOBS, jobs), check=True, env=env)
    run = partial(timed, *LEASES, "run", env=env)
    output = "--output", f"{directory}/output", "cp", "/dev/null", "{output}"
    with enclosing_run(f"{directory}/effects.db", env) as inner_env:
        yield {
            "leases run": run("name", "true"),
            "leases run --output": run("name", *output),
            "leases effect": timed(*LEASES, "effect", "step-{round}", "true", env=inner_env),
            STATUS: partial(time_count, (*LEASES, "status", "--db", jobs), env),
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


def time_count(command: Sequence[str], env: Mapping[str, str], _: int) -> float:
    """Time a command that prints to a terminal, and check that it has counted all the jobs."""
    controller, terminal = os.openpty()
    with open(controller, "rb", buffering=0) as screen:
        with open(terminal, "wb"):
            milliseconds = time_command(command, env, terminal)  # one screen fits in the buffer
        output = b""
        with suppress(OSError):  # Linux reports the end as an error
            while data := screen.read(4096):
                output += data
    if f"{JOBS:,} waiting".encode() not in output:
        raise SystemExit(f"bench_run.py: expected {JOBS:,} waiting jobs, got {output!r}")
    return milliseconds


def time_command(
    command: Sequence[str], env: Mapping[str, str], stdout: int | None = None
) -> float:
    """Run a command, and return its duration in milliseconds."""
    started = time.perf_counter()
    subprocess.run(command, check=True, env=env, stdout=stdout)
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
        print(f"{name:42} {summarize(times, '.1f')} ms")
    print("\ntime added to the command, besides Python startup:")
    base_ms = sum(statistics.median(times_ms[name]) for name in ("bare command", "Python startup"))
    for name, times in times_ms.items():
        if name.startswith("leases") and name != STATUS:
            print(f"{name:42} {statistics.median(times) - base_ms:6.1f} ms")
    if HUEY_COUNT in times_ms:
        ratios = [a / b for a, b in zip(times_ms[HUEY_COUNT], times_ms[STATUS], strict=True)]
        print(f"\n{HUEY_COUNT} divided by {STATUS}: {summarize(ratios, '.2f')}")


def summarize(values: Sequence[float], number_format: str) -> str:
    """Return the median and the quartiles."""
    low, median, high = (
        format(each, number_format) for each in statistics.quantiles(values, method="inclusive")
    )
    return f"{median:>6} (quartiles {low} to {high})"


if __name__ == "__main__":
    main()

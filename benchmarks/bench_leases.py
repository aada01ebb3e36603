#!/usr/bin/env python3
# /// script
# requires-python = ">=3.15"
# dependencies = ["diskcache", "filelock>=3.29", "huey", "psycopg[binary]>=3.3.6", "redis"]
# ///
"""Benchmark leases.py against plain SQL and other locks, under contention and on large tables.

    python3 benchmarks/bench_leases.py [--quick] [--json FILE]
    python3 benchmarks/bench_leases.py --table FILE
    python3 benchmarks/bench_leases.py --check FILE

The benchmarks run on a RAM disk (/dev/shm), if available, and in the temporary directory (TMPDIR).
Only Python is required; other locks that are not installed are reported and skipped.

Implementations are timed in alternating rounds, and the result is the median time ratio with its
quartiles. The contention benchmark instead runs each implementation once. See benchmarks/README.md
for the full method.

Timings do not affect the exit status. It is 1 if a call returns an incorrect result or `--check`
finds an outdated table.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))


from benchmarks.contention import PROCESSES, measure_contention
from benchmarks.machine import describe_machine, describe_storage, find_disks
from benchmarks.overhead import measure_overhead
from benchmarks.peers import measure_peers
from benchmarks.table_size import measure_table_size
from benchmarks.tables import DURABILITY, Results, blocks, format_value
from benchmarks.timing import BenchmarkSettings, compare_times
from experiment.report.markdown import update_blocks
from run_experiment import format_json

PROJECT: Final = Path(__file__).resolve().parent.parent
FULL: Final = BenchmarkSettings(
    rounds=161,
    calls_per_round=50,
    peer_rounds=25,
    peer_cycles_per_round=50,
    contention_seconds=10.0,
    table_sizes=(1_000, 1_000_000),
    startup_rounds=15,
)
QUICK: Final = BenchmarkSettings(
    rounds=3,
    calls_per_round=50,
    peer_rounds=2,
    peer_cycles_per_round=10,
    contention_seconds=0.5,
    table_sizes=(1_000, 10_000),
    startup_rounds=2,
)
# Console labels for the keys and values of the JSON results.
LABELS: Final = {
    **DURABILITY,
    "ratio": "median ratio",
    "after a power cut": "state after a power failure",
    "cycles a second": "cycles/s",
    "granted a second": "leases granted/s",
    "worst ms": "slowest call (ms)",
    "most over fewest cycles": "max/min cycles per process",
    "late": "late renewals",
    "own resources, leases.py": "one resource per process, leases.py",
    "own resources, busy handler": "one resource per process, busy handler",
}


def main() -> int:
    """Run the benchmarks or process saved results, and return the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--quick",
        action="store_true",
        help="run a smoke test in under a minute; timings are unreliable",
    )
    parser.add_argument("--json", metavar="FILE", help="save the results to FILE as JSON")
    parser.add_argument("--table", metavar="FILE", help="print saved results as Markdown tables")
    parser.add_argument("--check", metavar="FILE", help="check the READMEs against saved results")
    options = parser.parse_args()
    if options.table:
        print_tables(options.table)
    if options.check:
        return check_readmes(options.check)
    if not options.table:
        results = run_benchmarks(options.quick)
        if options.json:
            Path(options.json).write_text(format_json(results) + "\n", encoding="utf-8")
    return 0


def run_benchmarks(quick: bool) -> Results:
    """Run all benchmarks, printing each result as soon as it is available."""
    settings = QUICK if quick else FULL
    machine = describe_machine()
    print_section("machine", machine)
    disks = {}
    for name, root in find_disks().items():
        with tempfile.TemporaryDirectory(prefix="leases-bench-", dir=root) as directory:
            disks[name] = measure_disk(name, Path(directory), settings)
    startup = measure_startup(settings)
    print_section("process startup time (lower is better)", startup)
    return {
        "quick": quick,
        "sizes": settings.table_sizes,
        "disks": disks,
        "machine": machine,
        "startup": startup,
    }


def measure_disk(name: str, directory: Path, settings: BenchmarkSettings) -> Results:
    """Return the results for one disk. Contention and table size need the real one."""
    results = {"about": describe_storage(directory)}
    print_section(f"{name}: storage", results["about"])

    results["calls"] = measure_overhead(directory, settings)
    title = f"{name}: call time divided by that of hand-written SQL (lower is better)"
    print_section(title, results["calls"])

    results["peers"] = measure_peers(directory, settings)
    title = f"{name}: time of other locks divided by that of leases.py (above 1 is slower)"
    print_section(title, results["peers"])
    if name != "disk":
        return results

    results["contention"] = measure_contention(directory, settings)
    title = f"{name}: contention among {PROCESSES} processes for {settings.contention_seconds:g} s"
    print_section(title, results["contention"])

    results["growth"] = measure_table_size(directory, settings)
    title = f"{name}: large-table time divided by small-table time (lower is better)"
    print_section(title, results["growth"])
    return results


def measure_startup(settings: BenchmarkSettings) -> Results:
    """Compare the time to import leases.py with the time to import sqlite3, which it requires."""
    times: dict[str, list[float]] = {"leases": [], "sqlite3": []}
    with tempfile.TemporaryDirectory(prefix="leases-bench-") as cache:
        environment = {**os.environ, "PYTHONPYCACHEPREFIX": cache, "PYTHONDONTWRITEBYTECODE": ""}
        for round_number in range(settings.startup_rounds + 1):
            for module in times:
                command = [sys.executable, "-c", f"import {module}"]
                started = time.perf_counter()
                subprocess.run(command, cwd=PROJECT, env=environment, check=True)
                if round_number > 0:  # the first round fills the bytecode cache
                    times[module].append(time.perf_counter() - started)
    ratio = compare_times(times["leases"], times["sqlite3"])
    return {"import leases, relative to import sqlite3": ratio}


def print_tables(path: str) -> None:
    """Print saved results as the Markdown blocks of the READMEs."""
    results = json.loads(Path(path).read_text(encoding="utf-8"))
    for file_blocks in blocks(results).values():
        for name, block in file_blocks.items():
            print(f"<!-- begin {name} -->\n{block}\n<!-- end {name} -->\n")


def check_readmes(path: str) -> int:
    """Compare the READMEs with saved results, and return the exit status."""
    results = json.loads(Path(path).read_text(encoding="utf-8"))
    if outdated := update_blocks(blocks(results), write=False):
        for block in outdated:
            print(f"out of date: {block}")
        return 1
    print(f"the READMEs match {path}")
    return 0


def print_section(title: str, results: Results) -> None:
    """Print a title, followed by one line per result."""
    print(f"\n{title}")
    for name, result in results.items():
        if isinstance(result, dict):
            line = ", ".join(f"{display(key)} = {display(value)}" for key, value in result.items())
        else:
            line = display(result)
        print(f"  {display(name)}: {line}", flush=True)


def display(value: object) -> str:
    """Format a key or value of the JSON results for the console."""
    formatted = format_value(value)
    return LABELS.get(formatted, formatted).replace("left out:", "skipped:")


if __name__ == "__main__":
    sys.exit(main())

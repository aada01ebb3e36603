"""Test how lock libraries behave when a worker is paused or killed, or a server crashes.

    python3 -m benchmarks.survey                    # test all locks (about five minutes)
    python3 -m benchmarks.survey redis-py filelock  # test two locks
    python3 -m benchmarks.survey --check benchmarks/survey/recorded.json
    python3 -m benchmarks.survey filelock --output benchmarks/survey/recorded.json

Requires POSIX signals. Starts temporary servers on the loopback interface, and
skips any lock whose library or server is unavailable. benchmarks/survey/README.md
has the installation steps and the results.

Exit status:
    0  the tests completed and, with --check, match the recorded results
    1  a result differs from the record, or a control gave an unexpected result
    2  invalid arguments or results file, a test could not be completed, no lock
       was tested, or a lock recorded in the --check file was skipped
"""

import argparse
import json
import signal
import sys
import textwrap
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from typing import Final

from benchmarks.survey import controls, scenarios, sqlite_scenarios
from benchmarks.survey.locks import CATALOGUE, load
from benchmarks.survey.report import label, went_through
from benchmarks.survey.scenarios import Answers
from run_experiment import format_json
from tools import servers

AT_ONCE: Final = 5  # locks that are tested concurrently; the scenarios mostly wait
SHOWN: Final = {  # result key: column heading and width in the progress table
    "number": ("Token", 5),
    "zombie": ("Stale write", 11),
    "release": ("Stale release", 14),
    "extend": ("Stale renewal", 13),
    "told": ("Loss detection", 14),
    "holder": ("Freed after kill", 16),
    "two at once": ("Overlap", 8),
}
NAME: Final = max(map(len, CATALOGUE))  # width of the first column


def main() -> int:
    """Run the command line."""
    parser = argparse.ArgumentParser(
        prog="python3 -m benchmarks.survey",
        description=__doc__,
        epilog=textwrap.fill(f"Lock names: {', '.join(CATALOGUE)}", 80, break_on_hyphens=False),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "names",
        nargs="*",
        metavar="NAME",
        help="locks to test (default: all)",
    )
    parser.add_argument(
        "--check", type=Path, metavar="FILE", help="compare the results with those recorded in FILE"
    )
    parser.add_argument(
        "--output",
        type=Path,
        metavar="FILE",
        help="save the results to FILE as JSON, keeping its entries for other locks",
    )
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in CATALOGUE]:
        parser.error(f"unknown lock: {', '.join(unknown)} (see --help for the list)")
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        recorded = read(options.check) if options.check else None
        names = options.names or list(CATALOGUE)
        found, trouble = run_all(names)
        for name, why in trouble.items():
            print(f"{name}: {why}")
        wrong = controls.wrong({name: found[name]["answers"] for name in found})
        if options.output:
            write(options.output, found)
        if recorded is not None:
            wrong += differences(recorded, found)
    except (OSError, ValueError) as error:
        print(f"benchmarks.survey: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    for line in wrong:
        print(line)
    return say(wrong, trouble, recorded, found)


def say(wrong: list[str], trouble: dict[str, str], recorded: Answers | None, found: Answers) -> int:
    """Print the last line, and answer the exit status."""
    failed = [name for name, why in trouble.items() if why.startswith("failed")]
    missing = [name for name in trouble if recorded is not None and name in recorded]
    if wrong:
        print(f"FAILED: {len(wrong)} unexpected result(s)")
        return 1
    if failed or missing or not found:
        print(f"INCOMPLETE: could not test {', '.join(trouble) or 'any lock'}")
        return 2
    comparison = "; all results match the record" if recorded is not None else ""
    print(f"OK: tested {len(found)} lock(s){comparison}")
    return 0


def run_one(name: str) -> Answers:
    """Run the scenarios for one lock. Raise the same exceptions as `scenarios.run`."""
    found = scenarios.run(name)
    kind = load(name)
    if kind.on_file:
        # All lose it by the same steps, so that the control's are on record for all.
        sqlite_scenarios.run(name, found["answers"], {} if kind.stopped else found["lanes"])
    return found


def run_all(names: list[str]) -> tuple[Answers, dict[str, str]]:
    """Ask the locks, several at a time; their answers, and why any gave none."""
    found: Answers = {}
    trouble: dict[str, str] = {}
    kinds = {}
    for name in names:
        try:
            kinds[name] = load(name)
        except ImportError as error:
            trouble[name] = f"skipped: {error.name or error} is not installed"
    longest_first = sorted(kinds, key=lambda name: -kinds[name].limit)
    print(row("Lock", [heading for heading, _ in SHOWN.values()]))
    with ThreadPoolExecutor(AT_ONCE) as pool:
        futures = {pool.submit(run_one, name): name for name in longest_first}
        try:
            for future in as_completed(futures):
                name = futures[future]
                try:
                    found[name] = future.result()
                except servers.ServerError as error:
                    trouble[name] = f"skipped: {error}"
                except scenarios.ScenarioError as error:
                    trouble[name] = f"failed: {error}"
                print(line(name, found.get(name)), flush=True)
        except BaseException:
            pool.shutdown(wait=False, cancel_futures=True)
            scenarios.abandon()
            raise
    return {name: found[name] for name in CATALOGUE if name in found}, trouble


def line(name: str, answers: Answers | None) -> str:
    """Say in one line what a lock answered, below the questions."""
    if answers is None:
        return name
    return row(name, [label(key, answers["answers"].get(key, "-")) for key in SHOWN])


def row(name: str, cells: list[str]) -> str:
    """Align what is said of a lock."""
    wide = [cell.ljust(width) for cell, (_, width) in zip(cells, SHOWN.values(), strict=True)]
    return " ".join([name.ljust(NAME), *wide]).rstrip()


def differences(recorded: Answers, found: Answers) -> list[str]:
    """Name each answer that is not as on record, among the locks that were asked.

    The lanes only illustrate: an error may come by another name when a renewal was faster.
    """
    wrong = []
    for name, now in found.items():
        then = recorded.get(name)
        if then is None:
            wrong.append(f"{name}: no recorded results (add them with --output)")
            continue
        for part in ("title", "asked", "server", "promise", "page", "promises"):
            if then[part] != now[part]:
                wrong.append(f"{name}: {part}: got {now[part]!r}, recorded {then[part]!r}")
        for what in {**then["answers"], **now["answers"]}:
            before, after = then["answers"].get(what), now["answers"].get(what)
            if before != after:
                wrong.append(f"{name}: {what}: got {after!r}, recorded {before!r}")
    return wrong


def read(path: Path) -> Answers:
    """Read answers on record; raises ValueError, naming the file, if it holds none."""
    try:
        found = json.loads(path.read_text(encoding="utf-8"))
    except ValueError as error:
        raise ValueError(f"{path}: invalid JSON: {error}") from None
    if not isinstance(found, dict) or not all(isinstance(each, dict) for each in found.values()):
        raise ValueError(f"{path}: expected a JSON object that maps lock names to results")
    return found


def write(path: Path, found: Answers) -> None:
    """Put answers on record, with the lanes that are drawn; the other locks' stay."""
    every = (read(path) if path.exists() else {}) | found
    record = {name: every[name] for name in CATALOGUE if name in every}
    for lock in record.values():
        lock["lanes"] = went_through(lock)
    path.write_text(format_json(record) + "\n", encoding="utf-8")


if __name__ == "__main__":
    sys.exit(main())

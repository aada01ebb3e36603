#!/usr/bin/env python3
# /// script
# requires-python = ">=3.10"
# dependencies = ["cosmic-ray>=8.4"]
# ///
"""Run mutation tests on the library and on the experiment's checks.

    python3 tools/mutants.py                            test all mutants
    python3 tools/mutants.py leases.py                  test the mutants of the given files
    python3 tools/mutants.py --again FILE               retest the mutants named in FILE
    python3 tools/mutants.py --sample SEED --seconds N  test random mutants for N seconds

Requires cosmic-ray, which generates most mutants; mutations.py generates the rest. Each mutant is
applied to a copy of the project. It is killed if a test fails or takes ten times as long as usual
(at least 5 seconds). Tests that killed another mutant in the same function run first, followed by
tests that call that function, with fast tests before slow ones.

surviving_mutants.txt lists harmless mutants, grouped by reason. They are skipped unless you pass
`--again tools/surviving_mutants.txt`.

The exit status is 1 if an unlisted mutant survives, no mutant is tested, or a mutant in
surviving_mutants.txt is killed or no longer exists.
"""

from __future__ import annotations

import argparse
import ast
import compileall
import json
import os
import queue
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import warnings
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from py_compile import PycInvalidationMode
from typing import Final, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from experiment.adapters.stores import ram_disk
from tools.mutations import Mutant, generate_mutants

PROJECT: Final = Path(__file__).resolve().parent.parent
FILES: Final = (
    "leases.py",
    "run_experiment.py",
    "experiment/checker/properties.py",
    "experiment/report/outcomes.py",
    "experiment/report/terminal.py",
)
SURVIVORS_FILE: Final = PROJECT / "tools" / "surviving_mutants.txt"
RAM_DISK: Final = ram_disk()
# Some tests mount a file system when run as root. A private mount namespace removes the mount even
# if the test is killed.
UNSHARE: Final = ("unshare", "--mount") if shutil.which("unshare") and os.geteuid() == 0 else ()
TEST_FAILED: Final = 3  # an exit status of RUNNER_PROGRAM
BASELINE_TIMEOUT_SECONDS: Final = 600.0
MIN_TIMEOUT_SECONDS: Final = 5.0
TIMEOUT_FACTOR: Final = 10
FAST_TEST_SECONDS: Final = 0.2
PROGRESS_INTERVAL: Final = 100  # mutants

DISCOVERY_PROGRAM: Final = """
import test_leases
from tests.support.runner import Loader, each_test

for test in each_test(Loader().loadTestsFromModule(test_leases)):
    print(test.id())
"""
# Runs the tests in tests.json until one fails or times out, and writes a RunRecord for each test
# that finishes. It exits through os._exit, because a test may leave threads running.
RUNNER_PROGRAM: Final = f"""
import faulthandler, json, os, sys, threading, time

faulthandler.dump_traceback_later(60, exit=True)  # a mutant can hang during import
import test_leases
from tests.support.runner import forget_main, run_apart

forget_main()
with open("tests.json") as file:
    profile, tests = json.load(file)
records = open("records.jsonl", "w")
called = set()

def record_call(frame, *_):
    called.add(os.path.basename(frame.f_code.co_filename) + " " + frame.f_code.co_name)

for name, timeout in tests:
    called.clear()
    if profile:
        threading.setprofile(record_call)
        sys.setprofile(record_call)
    for _ in range(2):  # some tests depend on timing, so retry a failure once
        faulthandler.dump_traceback_later(timeout, exit=True)
        started = time.perf_counter()
        outcome, _ = run_apart(name)
        seconds = time.perf_counter() - started
        sys.setprofile(None)
        threading.setprofile(None)
        failed = outcome in ("addError", "addFailure")
        if not failed:
            break
    print(json.dumps([name, seconds, list(called)]), file=records, flush=True)
    if failed:
        os._exit({TEST_FAILED})
os._exit(0)
"""


class RunRecord(NamedTuple):
    """The duration of a test and, if it was profiled, its calls as "FILENAME FUNCTION"."""

    name: str
    seconds: float
    called: list[str]


class ProjectCopy:
    """A copy of the project in which tests run against one mutant at a time."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    @classmethod
    def create(cls, directory: Path) -> ProjectCopy:
        """Copy the project to `directory`, and compile it."""
        shutil.copytree(PROJECT, directory, ignore=shutil.ignore_patterns(".*", "__pycache__"))
        # Validate bytecode by hash: a mutation may change neither the size nor the timestamp.
        compileall.compile_dir(
            directory, quiet=2, invalidation_mode=PycInvalidationMode.CHECKED_HASH
        )
        return cls(directory)

    def discover_tests(self) -> list[str]:
        """Return the names of all tests in the default suite."""
        command = [sys.executable, "-B", "-c", DISCOVERY_PROGRAM]
        output = subprocess.check_output(
            command, cwd=self.directory, text=True, timeout=BASELINE_TIMEOUT_SECONDS
        )
        return output.splitlines()

    def run(
        self, tests: list[tuple[str, float]], profile: bool = False
    ) -> tuple[int, list[RunRecord]]:
        """Run (name, timeout) pairs until a test fails. Return the exit status and the records."""
        (self.directory / "tests.json").write_text(json.dumps([profile, tests]))
        records = self.directory / "records.jsonl"
        records.write_text("")
        with tempfile.TemporaryDirectory(dir=RAM_DISK, ignore_cleanup_errors=True) as temporary:
            process = subprocess.Popen(
                [*UNSHARE, sys.executable, "-c", RUNNER_PROGRAM],
                cwd=self.directory,
                env={**os.environ, "TMPDIR": temporary, "PYTHONDONTWRITEBYTECODE": "1"},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
            try:
                status = process.wait()
            finally:
                with suppress(ProcessLookupError):  # also kill the tests' child processes
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        return status, [RunRecord(*json.loads(line)) for line in records.read_text().splitlines()]


class MutantTester:
    """Runs the suite against mutants, starting with the tests most likely to kill each one."""

    def __init__(self, copies: list[ProjectCopy], pool: Executor) -> None:
        """Time and profile every test on the unmodified code."""
        self._idle_copies = queue.SimpleQueue[ProjectCopy]()
        self._seconds: dict[str, float] = {}
        self._called: dict[str, set[str]] = {}
        # The tests that killed the most recent mutants.
        self._fast_killers = deque[str](maxlen=20)
        self._slow_killers = deque[str](maxlen=1)
        self._killers_by_scope = defaultdict[tuple[str, str], deque[str]](lambda: deque(maxlen=3))
        names = copies[0].discover_tests()
        futures = [
            pool.submit(self._measure_baseline, copy, names[index :: len(copies)])
            for index, copy in enumerate(copies)
        ]
        for future in futures:
            future.result()

    def test(self, mutant: Mutant) -> str:
        """Return "killed by TEST", "survived", or "broken" if the mutant does not compile."""
        try:
            compile(mutant.source, mutant.file, "exec")
        except SyntaxError:
            return "broken"
        remaining = self._prioritize_tests(mutant)
        retried = None
        with self._apply(mutant) as copy:
            while True:
                status, records = copy.run([(name, self._timeout(name)) for name in remaining])
                remaining = remaining[len(records) :]
                if status == TEST_FAILED or not remaining or remaining[0] == retried:
                    break
                retried = remaining[0]  # it timed out or crashed; retry it once
        if status == TEST_FAILED:
            killer = records[-1]
            self._remember_killer(mutant, killer)
            return f"killed by {killer.name}"
        if status == 0 and not remaining:
            return "survived"
        culprit = remaining[0] if remaining else "the process"
        return f"killed by {culprit}, which timed out or crashed"

    def _measure_baseline(self, copy: ProjectCopy, names: list[str]) -> None:
        tests = [(name, BASELINE_TIMEOUT_SECONDS) for name in names]
        status, records = copy.run(tests, profile=True)
        unfinished = names[len(records) :]
        if status != 0 or unfinished:
            if status == TEST_FAILED:
                culprit = records[-1].name
            else:
                culprit = unfinished[0] if unfinished else "the process"
            raise SystemExit(f"mutants.py: {culprit} fails on the unmodified code")
        for record in records:
            self._seconds[record.name] = record.seconds
            self._called[record.name] = set(record.called)
        self._idle_copies.put(copy)

    def _prioritize_tests(self, mutant: Mutant) -> list[str]:
        affected = {f"{Path(mutant.file).name} {name}" for name in affected_functions(mutant)}
        scope_killers = self._killers_by_scope[mutant.file, mutant.scope]
        return sorted(
            self._seconds,
            key=lambda name: (
                name not in scope_killers,
                affected.isdisjoint(self._called[name]),
                name not in self._fast_killers and name not in self._slow_killers,
                self._seconds[name],
            ),
        )

    def _timeout(self, name: str) -> float:
        return max(MIN_TIMEOUT_SECONDS, TIMEOUT_FACTOR * self._seconds[name])

    def _remember_killer(self, mutant: Mutant, killer: RunRecord) -> None:
        self._killers_by_scope[mutant.file, mutant.scope].append(killer.name)
        if killer.seconds < FAST_TEST_SECONDS:
            self._fast_killers.append(killer.name)
        else:
            self._slow_killers.append(killer.name)

    @contextmanager
    def _apply(self, mutant: Mutant) -> Iterator[ProjectCopy]:
        """Apply a mutant to an idle copy for the duration of the block."""
        copy = self._idle_copies.get()
        path = copy.directory / mutant.file
        original = path.read_text()
        try:
            path.write_text(mutant.source)
            yield copy
        finally:
            path.write_text(original)
            self._idle_copies.put(copy)


def main() -> int:
    """Test the selected mutants, print unexpected results, and return the exit status."""
    options = parse_arguments()
    started = time.monotonic()
    warnings.simplefilter("error", SyntaxWarning)  # `is` with a literal counts as a broken mutant
    harmless = parse_survivors(SURVIVORS_FILE.read_text())
    files = tuple(options.file or FILES)
    mutants = []
    for file in files:
        mutants += generate_mutants(file, (PROJECT / file).read_text())
    names = {mutant.name for mutant in mutants}
    obsolete = [name for name in harmless if name.startswith(files) and name not in names]
    for name in sorted(obsolete):
        print(f"listed in surviving_mutants.txt, but no longer exists: {name}")

    if options.again:
        requested = options.again.read_text()
        selected = [mutant for mutant in mutants if mutant.name in requested]
    else:
        selected = [mutant for mutant in mutants if mutant.name not in harmless]
    if options.sample:
        random.Random(options.sample).shuffle(selected)

    counts = Counter[str]()
    results = run_mutants(selected, options.jobs, options.seconds)
    for number, (mutant, result) in enumerate(results, 1):
        outcome, _, _ = result.partition(" by ")
        counts[outcome] += 1
        is_listed = mutant.name in harmless
        if (outcome == "killed" and is_listed) or (outcome == "survived" and not is_listed):
            counts["unexpected"] += 1
            message = f"listed in surviving_mutants.txt, but {result}" if is_listed else result
            print(f"{message}, line {mutant.line}: {mutant.name}", flush=True)
        if number % PROGRESS_INTERVAL == 0 and outcome != "skipped":
            minutes = (time.monotonic() - started) / 60
            progress = f"tested {number} of {len(selected)} mutants in {minutes:.0f} min"
            print(progress, file=sys.stderr, flush=True)
    tested = counts["killed"] + counts["survived"]
    print(
        f"tested {tested:,} of {len(mutants) - counts['broken']:,} mutants in "
        f"{(time.monotonic() - started) / 60:.0f} min: {counts['killed']:,} killed, "
        f"{counts['survived']:,} survived; {len(harmless):,} listed as harmless"
    )
    return 1 if counts["unexpected"] or obsolete or not tested else 0


def run_mutants(mutants: list[Mutant], jobs: int, seconds: float) -> Iterator[tuple[Mutant, str]]:
    """Yield each mutant with its result, which is "skipped" once `seconds` have passed."""
    with (
        tempfile.TemporaryDirectory(prefix="mutants-", dir=RAM_DISK) as directory,
        ThreadPoolExecutor(jobs) as pool,
    ):
        copies = [ProjectCopy.create(Path(directory, str(number))) for number in range(jobs)]
        tester = MutantTester(copies, pool)
        deadline = time.monotonic() + seconds

        def test_or_skip(mutant: Mutant) -> tuple[Mutant, str]:
            if time.monotonic() > deadline:
                return mutant, "skipped"
            return mutant, tester.test(mutant)

        yield from pool.map(test_or_skip, mutants)


def affected_functions(mutant: Mutant) -> set[str]:
    """Return the names of the functions that contain the mutation or use a mutated constant."""
    if mutant.scope != "module":
        return {mutant.scope.split(".")[-1]}
    tree = ast.parse((PROJECT / mutant.file).read_text(encoding="utf-8"))
    constants: set[str] = set()
    for node in tree.body:  # one pass is enough, because a constant depends only on earlier ones
        if not isinstance(node, (ast.Assign, ast.AnnAssign)):
            continue
        is_mutated = node.lineno <= mutant.line <= (node.end_lineno or 0)
        if is_mutated or names_in(node) & constants:
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            for target in targets:
                constants |= names_in(target)
    functions = (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef))
    return {function.name for function in functions if names_in(function) & constants}


def names_in(tree: ast.AST) -> set[str]:
    """Return the variable names that occur in a syntax tree."""
    return {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}


def parse_arguments() -> argparse.Namespace:
    """Parse and validate the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "file",
        nargs="*",
        metavar="FILE",
        help=f"files to mutate (default: all): {', '.join(FILES)}",
    )
    parser.add_argument(
        "--again", type=Path, metavar="FILE", help="test only the mutants named in FILE"
    )
    parser.add_argument(
        "--sample", default="", metavar="SEED", help="shuffle the mutants with SEED"
    )
    parser.add_argument(
        "--seconds",
        type=float,
        default=float("inf"),
        help="start no more mutants after this many seconds (default: no limit)",
    )
    parser.add_argument(
        "--jobs",
        type=int,
        default=2 * (os.cpu_count() or 1),
        help="mutants to test in parallel (default: twice the number of CPUs)",
    )
    options = parser.parse_args()
    if unknown := set(options.file) - set(FILES):
        parser.error(f"cannot mutate {', '.join(sorted(unknown))} (choose from {', '.join(FILES)})")
    return options


def parse_survivors(text: str) -> dict[str, str]:
    """Map each indented mutant name in surviving_mutants.txt to the reason above it."""
    reasons = {}
    reason = ""
    for line in text.splitlines():
        if line.startswith(" "):
            reasons[line.strip()] = reason
        else:
            reason = line
    return reasons


if __name__ == "__main__":
    sys.exit(main())

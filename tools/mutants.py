#!/usr/bin/env python3
# /// script
# requires-python = ">=3.10"
# dependencies = ["cosmic-ray>=8.4"]
# ///
"""Run mutation tests on the library and on the experiment's checks.

    python3 tools/mutants.py                            test all mutants
    python3 tools/mutants.py experiment/checker/properties.py   test the mutants of the given files
    python3 tools/mutants.py --again FILE               retest the mutants named in FILE
    python3 tools/mutants.py --sample SEED --seconds N  test random mutants for N seconds

Requires cosmic-ray, which generates most mutants; mutations.py generates the rest. Each mutant is
applied to a copy of the project. It is killed if a test fails or takes ten times as long as usual
(at least 5 seconds). Tests that killed another mutant in the same function run first, followed by
tests that call that function, with fast tests before slow ones.

surviving_mutants.txt lists harmless mutants, grouped by reason. They are skipped unless you pass
`--again tools/surviving_mutants.txt`.

The exit status is 1 if an unlisted mutant survives, no mutant is tested, or a mutant in surviving_mutants.txt
is killed or no longer exists.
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
from collections.abc import Iterable
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from py_compile import PycInvalidationMode
from typing import Any, Final

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from experiment.adapters.stores import memory
from tools.mutations import Mutant, mutants

HERE: Final = Path(__file__).resolve().parent
PROJECT: Final = HERE.parent
FILES: Final = (
    "leases.py",
    "run_experiment.py",
    "experiment/checker/properties.py",
    "experiment/report/outcomes.py",
    "experiment/report/terminal.py",
)
UNSEEN: Final = HERE / "surviving_mutants.txt"
RAM: Final = memory()
# Some tests mount a file system, if they may; of one that is killed, it is gone with its namespace.
APART: Final = ("unshare", "--mount") if shutil.which("unshare") and os.geteuid() == 0 else ()
FAILED: Final = 3  # how the process ends in which a test has failed
LEAST: Final = 5.0  # seconds that a test may take at least; ten times its usual, if that is more

# Runs tests, each within its seconds, until one fails; notes how long each took, and, where it is
# asked for, which functions it has called.
TRY: Final = f"""
import faulthandler, json, os, sys, threading, time
faulthandler.dump_traceback_later(60, exit=True)
import test_leases
from tests.support import runner as running
running.forget_main()
(watched, tests), notes, called = json.load(open("tests.json")), open("notes", "w"), set()
def watch(frame, *_):
    called.add(os.path.basename(frame.f_code.co_filename) + " " + frame.f_code.co_name)
if not tests:
    every = running.Loader().loadTestsFromModule(test_leases)
    json.dump([test.id() for test in running.each_test(every)], notes)
for name, limit in tests:
    called.clear()
    if watched:
        threading.setprofile(watch)
        sys.setprofile(watch)
    for _ in range(2):  # some tests go by real time, and have a second try
        faulthandler.dump_traceback_later(limit, exit=True)
        began = time.perf_counter()
        how, _ = running.run_apart(name)
        seconds = time.perf_counter() - began
        sys.setprofile(None)
        threading.setprofile(None)
        if how not in ("addError", "addFailure"):
            break
    print(json.dumps((name, seconds, [*called])), file=notes, flush=True)
    if how in ("addError", "addFailure"):
        os._exit({FAILED})  # whatever thread a test has left
notes.close()
os._exit(0)
"""


class Copy:
    """A copy of the project, in which one mistake at a time is made."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        shutil.copytree(PROJECT, folder, ignore=shutil.ignore_patterns(".*", "__pycache__"))
        # Known by their content, since a mistake can leave a file's size and second as they were.
        checked = PycInvalidationMode.CHECKED_HASH
        compileall.compile_dir(folder, quiet=2, invalidation_mode=checked)

    def run(
        self, tests: Iterable[tuple[str, float]], watched: bool = False
    ) -> tuple[int, list[Any]]:
        """Run tests until one fails; give the exit status, and what was noted."""
        self.folder.joinpath("tests.json").write_text(json.dumps([watched, [*tests]]))
        notes = self.folder / "notes"
        notes.write_text("")
        with tempfile.TemporaryDirectory(dir=RAM, ignore_cleanup_errors=True) as temporary:
            process = subprocess.Popen(
                [*APART, sys.executable, "-c", TRY],
                cwd=self.folder,
                env={**os.environ, "TMPDIR": temporary, "PYTHONDONTWRITEBYTECODE": "1"},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
            try:
                status = process.wait()
            finally:
                with suppress(ProcessLookupError):  # what the tests have started, too
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        return status, [json.loads(line) for line in notes.read_text().splitlines()]


class Trial:
    """The tests, the fast ones first, put to one mutant after the other."""

    def __init__(self, copies: list[Copy], pool: Executor) -> None:
        """Time each test on the project as it is."""
        self._free = queue.SimpleQueue[Copy]()
        ((names,),) = copies[0].run([])[1:]
        shares = [names[nth :: len(copies)] for nth in range(len(copies))]
        self._seconds: dict[str, float] = {}
        self._called: dict[str, set[str]] = {}

        def measured(copy: Copy, share: list[str]) -> None:
            status, noted = copy.run(((name, 600.0) for name in share), watched=True)
            for name, seconds, called in noted:
                self._seconds[name], self._called[name] = seconds, {*called}
            if status or len(noted) < len(share):
                name = [*share, "the process"][len(noted) - (status == FAILED)]
                raise SystemExit(f"mutants.py: {name} fails on the unmodified code")
            self._free.put(copy)

        for _ in pool.map(measured, copies, shares):
            pass
        # The tests that have seen the mistakes before; many of the fast ones, and a slow one.
        self._latest, self._slow = deque[str](maxlen=20), deque[str](maxlen=1)
        self._beside = defaultdict[str, deque[str]](lambda: deque(maxlen=3))  # in one function

    def judge(self, mutant: Mutant) -> str:
        """Return "killed by TEST", "survived", or "broken" if the mutant does not compile."""
        try:
            compile(mutant.source, mutant.file, "exec")
        except SyntaxError:
            return "broken"
        users = {f"{Path(mutant.file).name} {name}" for name in concerned(mutant)}
        beside = self._beside[mutant.name.partition(":")[0]]
        tests = sorted(
            self._seconds,
            key=lambda name: (
                name not in beside,
                not users & self._called[name],
                name not in self._latest and name not in self._slow,
                self._seconds[name],
            ),
        )
        copy = self._free.get()
        changed = copy.folder / mutant.file
        before = changed.read_text()
        try:
            changed.write_text(mutant.source)
            left, late = [(name, max(LEAST, 10 * self._seconds[name])) for name in tests], ""
            while True:
                status, noted = copy.run(left)
                left = left[len(noted) :]
                if status == FAILED or not left or left[0][0] == late:
                    break
                late = left[0][0]  # it has a second try
        finally:
            changed.write_text(before)
            self._free.put(copy)
        if status == 0 and not left:
            return "survived"
        if status != FAILED:
            return f"killed by {left[0][0] if left else 'the process'}, which timed out or crashed"
        name, seconds, _ = noted[-1]
        beside.append(name)
        (self._latest if seconds < 0.2 else self._slow).append(name)
        return f"killed by {name}"


def main() -> int:
    """Try what was asked for; tell what no test has seen, and how many there were."""
    options, began = parse(), time.monotonic()
    warnings.simplefilter("error", SyntaxWarning)  # to compile `is` with a literal is none
    listed = explained(UNSEEN.read_text())
    files = options.file or FILES
    every = [one for file in files for one in mutants(file, PROJECT.joinpath(file).read_text())]
    gone = {name for name in listed if name.startswith(tuple(files))} - {one.name for one in every}
    for name in sorted(gone):
        print(f"listed in surviving_mutants.txt, but no longer exists: {name}")
    if options.again:
        text = options.again.read_text()
        wanted = [one for one in every if one.name in text]
    else:
        wanted = [one for one in every if one.name not in listed]
    if options.sample:
        random.Random(options.sample).shuffle(wanted)
    counts = Counter[str]()
    with ExitStack() as ending:
        folder = Path(ending.enter_context(tempfile.TemporaryDirectory(prefix="mutants-", dir=RAM)))
        pool = ending.enter_context(ThreadPoolExecutor(options.jobs))
        trial = Trial([Copy(folder / str(number)) for number in range(options.jobs)], pool)
        until = time.monotonic() + options.seconds

        def judge(mutant: Mutant) -> tuple[Mutant, str]:
            """Try one, if there is time."""
            return mutant, "late" if time.monotonic() > until else trial.judge(mutant)

        for number, (mutant, what) in enumerate(pool.map(judge, wanted), 1):
            counts[what.partition(" by ")[0]] += 1
            known = mutant.name in listed
            if what.startswith("killed") if known else what == "survived":
                counts["wrong"] += 1
                told = f"listed in surviving_mutants.txt, but {what}" if known else what
                print(f"{told}, line {mutant.line}: {mutant.name}", flush=True)
            if number % 100 == 0 and what != "late":
                minutes = (time.monotonic() - began) / 60
                print(
                    f"tested {number} of {len(wanted)} mutants in {minutes:.0f} min",
                    file=sys.stderr,
                    flush=True,
                )
    tried = counts["killed"] + counts["survived"]
    print(
        f"tested {tried:,} of {len(every) - counts['broken']:,} mutants in "
        f"{(time.monotonic() - began) / 60:.0f} min: {counts['killed']:,} killed, "
        f"{counts['survived']:,} survived; {len(listed):,} listed as harmless"
    )
    return 1 if counts["wrong"] or gone or not tried else 0


def concerned(mutant: Mutant) -> set[str]:
    """Name the functions that have the changed line, or use what it defines for the module."""
    scope = mutant.name.removeprefix(f"{mutant.file} ").partition(":")[0]
    if scope != "module":
        return {scope.rpartition(".")[2]}
    tree = ast.parse(PROJECT.joinpath(mutant.file).read_text(encoding="utf-8"))
    changed = set[str]()
    for node in tree.body:  # each stands on those before it
        if isinstance(node, (ast.Assign, ast.AnnAssign)) and (
            node.lineno <= mutant.line <= (node.end_lineno or 0) or uses(node, changed)
        ):
            places = node.targets if isinstance(node, ast.Assign) else [node.target]
            changed |= {
                one.id for place in places for one in ast.walk(place) if isinstance(one, ast.Name)
            }
    functions = (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef))
    return {function.name for function in functions if uses(function, changed)}


def uses(node: ast.AST, names: set[str]) -> bool:
    """Tell whether a piece of Python reads one of these names."""
    return any(isinstance(one, ast.Name) and one.id in names for one in ast.walk(node))


def parse() -> argparse.Namespace:
    """Read the command line."""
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
    if wrong := {*options.file} - {*FILES}:
        parser.error(f"cannot mutate {', '.join(sorted(wrong))} (choose from {', '.join(FILES)})")
    return options


def explained(text: str) -> dict[str, str]:
    """Read surviving_mutants.txt: a reason, and under it, indented, the mistakes that it explains."""
    found, reason = dict[str, str](), ""
    for line in text.splitlines():
        if line.startswith(" "):
            found[line.strip()] = reason
        else:
            reason = line
    return found


if __name__ == "__main__":
    sys.exit(main())

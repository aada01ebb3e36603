"""The --soak option: run random call sequences, and minimize the first one that fails."""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Callable
from contextlib import ExitStack
from random import Random
from typing import Any

from experiment.adapters import process
from experiment.adapters.jsonl import last_said
from experiment.adapters.stores import load_store
from experiment.checker.capabilities import lacking
from experiment.report.terminal import progress
from tests.conformance.comparison import Difference, Real, difference
from tests.conformance.sequences import CALLS, Program, drawn, shrink

MINUTE = 60
MADE_OF = {  # what the calls consist of that are none of a store's own
    "take_over": "sink.get claim above seal release",
    "reconcile": "leases.rows sink.rows advance seal",
    "get": "leases.get sink.get",
    "rows": "leases.rows sink.rows",
}


def calls_of(store: Any) -> list[str]:
    """Return the calls that a store can make."""
    lacks = {*lacking(store)}
    return [call for call in CALLS if not lacks & {call, *MADE_OF.get(call, "").split()}]


def soak(name: str, seconds: float, seed: int, clock: Callable[[], float] = time.monotonic) -> int:
    """Run programs until the time is up or one differs; return the exit status.

    Each program has a seed of its own, the one after the last one's, so that the seed of a program
    that differs brings back this very one, as the first.
    """
    store = load_store(name)
    for call, reason in lacking(store).items():
        print(f"skipped: {call} ({reason})")
    print(f"seed {seed}", flush=True)
    began, shown, programs, calls = clock(), 0.0, 0, 0
    with ExitStack() as ending:
        real = ending.enter_context(Real(store))
        while (lasted := clock() - began) < seconds:
            program = drawn(Random(seed + programs), calls_of(store))
            if programs and not real.empty():
                ending.close()
                real = ending.enter_context(Real(store))
            found = difference(program, real)
            if found:
                progress("")
                report(name, seed + programs, program, found)
                return 1
            programs, calls = programs + 1, calls + len(program)
            told = f"{programs} sequences, {calls} calls in {lasted:.0f} s"
            progress(told)
            if lasted - shown >= MINUTE:
                shown = lasted
                progress("")
                print(told, flush=True)
    progress("")
    print(
        f"{programs} sequences, {calls} calls in {lasted:.1f} s, "
        f"{programs / lasted:.1f} sequences and {calls / lasted:.0f} calls per second: passed"
    )
    return 0


def report(name: str, seed: int, program: Program, found: Difference) -> None:
    """Shrink a program that differs, each try in new places, and print it to be run again."""
    store = load_store(name)

    def again(program: Program) -> Difference | None:
        """Try it in new places."""
        with Real(store) as real:
            return difference(program, real)

    print(f"seed {seed}: the store differs from the reference model at call {len(found.lines)}")
    if again(program):
        program = shrink(program[: len(found.lines)], lambda program: again(program) is not None)
        found = again(program) or found
        print(f"minimized counterexample (length {len(program)}):\n")
    else:
        print("the failure did not recur on a fresh store, so the sequence was not minimized:\n")
    print(written(name, found))
    print(*last_said(), sep="\n")
    more = f" --store {name}" if name else ""
    if name == process.__name__:
        more = f" --process {shlex.quote(os.environ['LEASES_PROCESS'])}"
    print(f"\nto reproduce: python3 test_leases.py --soak 1 --seed {seed}{more}")


def written(name: str, found: Difference) -> str:
    """Return a program that differs as Python to be run again, with what each call answered."""
    start = f"from tests.conformance.comparison import named; globals().update(named({name!r}))"
    if name == process.__name__:
        start = (
            f"import os; os.environ['LEASES_PROCESS'] = {os.environ['LEASES_PROCESS']!r}\n{start}"
        )
    lines = [f"{line}  # {answer}" for line, answer in zip(found.lines, found.answers, strict=True)]
    return "\n".join([start, *lines, f"# expected: {found.expected}"])

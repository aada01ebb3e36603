"""The --soak option: run random call sequences, and minimize the first one that fails."""

import os
import shlex
import time
from collections.abc import Callable
from contextlib import ExitStack
from random import Random
from typing import Any

from experiment.adapters import process
from experiment.adapters.jsonl import format_recent_exchanges
from experiment.adapters.stores import load_store
from experiment.checker.capabilities import unsupported_operations
from experiment.report.terminal import show_progress
from tests.conformance.comparison import Difference, StoreHarness, first_difference
from tests.conformance.sequences import CALLS, Program, random_program, shrink

LOG_INTERVAL_SECONDS = 60
REQUIRED_OPERATIONS = {  # the store operations that each composite call uses
    "take_over": "sink.get claim above seal release",
    "reconcile": "leases.rows sink.rows advance seal",
    "get": "leases.get sink.get",
    "rows": "leases.rows sink.rows",
}


def supported_calls(store: Any) -> list[str]:
    """Return the names in `CALLS` that a store supports."""
    unsupported = set(unsupported_operations(store))
    calls = []
    for call in CALLS:
        operations = REQUIRED_OPERATIONS.get(call, "").split()
        if call not in unsupported and unsupported.isdisjoint(operations):
            calls.append(call)
    return calls


def soak(name: str, seconds: float, seed: int, clock: Callable[[], float] = time.monotonic) -> int:
    """Run random programs until the time is up or one fails. Return the exit status.

    The programs use consecutive seeds, so a run with the seed of a failure starts with that
    program.
    """
    store = load_store(name)
    for call, reason in unsupported_operations(store).items():
        print(f"skipped: {call} ({reason})")
    print(f"seed {seed}", flush=True)
    started = clock()
    last_logged = 0.0
    programs = 0
    calls = 0
    with ExitStack() as cleanup:
        harness = cleanup.enter_context(StoreHarness(store))
        while (elapsed := clock() - started) < seconds:
            program = random_program(Random(seed + programs), supported_calls(store))
            if programs and not harness.reset():
                cleanup.close()
                harness = cleanup.enter_context(StoreHarness(store))
            difference = first_difference(program, harness)
            if difference:
                show_progress("")
                report(name, seed + programs, program, difference)
                return 1
            programs += 1
            calls += len(program)
            summary = f"{programs} sequences, {calls} calls in {elapsed:.0f} s"
            show_progress(summary)
            if elapsed - last_logged >= LOG_INTERVAL_SECONDS:
                last_logged = elapsed
                show_progress("")
                print(summary, flush=True)
    show_progress("")
    print(
        f"{programs} sequences, {calls} calls in {elapsed:.1f} s, "
        f"{programs / elapsed:.1f} sequences and {calls / elapsed:.0f} calls per second: passed"
    )
    return 0


def report(name: str, seed: int, program: Program, difference: Difference) -> None:
    """Minimize a failing program and print how to reproduce it."""
    store = load_store(name)

    def rerun(program: Program) -> Difference | None:
        """Run the program on a fresh store."""
        with StoreHarness(store) as harness:
            return first_difference(program, harness)

    print(
        f"seed {seed}: the store differs from the reference model at call {len(difference.lines)}"
    )
    if rerun(program):
        program = shrink(
            program[: len(difference.lines)], lambda program: rerun(program) is not None
        )
        difference = rerun(program) or difference
        print(f"minimized counterexample (length {len(program)}):\n")
    else:
        print("the failure did not recur on a fresh store, so the sequence was not minimized:\n")
    print(format_reproducer(name, difference))
    print(*format_recent_exchanges(), sep="\n")
    store_option = f" --store {name}" if name else ""
    if name == process.__name__:
        store_option = f" --process {shlex.quote(os.environ['LEASES_PROCESS'])}"
    print(f"\nto reproduce: python3 test_leases.py --soak 1 --seed {seed}{store_option}")


def format_reproducer(name: str, difference: Difference) -> str:
    """Return a counterexample as a Python script, with each call's result in a comment."""
    setup = f"from tests.conformance.comparison import named; globals().update(named({name!r}))"
    if name == process.__name__:
        setup = (
            f"import os; os.environ['LEASES_PROCESS'] = {os.environ['LEASES_PROCESS']!r}\n{setup}"
        )
    lines = [
        f"{line}  # {result}"
        for line, result in zip(difference.lines, difference.results, strict=True)
    ]
    return "\n".join([setup, *lines, f"# expected: {difference.expected}"])

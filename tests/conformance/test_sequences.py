"""All short call sequences, and random longer ones, match the reference model."""

import atexit
import contextlib
import io
import itertools
import os
import re
import shutil
import subprocess
import sys
import tempfile
import types
import unittest
from collections.abc import Iterator
from random import Random
from typing import Any, ClassVar
from unittest import mock

import leases
from experiment.adapters.stores import ram_disk
from experiment.checker.capabilities import unsupported_operations
from leases import FencedSink, LeaseTable
from tests.conformance import broken_stores, soak
from tests.conformance.broken_stores import patch_target
from tests.conformance.comparison import (
    TABLE_NAMES,
    Difference,
    StoreHarness,
    evaluate,
    first_difference,
    new_oracle,
)
from tests.conformance.oracle import DATABASES, OracleState, Snapshot
from tests.conformance.sequences import (
    CALLS,
    Program,
    Step,
    enumerate_calls,
    random_program,
    shrink,
)
from tests.conformance.soak import format_reproducer, supported_calls
from tests.support import main, runner
from tests.support.core import PROJECT_ROOT, ScriptTest
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

SWAP_WORKERS = {"A": "B", "B": "A"}
SWAP_RESOURCES = {"r": "s", "s": "r"}
WRITING_CALLS = (
    "claim renew complete release advance write seal take_over reconcile guard together transaction"
)


@slow
class AllSequencesTest(unittest.TestCase):
    """Every call in every reachable state matches the oracle.

    A call's result and effect depend only on the databases, so this covers all sequences up to a
    given length. `RandomProgramsTest` would detect any other hidden state.
    """

    def explore(self, calls: list[str], depth: int) -> tuple[int, int, int]:
        """Search breadth-first. Return the numbers of distinct calls, states and calls executed.

        States that differ only in the names of workers or resources count once.
        """
        initial = new_oracle().state()
        seen = {initial}
        frontier = [initial]
        states = 1
        executed = 0
        for _ in range(depth):
            next_frontier = []
            for start in frontier:
                for state in self.compare_calls(calls, start):
                    executed += 1
                    if state not in seen:
                        seen.update(symmetric_states(state))
                        next_frontier.append(state)
                        states += 1
            frontier = next_frontier
        return len(calls), states, executed

    def compare_calls(self, calls: list[str], start: OracleState) -> Iterator[OracleState]:
        """Run each call from `start` on the store and on the oracle. Yield the resulting states."""
        oracle = new_oracle()
        current = oracle.state()
        # Each state gets new databases. Until a database is closed, Wine keeps a descriptor for
        # every `os.stat` of it, so one long search would use up those of all test processes.
        with StoreHarness() as harness:
            for line in calls:
                load_state(harness, current, start)
                oracle.set_state(start)
                actual = (evaluate(line, harness.namespace), harness.tables())
                expected = (evaluate(line, oracle.namespace), oracle.tables())
                if actual != expected:
                    self.fail(f"{line} in {start}: got {actual}, expected {expected}")
                current = oracle.state()
                yield current

    def test_all_pairs_of_calls_match(self) -> None:
        calls = enumerate_calls(f"{WRITING_CALLS} get rows copy put_back", resource="rs")
        self.assertEqual(self.explore(calls, depth=2), (282, 637, 7050))

    def test_all_sequences_of_five_lease_table_calls_match(self) -> None:
        calls = "claim renew complete release advance guard together"
        found = self.explore(enumerate_calls(calls, tick=(0, 1, 2), ttl=(1, 2)), depth=5)
        self.assertEqual(found, (168, 60, 10080))

    def test_sink_sequences_of_any_length_match(self) -> None:
        calls = enumerate_calls("write seal transaction", worker="A", epoch=(1, 2, 3), value="xy")
        self.assertEqual(self.explore(calls, depth=9), (33, 118, 33 * 118))

    def test_all_sequences_of_three_calls_with_restores_match(self) -> None:
        calls = "claim write take_over reconcile complete copy put_back"
        self.assertEqual(self.explore(enumerate_calls(calls, epoch=(1,)), depth=3), (46, 670, 4646))


def symmetric_states(state: OracleState) -> Iterator[OracleState]:
    """Yield a state and its variants with the workers, the resources or both swapped."""
    for names in ({}, SWAP_WORKERS, SWAP_RESOURCES, SWAP_WORKERS | SWAP_RESOURCES):
        yield OracleState(
            databases=tuple(swap_names(snapshot, names) for snapshot in state.databases),
            backups=tuple(swap_names(snapshot, names) for snapshot in state.backups),
        )


def swap_names(snapshot: Snapshot, names: dict[str, str]) -> Snapshot:
    def swap(rows):
        swapped = [tuple(names.get(field, field) for field in row) for row in rows]
        return tuple(sorted(swapped))

    return Snapshot(swap(snapshot.rows), swap(snapshot.documents))


def load_state(harness: StoreHarness, current: OracleState, target: OracleState) -> None:
    """Change the real databases and their backups from `current` to `target`."""
    contents = current.databases
    if current.backups != target.backups:
        load_databases(harness, contents, target.backups)
        harness.copy(*DATABASES)
        contents = target.backups
    load_databases(harness, contents, target.databases)


def load_databases(harness, current_snapshots, target_snapshots):
    """Rewrite the tables that differ, bypassing the library."""
    for name, current, target in zip(DATABASES, current_snapshots, target_snapshots, strict=True):
        connection = harness.connections[name]
        if current.rows != target.rows:
            replace_rows(connection, TABLE_NAMES[name], target.rows)
        if current.documents != target.documents:
            replace_rows(connection, "document", target.documents)


def replace_rows(connection, table, rows):
    connection.execute(f"DELETE FROM {table}")
    for row in rows:
        placeholders = ", ".join("?" * len(row))
        connection.execute(f"INSERT INTO {table} VALUES ({placeholders})", row)


class RandomProgramsTest(unittest.TestCase):
    """A fixed sample of the random programs that `--soak` runs."""

    OUTCOMES: ClassVar[dict[str, tuple[str, ...]]] = {
        "claim": ("Lease", "None", "raises OverflowError", "raises ValueError"),
        "renew": ("Lease", "None", "raises ValueError"),
        "complete": ("True", "False"),
        "release": ("True", "False"),
        "advance": ("True", "False"),
        "write": ("written", "replay", "conflict", "passed", "stale"),
        "seal": ("sealed", "replay", "stale"),
        "take_over": ("Lease", "None", "raises Crash", "raises OverflowError"),
        "reconcile": (r"\[\]", "'lease'", "'fence'", "'value'", "'exhausted'"),
        "guard": (r"\['.*'\]", "True", "False", "raises Crash", "LeaseLost"),
        "together": (r", True\]", r", False\]", "raises Crash"),
        "transaction": (r"\[None\]", r"\['.*'\]", "raises Crash", "raises Fenced"),
        "rows": (r"epoch=.*epoch=.*fence=.*fence=",),
    }

    @slow
    def test_random_programs_match_and_cover_every_outcome(self) -> None:
        seen: dict[str, set[str]] = {call: set() for call in CALLS}

        def record(call, outcome):
            seen[call].add(outcome)

        with StoreHarness() as harness:
            for seed in range(200):
                found = run_seed(seed, harness, record)
                self.assertIsNone(found, seed)
        for call, outcomes in self.OUTCOMES.items():
            for outcome in outcomes:
                self.assertRegex("\n".join(seen[call]), outcome, call)

    def test_seed_determines_the_program(self) -> None:
        self.assertEqual(random_program(Random(7), [*CALLS]), random_program(Random(7), [*CALLS]))
        self.assertNotEqual(
            random_program(Random(7), [*CALLS]), random_program(Random(8), [*CALLS])
        )


def run_seed(seed: int, harness: StoreHarness, *on_call: Any) -> Difference | None:
    """Run the program for a seed on empty databases."""
    harness.reset()
    return first_difference(random_program(Random(seed), [*CALLS]), harness, *on_call)


def patch_library(mutant: Any) -> Any:
    """Return a patch that installs a mutant in `leases`."""
    return mock.patch.object(leases, patch_target(mutant), mutant)


# These bugs depend on an object's lifetime, so each attempt needs a new harness.
STATEFUL_MUTANTS = (
    broken_stores.CachesRows,
    broken_stores.CachesHighestFence,
    broken_stores.OpenDeletesRows,
)
# TwoTransactions needs two processes; test_broken_stores.py covers it.
TESTED_SEPARATELY = (*STATEFUL_MUTANTS, broken_stores.TwoTransactions)

# Seeds that are known to detect the mutants come first, which saves about a second.
SEEDS = 42, 102, 38, 79, 87, 117, 36, 34, 10, *range(100)


class MutantDetectionTest(unittest.TestCase):
    """A bug in the library is detected and reported as a short, runnable counterexample."""

    @slow
    def test_each_mutant_is_detected_and_minimized_to_three_calls(self) -> None:
        for mutant in itertools.chain(*broken_stores.MUTANTS.values()):
            if mutant in TESTED_SEPARATELY:
                continue
            with self.subTest(mutant.__name__), patch_library(mutant), StoreHarness() as harness:
                seed = next((seed for seed in SEEDS if run_seed(seed, harness)), None)
                self.assertIsNotNone(seed, "the oracle does not detect this mutant")
                program = self.minimize(random_program(Random(seed), [*CALLS]), harness)
                self.assertLessEqual(len(program), 3)
                harness.reset()
                self.assert_reproducible(first_difference(program, harness))

    def minimize(self, program: Program, harness: StoreHarness) -> Program:
        def fails(program: Program) -> bool:
            harness.reset()
            return first_difference(program, harness) is not None

        self.assertTrue(fails(program))
        return shrink(program, fails)

    def test_stored_rows_and_exception_arguments_are_compared(self) -> None:
        for mutant, step, outcome in (
            (broken_stores.ReleaseDeletesRow, Step("release"), "True, with stored rows [[], []"),
            (
                broken_stores.LeaseLostOmitsEpoch,
                Step("guard", worker=1),
                "raises LeaseLost('r', 1, 0)",
            ),
        ):
            with patch_library(mutant), StoreHarness() as harness:
                found = first_difference([Step("claim"), step], harness)
                self.assertTrue(found and found.results[-1].startswith(outcome), found)

    @slow
    def test_stateful_mutants_are_detected(self) -> None:
        """The bug depends on cached state, so each attempt needs a fresh store."""
        for mutant in STATEFUL_MUTANTS:
            with self.subTest(mutant.__name__), patch_library(mutant):
                self.assert_detected_on_fresh_stores()

    def assert_detected_on_fresh_stores(self) -> None:
        def fails(program: Program) -> bool:
            with StoreHarness() as harness:
                return first_difference(program, harness) is not None

        programs = (random_program(Random(seed), [*CALLS]) for seed in range(100))
        program = shrink(next(filter(fails, programs)), fails)
        self.assertLessEqual(len(program), 4)
        with StoreHarness() as harness:
            self.assert_reproducible(first_difference(program, harness))

    def assert_reproducible(self, found: Difference | None) -> None:
        """Assert that the printed script runs and returns the results in its comments."""
        if found is None:
            self.fail("the failure did not recur")
        setup, *calls, expected = format_reproducer("", found).splitlines()
        names = dict[str, Any]()
        with contextlib.ExitStack() as cleanup:
            with mock.patch.object(atexit, "register", cleanup.callback):
                exec(setup, names)
            for line in calls:
                call, _, outcome = line.partition("  # ")
                self.assertEqual(evaluate(call, names), outcome.partition(", with stored rows ")[0])
        self.assertNotEqual(outcome, expected.removeprefix("# expected: "))

    @slow
    def test_exhaustive_pairs_detect_two_call_bugs(self) -> None:
        for mutant, call in (
            (broken_stores.RenewShortens, "renew"),
            (broken_stores.CommitsFailedBlock, "crash"),
            (broken_stores.never_seals, "take_over"),
        ):
            with self.subTest(call), patch_library(mutant):
                with self.assertRaisesRegex(AssertionError, call):
                    AllSequencesTest().test_all_pairs_of_calls_match()

    def test_shrink_returns_a_minimal_failing_program(self) -> None:
        noise = random_program(Random(3), ["seal", "get"])
        claim = Step("claim", variant=1, resource=1, worker=1, epoch=4, tick=3, ttl=2, value=2)
        program = [*noise, claim, *noise, Step("write", value=2)]

        def fails(program: Program) -> bool:
            """Fail where a claim at a tick of 2 or more comes somewhere before a write."""
            calls = [step.call for step in program if step.call == "write" or step.tick >= 2]
            return "write" in calls and "claim" in calls[: calls.index("write")]

        self.assertTrue(fails(program))
        self.assertEqual(shrink(program, fails), [Step("claim", tick=2), Step("write")])


class HarnessTest(unittest.TestCase):
    """Error handling in comparison.py."""

    def test_unexpected_error_includes_its_message(self) -> None:
        self.assertRegex(evaluate("1 + None", {}), "^raises TypeError: ")

    def test_failure_to_open_a_store_cleans_up(self) -> None:
        allocated = []
        closed: list[str] = []

        @contextlib.contextmanager
        def fresh() -> Any:
            allocated.append("locations")
            yield "one", "two"
            allocated.pop()

        def open_table(location: str) -> Any:
            return mock.Mock(close=lambda: closed.append(location))

        store: Any = types.SimpleNamespace(fresh=fresh, LeaseTable=open_table, FencedSink=None)
        with self.assertRaises(TypeError), StoreHarness(store):
            self.fail("opening should have failed")
        self.assertEqual((allocated, closed), ([], ["one"]))


class SoakTest(ScriptTest):
    """The --soak option."""

    def run_soak(self, store: str, seconds: int, seed: int) -> tuple[int, str]:
        """Soak with a clock that advances one second per reading. Return the status and output."""
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            status = soak.soak(store, seconds, seed, clock=itertools.count().__next__)
        return status, printed.getvalue()

    @slow
    def test_progress_and_throughput_are_reported(self) -> None:
        status, printed = self.run_soak("", 70, 5)
        self.assertEqual(status, 0)
        self.assertRegex(
            printed,
            r"\Aseed 5\n60 sequences, \d+ calls in 60 s\n"
            r"69 sequences, \d+ calls in 70.0 s, "
            r"1.0 sequences and \d+ calls per second: passed\n\Z",
        )

    @slow
    def test_printed_seed_reproduces_the_failure(self) -> None:
        with patch_library(broken_stores.RenewShortens):
            status, printed = self.run_soak("", 100, 35)
            self.assertEqual(status, 1)
            self.assertIn("minimized counterexample (length 2):", printed)
            seed = re.search(r"--soak 1 --seed (\d+)\n\Z", printed)
            again = self.run_soak("", 2, int(seed[1]) if seed else -1)
        self.assertEqual(again[1].splitlines()[1:], printed.splitlines()[1:])

    def test_unreproducible_failure_is_not_minimized(self) -> None:
        found = Difference(["one", "two"], ["1", "2"], "3")
        with mock.patch.object(soak, "first_difference", side_effect=[None, found, None]):
            status, printed = self.run_soak("", 100, 0)
        self.assertEqual(status, 1)
        self.assertIn("on a fresh store, so the sequence was not minimized:\n", printed)
        self.assertIn("\none  # 1\ntwo  # 2\n# expected: 3\n", printed)

    @slow
    def test_custom_store_is_recreated_for_each_program(self) -> None:
        other: Any = types.SimpleNamespace(LeaseTable=LeaseTable, FencedSink=FencedSink)
        with mock.patch.object(soak, "load_store", lambda _: other):
            status, printed = self.run_soak("other", 5, 0)
        self.assertEqual(status, 0, printed)
        self.assertIn(f"skipped: put_back ({unsupported_operations(other)['put_back']})\n", printed)
        self.assertIn("4 sequences, ", printed)

    def test_unsupported_calls_are_excluded(self) -> None:
        bare: Any = types.SimpleNamespace(LeaseTable=object, FencedSink=object)
        self.assertEqual(
            [*unsupported_operations(bare)],
            ["copy", "put_back", "guard", "together", "transaction"],
        )
        self.assertEqual(supported_calls(leases), [*CALLS])
        self.assertEqual(len(supported_calls(bare)), len(CALLS) - 5)

    def test_ram_disk_is_used_if_it_has_enough_space(self) -> None:
        with tempfile.TemporaryDirectory() as writable:
            for location, free, found in (
                (writable, 2**30 + 1, writable),
                (writable, 2**30, None),
                (f"{writable}/none", 2**40, None),
            ):
                with mock.patch.object(shutil, "disk_usage", return_value=mock.Mock(free=free)):
                    self.assertEqual(ram_disk(location), found)
        for detected, environment, expected in (
            ("memory", {}, "memory"),
            (None, {}, None),
            ("memory", {"TMPDIR": "mine"}, "mine"),
        ):
            with (
                mock.patch.object(runner, "memory", return_value=detected),
                mock.patch.dict(os.environ, environment, clear=True),
            ):
                runner.use_ram_disk()
                self.assertEqual(os.environ.get("TMPDIR"), expected)
        with (
            mock.patch.object(main, "use_ram_disk") as use_ram_disk,
            mock.patch.object(main, "soak", return_value=0),
        ):
            self.run_script("--soak", "1")
        use_ram_disk.assert_called_once_with()

    def test_exit_status_reports_success_failure_or_interrupt(self) -> None:
        with mock.patch.object(main, "soak", side_effect=[0, 1, KeyboardInterrupt]) as fake_soak:
            statuses = [self.run_script("--soak", "2.5", "--seed", "-7")[0] for _ in range(3)]
        self.assertEqual(statuses, [0, 1, 130])
        self.assertEqual(fake_soak.call_args.args, ("", 2.5, -7))

    def test_invalid_options_are_reported_in_one_line(self) -> None:
        for arguments, cause in (
            ("--soak x", "'x'"),
            ("--soak 0", "more than 0"),
            ("--soak nan", "more than 0"),
            ("--soak 1 ClaimTest", "no tests"),
            ("--soak 1 --seed x", "'x'"),
            ("--seed 1", "requires --soak"),
            ("--soak 1 --store no/such/store.py", "no/such/store.py"),
        ):
            status, printed, error = self.run_script(*arguments.split())
            self.assertEqual((status, printed, len(error.splitlines())), (2, "", 1), arguments)
            self.assertIn(cause, error)

    @slow
    def test_soak_runs_from_the_command_line(self) -> None:
        command = [sys.executable, str(PROJECT_ROOT / "test_leases.py"), "--soak", "0.1"]
        result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
        self.assertEqual((result.returncode, result.stderr), (0, ""))
        self.assertRegex(result.stdout, r"\Aseed \d+\n\d+ sequences, .* per second: passed\n\Z")

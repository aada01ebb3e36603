"""All short call sequences, and random longer ones, match the reference model."""

from __future__ import annotations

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
from experiment.adapters.stores import memory
from experiment.checker.capabilities import lacking
from leases import FencedSink, LeaseTable
from tests.conformance import broken_stores as broken
from tests.conformance import soak as soaking
from tests.conformance.broken_stores import replaced
from tests.conformance.comparison import TABLE, Difference, Real, asked, difference, told
from tests.conformance.oracle import BOTH, tables_in
from tests.conformance.sequences import CALLS, Program, Step, drawn, lines, shrink
from tests.conformance.soak import calls_of, soak, written
from tests.support import main as starting
from tests.support import runner as running
from tests.support.core import HERE, CommandedTest
from tests.support.spawned import FOREVER

State = tuple[Any, ...]
WORKERS, RESOURCES = {"A": "B", "B": "A"}, {"r": "s", "s": "r"}
EVERYTHING = (
    "claim renew complete release advance write seal take_over reconcile guard together transaction"
)


class AllSequencesTest(unittest.TestCase):
    """Make each call on each state that calls before it lead to, and ask the oracle.

    What a call answers and leaves depends on the databases alone, so that this is all sequences
    up to a length. That nothing else is remembered, the random ones below would show.
    """

    def explore(self, calls: list[str], depth: int) -> tuple[int, int, int]:
        """Return how many calls there are, to how many states they led, and how many were made.

        States that differ in nothing but names count once.
        """
        oracle = asked()
        held, made, states = oracle.state(), 0, 1
        seen, newest = {held}, [held]
        with Real() as real:
            for _ in range(depth):
                before, newest = newest, []
                for state, line in itertools.product(before, calls):
                    put(real, held, state)
                    oracle.put(state)
                    made += 1
                    found, expected = (told(line, one.names) for one in (real, oracle))
                    held, left = oracle.state(), real.tables()
                    if (found, left) != (expected, tables_in(held)):
                        self.fail(f"{line} at {state}: {found}, {left}, not {expected}, {held}")
                    if held not in seen:
                        seen.update(alike(held))
                        newest.append(held)
                        states += 1
        return len(calls), states, made

    def test_all_pairs_of_calls_agree(self) -> None:
        calls = lines(f"{EVERYTHING} get rows copy put_back", resource="rs")
        self.assertEqual(self.explore(calls, 2), (282, 637, 7050))

    def test_all_sequences_of_five_of_the_lease_tables_calls_agree(self) -> None:
        calls = "claim renew complete release advance guard together"
        found = self.explore(lines(calls, tick=(0, 1, 2), ttl=(1, 2)), 5)
        self.assertEqual(found, (168, 60, 10080))

    def test_all_sequences_of_the_sinks_calls_agree_however_long(self) -> None:
        calls = lines("write seal transaction", worker="A", epoch=(1, 2, 3), value="xy")
        self.assertEqual(self.explore(calls, 9), (33, 118, 33 * 118))

    def test_all_sequences_of_three_with_restored_copies_agree(self) -> None:
        calls = "claim write take_over reconcile complete copy put_back"
        self.assertEqual(self.explore(lines(calls, epoch=(1,)), 3), (46, 670, 4646))


def alike(state: State) -> Iterator[State]:
    """Yield a state, and those that it is with the workers, the resources or both exchanged."""
    for names in {}, WORKERS, RESOURCES, WORKERS | RESOURCES:
        yield tuple(
            tuple(
                tuple(sorted(tuple(names.get(field, field) for field in row) for row in rows))
                for rows in database
            )
            for database in state
        )


def put(real: Real, held: State, state: State) -> None:
    """Write into the databases and their copies where they differ from a state."""
    if held[2:] != state[2:]:
        for name, now, kept in zip(BOTH, held, state[2:], strict=False):
            put_one(real, name, now, kept)
            real.copy(name)
        held = state[2:]
    for name, now, then in zip(BOTH, held, state, strict=False):
        put_one(real, name, now, then)


def put_one(real: Real, name: str, now: Any, then: Any) -> None:
    """Write one database's rows and documents, by a plain connection."""
    for table, old, rows in zip((TABLE[name], "document"), now, then, strict=True):
        if old != rows:
            real.plain[name].execute(f"DELETE FROM {table}")
            for row in rows:
                values = ", ".join("?" * len(row))
                real.plain[name].execute(f"INSERT INTO {table} VALUES ({values})", row)


class RandomProgramsTest(unittest.TestCase):
    """Programs of random calls, of which `--soak` makes as many as you like."""

    ANSWERS: ClassVar[dict[str, tuple[str, ...]]] = {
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

    def test_two_hundred_programs_agree_and_meet_every_answer(self) -> None:
        met: dict[str, set[str]] = {call: set() for call in CALLS}
        with Real() as real:
            for seed in range(200):
                found = differing(seed, real, lambda call, answer: met[call].add(answer))
                self.assertIsNone(found, seed)
        for call, answers in self.ANSWERS.items():
            for answer in answers:
                self.assertRegex("\n".join(met[call]), answer, call)

    def test_a_seed_gives_one_program(self) -> None:
        self.assertEqual(drawn(Random(7), [*CALLS]), drawn(Random(7), [*CALLS]))
        self.assertNotEqual(drawn(Random(7), [*CALLS]), drawn(Random(8), [*CALLS]))


def differing(seed: int, real: Real, *tell: Any) -> Difference | None:
    """Run the program of a seed where there is nothing yet."""
    real.empty()
    return difference(drawn(Random(seed), [*CALLS]), real, *tell)


def planted(bug: Any) -> Any:
    """Put one of the broken stores or protocols in the place of the library's."""
    return mock.patch.object(leases, replaced(bug), bug)


# What one object keeps in mind shows only where each try begins with new ones.
REMEMBERING = (broken.RemembersItsRows, broken.OutlivesARestore, broken.OpensEmpty)
APART = (*REMEMBERING, broken.TwoTransactions)  # the last shows where two processes write


# Each bug shows in one of the first programs, which spares a second of looking for it.
SEEDS = 42, 102, 38, 79, 87, 117, 36, 34, 10, *range(100)


class PlantedTest(unittest.TestCase):
    """A mistake in the library is found, and told in a few lines that anybody can run."""

    def test_random_programs_find_each_bug_and_shrink_to_three_calls(self) -> None:
        for bug in itertools.chain(*broken.BUGS.values()):
            if bug in APART:
                continue
            with self.subTest(bug.__name__), planted(bug), Real() as real:
                seed = next((seed for seed in SEEDS if differing(seed, real)), None)
                self.assertIsNotNone(seed, "the oracle does not detect this mutant")
                program = self.shrunk(drawn(Random(seed), [*CALLS]), real)
                self.assertLessEqual(len(program), 3)
                real.empty()
                self.assert_replayed(difference(program, real))

    def shrunk(self, program: Program, real: Real) -> Program:
        def fails(program: Program) -> bool:
            real.empty()
            return difference(program, real) is not None

        self.assertTrue(fails(program))
        return shrink(program, fails)

    def test_rows_and_the_arguments_of_errors_are_compared_too(self) -> None:
        for bug, step, answer in (
            (broken.ForgetsTheEpoch, Step("release"), "True, with stored rows [[], []"),
            (broken.LosesWithoutEvidence, Step("guard", worker=1), "raises LeaseLost('r', 1, 0)"),
        ):
            with planted(bug), Real() as real:
                found = difference([Step("claim"), step], real)
                self.assertTrue(found and found.answers[-1].startswith(answer), found)

    def test_a_bug_in_what_an_object_remembers_is_found(self) -> None:
        """The bug depends on cached state, so each attempt needs a fresh store."""
        for bug in REMEMBERING:
            with self.subTest(bug.__name__), planted(bug):
                self.find_in_new_places()

    def find_in_new_places(self) -> None:
        def fails(program: Program) -> bool:
            with Real() as real:
                return difference(program, real) is not None

        programs = (drawn(Random(seed), [*CALLS]) for seed in range(100))
        program = shrink(next(filter(fails, programs)), fails)
        self.assertLessEqual(len(program), 4)
        with Real() as real:
            self.assert_replayed(difference(program, real))

    def assert_replayed(self, found: Difference | None) -> None:
        """What is printed is Python, and gives again the answers that stand beside the calls."""
        if found is None:
            self.fail("the failure did not recur")
        start, *calls, oracle = written("", found).splitlines()
        names = dict[str, Any]()
        with contextlib.ExitStack() as ending:
            with mock.patch.object(atexit, "register", ending.callback):
                exec(start, names)
            for line in calls:
                call, _, answer = line.partition("  # ")
                self.assertEqual(told(call, names), answer.partition(", with stored rows ")[0])
        self.assertNotEqual(answer, oracle.removeprefix("# expected: "))

    def test_all_pairs_of_calls_find_bugs_that_two_calls_show(self) -> None:
        for bug, call in (
            (broken.RenewShortens, "renew"),
            (broken.CommitsWhatFailed, "crash"),
            (broken.never_seals, "take_over"),
        ):
            with self.subTest(call), planted(bug):
                with self.assertRaisesRegex(AssertionError, call):
                    AllSequencesTest().test_all_pairs_of_calls_agree()

    def test_a_shrunk_program_fails_and_no_smaller_one_does(self) -> None:
        noise = drawn(Random(3), ["seal", "get"])
        program = [*noise, Step("claim", 1, 1, 1, 4, 3, 2, 2), *noise, Step("write", value=2)]

        def fails(program: Program) -> bool:
            """Fail where a claim at a tick of 2 or more comes somewhere before a write."""
            calls = [step.call for step in program if step.call == "write" or step.tick >= 2]
            return "write" in calls and "claim" in calls[: calls.index("write")]

        self.assertTrue(fails(program))
        self.assertEqual(shrink(program, fails), [Step("claim", tick=2), Step("write")])


class TrialsTest(unittest.TestCase):
    """What a program is tried on."""

    def test_an_unexpected_error_is_given_in_full(self) -> None:
        self.assertEqual(told("1 + None", {})[:18], "raises TypeError: ")

    def test_a_store_that_cannot_be_opened_leaves_no_places_behind(self) -> None:
        left, closed = [], list[str]()

        @contextlib.contextmanager
        def fresh() -> Any:
            left.append("places")
            yield "one", "two"
            left.pop()

        def opened(place: str) -> Any:
            return mock.Mock(close=lambda: closed.append(place))

        store: Any = types.SimpleNamespace(fresh=fresh, LeaseTable=opened, FencedSink=None)
        with self.assertRaises(TypeError), Real(store):
            self.fail("opening should have failed")
        self.assertEqual((left, closed), ([], ["one"]))


class SoakTest(CommandedTest):
    """The command that runs random programs for as long as you like."""

    def soaked(self, store: str, seconds: int, seed: int) -> tuple[int, str]:
        """Soak by a clock that goes on by a second with each look."""
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            status = soak(store, seconds, seed, clock=itertools.count().__next__)
        return status, printed.getvalue()

    def test_it_reports_how_many_programs_agreed_and_how_fast(self) -> None:
        status, printed = self.soaked("", 70, 5)
        self.assertEqual(status, 0)
        self.assertRegex(
            printed,
            r"\Aseed 5\n60 sequences, \d+ calls in 60 s\n"
            r"69 sequences, \d+ calls in 70.0 s, "
            r"1.0 sequences and \d+ calls per second: passed\n\Z",
        )

    def test_the_seed_of_a_difference_repeats_it(self) -> None:
        with planted(broken.RenewShortens):
            status, printed = self.soaked("", 100, 35)
            self.assertEqual(status, 1)
            self.assertIn("minimized counterexample (length 2):", printed)
            seed = re.search(r"--soak 1 --seed (\d+)\n\Z", printed)
            again = self.soaked("", 2, int(seed[1]) if seed else -1)
        self.assertEqual(again[1].splitlines()[1:], printed.splitlines()[1:])

    def test_a_difference_that_does_not_repeat_is_not_shrunk(self) -> None:
        found = Difference(["one", "two"], ["1", "2"], "3")
        with mock.patch.object(soaking, "difference", side_effect=[None, found, None]):
            status, printed = self.soaked("", 100, 0)
        self.assertEqual(status, 1)
        self.assertIn("on a fresh store, so the sequence was not minimized:\n", printed)
        self.assertIn("\none  # 1\ntwo  # 2\n# expected: 3\n", printed)

    def test_each_program_has_new_places_on_another_store(self) -> None:
        other: Any = types.SimpleNamespace(LeaseTable=LeaseTable, FencedSink=FencedSink)
        with mock.patch.object(soaking, "load_store", lambda _: other):
            status, printed = self.soaked("other", 5, 0)
        self.assertEqual(status, 0, printed)
        self.assertIn(f"skipped: put_back ({lacking(other)['put_back']})\n", printed)
        self.assertIn("4 sequences, ", printed)

    def test_what_a_store_leaves_out_is_named(self) -> None:
        bare: Any = types.SimpleNamespace(LeaseTable=object, FencedSink=object)
        self.assertEqual([*lacking(bare)], ["copy", "put_back", "guard", "together", "transaction"])
        self.assertEqual(calls_of(leases), [*CALLS])
        self.assertEqual(len(calls_of(bare)), len(CALLS) - 5)

    def test_temporary_folders_are_in_memory_where_there_is_room(self) -> None:
        with tempfile.TemporaryDirectory() as writable:
            for place, free, found in (
                (writable, 2**30 + 1, writable),
                (writable, 2**30, None),
                (f"{writable}/none", 2**40, None),
            ):
                with mock.patch.object(shutil, "disk_usage", return_value=mock.Mock(free=free)):
                    self.assertEqual(memory(place), found)
        for there, chosen, taken in (
            ("memory", {}, "memory"),
            (None, {}, None),
            ("memory", {"TMPDIR": "mine"}, "mine"),
        ):
            with (
                mock.patch.object(running, "memory", return_value=there),
                mock.patch.dict(os.environ, chosen, clear=True),
            ):
                running.spare_the_disk()
                self.assertEqual(os.environ.get("TMPDIR"), taken)
        with (
            mock.patch.object(starting, "spare_the_disk") as spared,
            mock.patch.object(starting, "soak", return_value=0),
        ):
            self.commanded("--soak", "1")
        spared.assert_called_once_with()

    def test_its_exit_status_is_that_of_the_other_commands(self) -> None:
        with mock.patch.object(starting, "soak", side_effect=[0, 1, KeyboardInterrupt]) as asked:
            statuses = [self.commanded("--soak", "2.5", "--seed", "-7")[0] for _ in range(3)]
        self.assertEqual(statuses, [0, 1, 130])
        self.assertEqual(asked.call_args.args, ("", 2.5, -7))

    def test_wrong_options_to_the_suite_are_refused_in_one_line(self) -> None:
        for wrong, cause in (
            ("--soak x", "'x'"),
            ("--soak 0", "more than 0"),
            ("--soak nan", "more than 0"),
            ("--soak 1 ClaimTest", "no tests"),
            ("--soak 1 --seed x", "'x'"),
            ("--seed 1", "requires --soak"),
            ("--soak 1 --store no/such/store.py", "no/such/store.py"),
        ):
            status, printed, error = self.commanded(*wrong.split())
            self.assertEqual((status, printed, len(error.splitlines())), (2, "", 1), wrong)
            self.assertIn(cause, error)

    def test_it_runs_as_a_user_starts_it(self) -> None:
        command = [sys.executable, str(HERE / "test_leases.py"), "--soak", "0.1"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=FOREVER)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertRegex(done.stdout, r"\Aseed \d+\n\d+ sequences, .* per second: passed\n\Z")

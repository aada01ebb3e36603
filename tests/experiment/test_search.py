"""Test the model checker."""

import contextlib
import io
import json
import unittest
from contextlib import closing
from typing import Any, ClassVar
from unittest import mock

import leases
import run_experiment
from experiment.checker import transitions
from experiment.checker.properties import PROPERTY_NAMES, update_history
from experiment.checker.search import Search, explore
from experiment.checker.world import ModelConfig, World
from experiment.report.explain import describe_violation
from experiment.report.terminal import guarantee_table, restore_table, verdict_row
from leases import LeaseTable
from run_experiment import ExperimentError, show_table, trace_table
from tests.conformance import broken_stores
from tests.conformance.broken_stores import patch_target
from tests.support.core import PROJECT_ROOT
from tests.support.slow import slow

RESULTS = PROJECT_ROOT / "results.json"


class SearchTest(unittest.TestCase):
    """The verdicts and counts are correct, and deliberately injected bugs are found."""

    LETTERS: ClassVar[dict[str, str]] = {"holds": "H", "broken": "b", "unknown": "?"}
    EXPECTED_VERDICTS: ClassVar = {  # split, overwrite, window, late, twice, stuck
        "unfenced": "bbbbHH",
        "check_then_write": "bbbbHH",
        "fenced": "HHbbHH",
        "sealed": "HHHbHH",
        "guarded": "HHHbHH",
        "fenced, lease": "bHbbbb",
        "fenced, sink": "bbbbHH",
        "fenced, both": "bbbbbb",
        "sealed, lease": "bHHbHH",
        "sealed, sink": "bbbbHH",
        "sealed, both": "bbbbbH",
    }

    def setUp(self) -> None:
        self.addCleanup(self.clear_caches)
        self.clear_caches()

    def clear_caches(self) -> None:
        """Discard cached steps and verdicts, which patching the library invalidates."""
        for cached_function in (
            transitions.replay_step,
            transitions.apply_response,
            update_history,
        ):
            cached_function.cache_clear()

    def test_recorded_verdicts_match_the_expected_ones(self) -> None:
        recorded = json.loads(RESULTS.read_text(encoding="utf-8"))
        tables = guarantee_table(recorded)[1:]
        restored = restore_table(recorded)[1:]
        actual = {
            row[0].replace(": ", ", "): "".join(map(self.LETTERS.__getitem__, row[1:7]))
            for row in (*tables, *restored)
        }
        self.assertEqual(actual, self.EXPECTED_VERDICTS)
        self.assertEqual({row[7] for row in restored}, {"same as normal operation"})

    def test_exactly_the_broken_properties_have_a_counterexample(self) -> None:
        recorded = json.loads(RESULTS.read_text(encoding="utf-8"))
        rows = [*recorded["guarantees"].values()]
        rows += [cells for cases in recorded["restores"].values() for cells in cases.values()]
        self.assertEqual(len(rows), 17)
        for cells in rows:
            self.assertEqual(list(cells), list(PROPERTY_NAMES))
            for cell in cells.values():
                broken = cell["verdict"] == "broken"
                self.assertEqual(broken, 0 < cell["broken"] <= cell["schedules"])
                self.assertEqual(broken, bool(cell["shortest"]))

    def letters(self, *row: Any) -> tuple[str, Any]:
        self.clear_caches()
        cells = explore(ModelConfig(*row)).properties
        return "".join(map(self.LETTERS.__getitem__, verdict_row(cells))), cells

    def assert_violation_found(self, broken: str, *row: Any) -> str:
        """Assert that a property that normally holds is violated, and return the printed trace.

        Every mutant is detectable with one tick fewer than the full model has.
        """
        expected = (
            self.EXPECTED_VERDICTS[row[0]]
            if len(row) == 1 or row[2]
            else self.EXPECTED_VERDICTS[", ".join(row[:2])]
        )
        with mock.patch.object(transitions, "LAST_TICK", 2):
            letters, cells = self.letters(*row)
        index = PROPERTY_NAMES.index(broken)
        self.assertEqual((expected[index], letters[index]), ("H", "b"), f"{broken}: {letters}")
        with contextlib.redirect_stdout(io.StringIO()) as output:
            show_table(trace_table(cells[broken]["shortest"]))
        self.assertGreater(len(output.getvalue().splitlines()), 2)
        return output.getvalue()

    MUTANTS: ClassVar[tuple[tuple[Any, ...], ...]] = (  # (mutant, property, config, trace text)
        (broken_stores.SealWrites, "stuck", ("sealed",), "conflict"),
        (broken_stores.StrictlyHigher, "stuck", ("sealed",), "stale"),
        (broken_stores.AcceptsStaleEpoch, "overwrite", ("fenced",), "written"),
        (broken_stores.GuardsAnyEpoch, "window", ("guarded",), "committed"),
        (broken_stores.never_seals, "window", ("sealed",), "written"),
        (broken_stores.only_claims, "window", ("sealed",), "written"),
        (broken_stores.forgets_above, "stuck", ("sealed", "lease", False), "seal epoch"),
        (broken_stores.accepts_replayed_seal, "twice", ("sealed", "lease", False), "replay"),
        (broken_stores.with_a_margin_of_one, "stuck", ("fenced", "lease", True), "put_back"),
        (broken_stores.skips_advance, "stuck", ("fenced", "lease", True), "put_back"),
        (broken_stores.skips_seal, "overwrite", ("fenced", "sink", True), "put_back"),
    )

    @slow
    def test_each_mutant_violates_its_property(self) -> None:
        for bug, property_name, row, expected_text in self.MUTANTS:
            name = patch_target(bug)
            module = {"take_over": run_experiment, "reconcile": transitions}.get(name, leases)
            with self.subTest(bug.__name__), mock.patch.object(module, name, bug):
                self.assertIn(expected_text, self.assert_violation_found(property_name, *row))

    def test_verdict_is_unknown_without_a_stale_write(self) -> None:
        class RefusingLeaseTable(LeaseTable):
            def claim(self, *_: Any, **__: Any) -> None:
                return None

        with mock.patch.object(leases, "LeaseTable", RefusingLeaseTable):
            letters, _ = self.letters("fenced")
        self.assertEqual(letters, "?????b")

    def test_step_without_a_store_call_is_rejected(self) -> None:
        class IdleWorker(run_experiment.Worker):
            def idle(self) -> None:
                """Make no call."""

        with (
            mock.patch("experiment.checker.state.Worker", IdleWorker),
            mock.patch.dict(run_experiment.STRATEGIES, fenced=("idle",)),
            self.assertRaisesRegex(ExperimentError, "a step of worker A makes no store call"),
        ):
            explore(ModelConfig("fenced"))

    def test_interleavings_are_counted_exactly(self) -> None:
        """Compare the counts with a brute-force enumeration of a small model."""
        row = ModelConfig("fenced")
        with mock.patch.object(transitions, "LAST_TICK", 1):
            cells, states, _ = explore(row)
            with closing(World(row, ":memory:", ":memory:")) as world:
                search = Search(row, world)
                counts = [self.count_paths(search, state) for state in search.initial_states()]
        self.assertEqual(cells["window"]["schedules"], sum(total for total, _ in counts))
        self.assertEqual(cells["window"]["broken"], sum(broken for _, broken in counts))
        self.assertGreater(cells["window"]["schedules"], states)

    @slow
    def test_symmetry_reduction_does_not_change_the_results(self) -> None:
        """Compare with a search that uses only the identity permutation."""
        for row in ModelConfig("sealed", "both", True), ModelConfig("fenced", "both", workers=3):
            with mock.patch.object(transitions, "LAST_TICK", 0):
                actual = explore(row)
                with closing(World(row, ":memory:", ":memory:")) as world:
                    search = Search(row, world)
                    search.permutations = search.permutations[:1]
                    self.assertEqual(
                        (actual.properties, actual.state_count),
                        (search.run(lambda _: None), search.state_count),
                    )
                    self.assertEqual(actual.call_count, len(world.cache))

    def test_new_worker_has_a_distinct_name_with_three_workers(self) -> None:
        with mock.patch.object(transitions, "LAST_TICK", 0):
            stuck = explore(ModelConfig("fenced", "both", workers=3)).properties["stuck"]
        output = describe_violation("stuck", stuck["shortest"], True)
        self.assertRegex(output, '^New worker D cannot finish .*: write "d" .*: conflict.$')

    def test_store_that_depends_on_worker_names_is_rejected(self) -> None:
        class BiasedLeaseTable(LeaseTable):
            def complete(self, lease: Any, *result: Any, **kwargs: Any) -> bool:
                return lease.owner != "B" and super().complete(lease, *result, **kwargs)

        with mock.patch.object(leases, "LeaseTable", BiasedLeaseTable):
            with self.assertRaisesRegex(ExperimentError, "result of complete must not depend on"):
                explore(ModelConfig("fenced"))

    def count_paths(self, search: Any, state: Any) -> tuple[int, int]:
        counts = [self.count_paths(search, after) for _, _, after in search.moves(state)]
        if not counts:
            return 1, int("window" in search.parts[state.shared_id].history.broken)
        return sum(total for total, _ in counts), sum(broken for _, broken in counts)

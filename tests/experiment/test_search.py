"""Pin what the search answers, and that it finds a bug wherever one is planted."""

from __future__ import annotations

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
from experiment.checker.world import Row, World
from experiment.report.explain import describe_violation
from experiment.report.terminal import guarantee_table, restore_table, show_table, verdict_row
from experiment.report.traces import trace_table
from leases import LeaseTable
from run_experiment import ExperimentError
from tests.conformance import broken_stores as broken
from tests.conformance.broken_stores import replaced
from tests.support.core import HERE

RESULTS = HERE / "results.json"


class SearchTest(unittest.TestCase):
    """What the search answers, and that it finds a bug wherever one is planted."""

    LETTERS: ClassVar[dict[str, str]] = {"holds": "H", "broken": "b", "unknown": "?"}
    TABLES: ClassVar = {  # split, overwrite, window, late, twice, stuck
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
        self.addCleanup(self.forget)
        self.forget()

    def forget(self) -> None:
        """What a step or a guarantee has answered is remembered: not over a planted bug."""
        for remembers in (transitions.replay_step, transitions.apply_response, update_history):
            remembers.cache_clear()

    def test_the_archived_tables_are_those_of_the_contract(self) -> None:
        archived = json.loads(RESULTS.read_text(encoding="utf-8"))
        tables = guarantee_table(archived)[1:]
        restored = restore_table(archived)[1:]
        found = {
            row[0].replace(": ", ", "): "".join(map(self.LETTERS.__getitem__, row[1:7]))
            for row in (*tables, *restored)
        }
        self.assertEqual(found, self.TABLES)
        self.assertEqual({row[7] for row in restored}, {"same as normal operation"})

    def test_each_broken_cell_has_a_schedule_and_the_others_none(self) -> None:
        archived = json.loads(RESULTS.read_text(encoding="utf-8"))
        rows = [*archived["guarantees"].values()]
        rows += [cells for cases in archived["restores"].values() for cells in cases.values()]
        self.assertEqual(len(rows), 17)
        for cells in rows:
            self.assertEqual(list(cells), list(PROPERTY_NAMES))
            for cell in cells.values():
                broken = cell["verdict"] == "broken"
                self.assertEqual(broken, 0 < cell["broken"] <= cell["schedules"])
                self.assertEqual(broken, bool(cell["shortest"]))

    def letters(self, *row: Any) -> tuple[str, Any]:
        self.forget()
        cells = explore(Row(*row)).properties
        return "".join(map(self.LETTERS.__getitem__, verdict_row(cells))), cells

    def assert_found(self, broken: str, *row: Any) -> str:
        """The search of this row breaks this guarantee; answer its schedule as it is printed.

        A tick less than the tables' search has is enough for each planted bug.
        """
        held = self.TABLES[row[0]] if len(row) == 1 or row[2] else self.TABLES[", ".join(row[:2])]
        with mock.patch.object(transitions, "LAST_TICK", 2):
            letters, cells = self.letters(*row)
        at = PROPERTY_NAMES.index(broken)
        self.assertEqual((held[at], letters[at]), ("H", "b"), f"{broken}: {letters}")
        with contextlib.redirect_stdout(io.StringIO()) as told:
            show_table(trace_table(cells[broken]["shortest"]))
        self.assertGreater(len(told.getvalue().splitlines()), 2)
        return told.getvalue()

    PLANTED: ClassVar[tuple[tuple[Any, ...], ...]] = (  # what it breaks, where, what is shown
        (broken.SealWrites, "stuck", ("sealed",), "conflict"),
        (broken.StrictlyHigher, "stuck", ("sealed",), "stale"),
        (broken.FirstWins, "overwrite", ("fenced",), "written"),
        (broken.GuardsAnyEpoch, "window", ("guarded",), "committed"),
        (broken.never_seals, "window", ("sealed",), "written"),
        (broken.only_claims, "window", ("sealed",), "written"),
        (broken.forgets_above, "stuck", ("sealed", "lease", False), "seal epoch"),
        (broken.takes_a_replay, "twice", ("sealed", "lease", False), "replay"),
        (broken.with_a_margin_of_one, "stuck", ("fenced", "lease", True), "put_back"),
        (broken.leaves_the_lease, "stuck", ("fenced", "lease", True), "put_back"),
        (broken.leaves_the_fence, "overwrite", ("fenced", "sink", True), "put_back"),
    )

    def test_each_planted_bug_breaks_its_guarantee(self) -> None:
        for bug, guarantee, row, shown in self.PLANTED:
            name = replaced(bug)
            room = {"take_over": run_experiment, "reconcile": transitions}.get(name, leases)
            with self.subTest(bug.__name__), mock.patch.object(room, name, bug):
                self.assertIn(shown, self.assert_found(guarantee, *row))

    def test_without_a_stale_write_the_verdict_is_unknown(self) -> None:
        class Refusing(LeaseTable):
            def claim(self, *_: Any, **__: Any) -> None:
                return None

        with mock.patch.object(leases, "LeaseTable", Refusing):
            letters, _ = self.letters("fenced")
        self.assertEqual(letters, "?????b")

    def test_a_step_without_a_call_is_refused(self) -> None:
        class Idle(run_experiment.Worker):
            def idle(self) -> None:
                """Make no call."""

        with (
            mock.patch("experiment.checker.state.Worker", Idle),
            mock.patch.dict(run_experiment.STRATEGIES, fenced=("idle",)),
            self.assertRaisesRegex(ExperimentError, "a step of worker A makes no store call"),
        ):
            explore(Row("fenced"))

    def test_the_schedules_are_counted_exactly(self) -> None:
        """Count a small graph of states again, by walking every schedule of it."""
        row = Row("fenced")
        with mock.patch.object(transitions, "LAST_TICK", 1):
            cells, states, _ = explore(row)
            with closing(World(row, ":memory:", ":memory:")) as world:
                search = Search(row, world)
                walked = [self.walk(search, state) for state in search.beginnings()]
        self.assertEqual(cells["window"]["schedules"], sum(one for one, _ in walked))
        self.assertEqual(cells["window"]["broken"], sum(broken for _, broken in walked))
        self.assertGreater(cells["window"]["schedules"], states)

    def test_it_is_the_same_whoever_is_called_what(self) -> None:
        """Go on from each state under its own names, and compare."""
        for row in Row("sealed", "both", True), Row("fenced", "both", workers=3):
            with mock.patch.object(transitions, "LAST_TICK", 0):
                found = explore(row)
                with closing(World(row, ":memory:", ":memory:")) as world:
                    search = Search(row, world)
                    search.permutations = search.permutations[:1]
                    self.assertEqual(
                        (found.properties, found.state_count),
                        (search.run(lambda _: None), search.state_count),
                    )
                    self.assertEqual(found.call_count, len(world.cache))

    def test_the_fresh_worker_among_three_is_none_of_them(self) -> None:
        with mock.patch.object(transitions, "LAST_TICK", 0):
            stuck = explore(Row("fenced", "both", workers=3)).properties["stuck"]
        told = describe_violation("stuck", stuck["shortest"], True)
        self.assertRegex(told, '^New worker D cannot finish .*: write "d" .*: conflict.$')

    def test_a_store_that_prefers_a_name_is_refused(self) -> None:
        class Preferring(LeaseTable):
            def complete(self, lease: Any, *result: Any, **more: Any) -> bool:
                return lease.owner != "B" and super().complete(lease, *result, **more)

        with mock.patch.object(leases, "LeaseTable", Preferring):
            with self.assertRaisesRegex(ExperimentError, "result of complete must not depend on"):
                explore(Row("fenced"))

    def walk(self, search: Any, state: Any) -> tuple[int, int]:
        ways = [self.walk(search, after) for _, _, after in search.moves(state)]
        if not ways:
            return 1, int("window" in search.parts[state.scene].history.broken)
        return sum(one for one, _ in ways), sum(broken for _, broken in ways)

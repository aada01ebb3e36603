"""Test the experiment's printed output: traces, tables, legends and counterexamples."""

from __future__ import annotations

import contextlib
import copy
import io
import json
import os
import re
import unittest
from collections.abc import Iterator
from typing import Any
from unittest import mock

import run_experiment
from experiment import cli
from experiment.checker.properties import PROPERTY_DESCRIPTIONS, PROPERTY_NAMES
from experiment.checker.search import SearchResult
from experiment.checker.world import Row
from experiment.report import explain
from experiment.report.explain import describe_violation
from experiment.report.outcomes import final_state_line, outcome
from experiment.report.terminal import (
    COLORS,
    COSTS,
    STRATEGY_DESCRIPTIONS,
    highlight_verdicts,
    overview,
    progress,
    restore_table,
    show_counterexamples,
    show_overview,
    show_scenario,
    show_tables,
)
from experiment.report.traces import WIDTH, aligned, trace_table
from run_experiment import DESCRIPTIONS, STRATEGIES, variants_of
from tests.support.core import HERE

RESULTS = HERE / "results.json"


TWO_FILES = """\
two_files: The sink can be in a separate database.

 tick  A                           B                             lease table          document
    0  claim: epoch 1, until 10                                  A, epoch 1 until 10
   10                              claim: epoch 2, until 20      B, epoch 2 until 20
   10                              write "new" epoch 2: written                       new, epoch 2
   10                              complete "new" epoch 2: yes   done: new
   11  write "old" epoch 1: stale
   11  complete "old" epoch 1: no

Final state: recorded result = new, document = new

"""
EVERY_PAUSE = """\
every_pause: A is paused before each of its calls in turn.

 strategy and where A is paused       result / document  outcome
 unfenced before claim                new / new          safe
 unfenced before write                new / old          bug
"""


def archive() -> Any:
    return json.loads(RESULTS.read_text(encoding="utf-8"))


def printed(show: Any, *given: Any) -> str:
    """Return what a function prints."""
    with contextlib.redirect_stdout(io.StringIO()) as told:
        show(*given)
    return told.getvalue()


class ScreenTest(unittest.TestCase):
    """What is shown of the archive is what is shown of a run that reproduces it."""

    def setUp(self) -> None:
        self.archive = archive()

    def test_full_run_has_headings_and_defines_its_terms(self) -> None:
        tables = {name: self.archive[name] for name in ("guarantees", "restores")}
        with (
            mock.patch.object(cli, "run_scenarios", return_value=self.archive["scenarios"].items()),
            mock.patch.object(cli, "check_all", return_value=(tables, "all")),
        ):
            told = printed(run_experiment.main, ["--check", str(RESULTS)]).splitlines()
        headings = [told[index - 1] for index, line in enumerate(told) if line.startswith("==")]
        self.assertEqual(headings, ["Scenario traces", "Scenario summary", "Model checker"])
        self.assertLessEqual(max(map(len, told)), WIDTH)
        self.assertRegex(told[-1], "^REPRODUCED")
        for term in (*STRATEGIES, *PROPERTY_NAMES, *COLORS, "epoch", "sink", "fence", "tick"):
            self.assertTrue([line for line in told if line.startswith(f"  {term}  ")], term)
        for name in (*DESCRIPTIONS, *STRATEGIES):
            self.assertTrue([line for line in told if line.startswith(f" {name} ")], name)

    def test_the_scenarios_say_which_is_the_bug_and_which_is_safe(self) -> None:
        rows = {name: (end, it_is) for name, _, end, it_is in overview(self.archive["scenarios"])}
        self.assertEqual(rows["unfenced"], ("new / old", "bug"))
        self.assertEqual(rows["fenced"], ("new / new", "safe"))
        self.assertEqual(rows["window"], ("new / new", "gap"))
        self.assertEqual(rows["rollback"], ("none / new", "safe"))
        self.assertEqual(rows["restored"], ("new / old; new / none", "bug; safe"))
        self.assertEqual(rows["every_pause"], ("differ in 2 of 20", "bug in 2"))

    def test_a_stale_write_that_was_accepted_is_not_safe(self) -> None:
        for name in ("fenced", "two_files", "sealed"):
            result = copy.deepcopy(self.archive["scenarios"][name])
            self.assertEqual(outcome(result), "safe")
            for event in result["events"]:
                event["answer"] = "written" if event["answer"] == "stale" else event["answer"]
            self.assertEqual(outcome(result), "gap", name)
            for row in result["sink"]:
                row["value"] = "old"
            self.assertEqual(outcome(result), "bug", name)

    def test_any_value_other_than_the_result_is_a_bug(self) -> None:
        for says, holds, told in (
            ("a", "b", "recorded result = a, document = b (OVERWRITTEN by a stale write)"),
            ("b", "a", "recorded result = b, document = a (OVERWRITTEN by a stale write)"),
            ("a", "a", "recorded result = a, document = a"),
            (None, "a", "recorded result = none, document = a"),
            ("a", None, "recorded result = a, document = none"),
        ):
            result = {"lease": [{"result": says}], "sink": [{"value": holds}], "events": []}
            self.assertEqual(final_state_line(result), f"Final state: {told}")
            self.assertEqual(outcome(result), "bug" if "OVERWRITTEN" in told else "safe")

    def test_a_write_is_stale_only_after_a_newer_claim(self) -> None:
        for call, came in (("claim", "gap"), ("get", "safe"), ("audit", "safe")):
            events = [
                {"call": call, "answer": {"epoch": 2}},
                {"call": "write", "answer": "written", "arguments": {"epoch": 1}},
            ]
            self.assertEqual(outcome({"lease": [], "sink": [], "events": events}), came, call)

    def test_a_reconciled_row_that_differs_shows_its_verdicts(self) -> None:
        for word in ("broken", "unknown"):  # one sorts before "holds", the other after it
            tables = archive()
            tables["restores"]["sealed"]["both_reconciled"]["split"]["verdict"] = word
            *others, last = restore_table(tables)
            self.assertTrue(last[-1].startswith(f"{word} holds "), last)
            self.assertEqual({row[-1] for row in others[1:]}, {"same as normal operation"})

    def test_a_scenario_is_shown_with_its_lanes_and_its_verdict(self) -> None:
        self.assertEqual(printed(show_scenario, "two_files", self.shown("two_files")), TWO_FILES)
        told = printed(show_scenario, "rollback", self.shown("rollback")).split("\n\n")
        self.assertEqual(
            [arm.split(":")[0] for arm in told[:6:3]], ["rollback, exception", "rollback, killed"]
        )
        self.assertEqual(told[6:], [""])

    def test_a_scenario_of_many_arms_has_a_line_for_each(self) -> None:
        told = printed(show_scenario, "every_pause", self.shown("every_pause"))
        self.assertTrue(told.startswith(EVERY_PAUSE) and told.endswith("\n\n"), told)
        self.assertEqual((len(told.splitlines()), told.count("  bug\n")), (29, 2))

    def shown(self, name: str) -> Any:
        return self.archive["scenarios"][name]

    def test_each_strategy_and_property_is_described(self) -> None:
        self.assertEqual(list(STRATEGY_DESCRIPTIONS), list(STRATEGIES))
        self.assertEqual(list(COSTS), list(STRATEGIES))
        self.assertEqual(list(PROPERTY_DESCRIPTIONS), list(PROPERTY_NAMES))

    def test_an_empty_line_stands_between_the_tables(self) -> None:
        _, first, _, then = printed(show_tables, self.archive).split("\n\n")
        self.assertEqual(
            [told.split()[:2] for told in (first, then)],
            [["strategy", "split"], ["strategy:", "restored"]],
        )

    def test_the_schedules_end_in_an_empty_line(self) -> None:
        self.assertRegex(printed(show_counterexamples, self.archive), r"[^\n]\n\n\Z")

    def test_progress_is_shown_on_a_terminal_alone(self) -> None:
        self.assertEqual(printed(progress, "3 of 12"), "")
        with contextlib.redirect_stdout(io.StringIO()) as told:
            with mock.patch.multiple(told, isatty=lambda: True, flush=mock.DEFAULT) as patched:
                progress("3 of 12")
                progress("")
        self.assertEqual(len(patched["flush"].mock_calls), 2)  # it stands in no whole line
        self.assertEqual(told.getvalue(), "\r\x1b[K3 of 12\r\x1b[K")

    def test_the_story_is_shown_only_if_both_scenarios_were_run(self) -> None:
        some = {"unfenced": self.archive["scenarios"]["unfenced"]}
        for scenarios, story in ((some, True), (self.archive["scenarios"], False)):
            self.assertNotIn("Final state:", printed(show_overview, scenarios, story))
        both = {**some, "fenced": self.archive["scenarios"]["fenced"]}
        for scenarios in (both, self.archive["scenarios"]):
            self.assertIn("Final state:", printed(show_overview, scenarios, True))

    def test_a_store_that_compares_nothing_shows_that_in_the_story(self) -> None:
        bug = self.archive["scenarios"]["unfenced"]
        told = printed(show_overview, {"unfenced": bug, "fenced": bug}, True)
        self.assertEqual(told.count('write "old" epoch 1: written'), 2)

    def test_a_cell_that_is_left_out_has_a_dash_and_a_table_without_rows_no_head(self) -> None:
        cells = dict(self.archive["guarantees"]["fenced"])
        del cells["split"], cells["stuck"]
        told = printed(show_tables, {"guarantees": {"fenced": cells}})
        self.assertRegex(told, r"fenced +- +holds +broken +broken +holds +- ")
        self.assertNotIn("restored", told)

    def test_words_are_colored_on_a_terminal_alone(self) -> None:
        with mock.patch("sys.stdout.isatty", return_value=True, create=True):
            with mock.patch.dict(os.environ):
                os.environ.pop("NO_COLOR", None)
                colored = highlight_verdicts("fenced  broken  holds  bug; safe  gap")
            with mock.patch.dict(os.environ, NO_COLOR="1"):
                self.assertEqual(highlight_verdicts("broken"), "broken")
        red, green, yellow = "\x1b[31m", "\x1b[32m", "\x1b[33m"
        for word, color in {"broken": red, "bug": red, "holds": green, "gap": yellow}.items():
            self.assertIn(f"{color}{word}\x1b[0m", colored)
        self.assertNotIn("\x1b", printed(show_tables, self.archive))


class LanesTest(unittest.TestCase):
    def schedules(self) -> Iterator[Any]:
        document = archive()
        for scenario in document["scenarios"].values():
            for result in variants_of(scenario).values():
                yield result["events"]
        for _, _, cell in broken_cells():
            yield cell["shortest"]

    def test_no_lane_passes_the_width_and_no_word_is_lost(self) -> None:
        for events in self.schedules():
            table = trace_table(events)
            told = list(aligned(table))
            self.assertLessEqual(max(map(len, told)), WIDTH)
            words = sorted(word for row in table for cell in row for word in cell.split())
            self.assertEqual(sorted(word for line in told for word in line.split()), words)
            self.assertEqual(len(table), len(events) + 1)

    def test_a_row_shows_only_what_its_call_has_changed(self) -> None:
        rows = trace_table(archive()["scenarios"]["fenced"]["events"])
        self.assertEqual(rows[0], ["tick", "A", "B", "lease table", "document"])
        self.assertEqual([row[3] for row in rows[1:]].count(""), 3)
        self.assertEqual([row[4] for row in rows if row[4]], ["document", "new, epoch 2"])

    def test_a_third_actor_shares_a_lane_under_its_name(self) -> None:
        rows = trace_table(archive()["scenarios"]["rollback"]["killed"]["events"])
        self.assertEqual(rows[0][1:3], ["A", "B, C"])
        self.assertEqual(rows[-1][2], "C: commit: committed")

    def test_a_release_is_shown_with_its_epoch(self) -> None:
        asked = {"lease": {"resource": "r", "owner": "A", "epoch": 3, "deadline": 9}}
        event = {"tick": 1, "actor": "A", "call": "release", "arguments": asked, "answer": True}
        self.assertIn("released, epoch 3", " ".join(aligned(trace_table([event]))))
        self.assertEqual(explain.epoch_of(event), 3)
        self.assertEqual(explain.epoch_of({"arguments": {}, "answer": None}), 0)

    def test_a_long_run_of_everything_stays_within_the_width(self) -> None:
        told = printed(show_counterexamples, archive()).splitlines()
        self.assertLessEqual(max(map(len, told)), WIDTH)
        self.assertGreater(len(told), 200)


def broken_cells() -> Iterator[tuple[str, str, Any]]:
    """Yield each broken cell of the archive with its guarantee and what was put back."""
    document = archive()
    rows = [("", cells) for cells in document["guarantees"].values()]
    for cases in document["restores"].values():
        rows += [(case, cells) for case, cells in cases.items()]
    for case, cells in rows:
        for name, cell in cells.items():
            if cell["verdict"] == "broken":
                yield case, name, cell


class ExplainTest(unittest.TestCase):
    def test_each_broken_cell_says_what_went_wrong_in_it(self) -> None:
        seen = set()
        for case, name, cell in broken_cells():
            told = describe_violation(name, cell["shortest"], bool(case))
            epochs = [int(epoch) for epoch in re.findall(r"epoch (\d+)", told)]
            if name == "split":
                says, holds = re.findall(r'(?:result|document) is "(\w+)"', told)
                self.assertNotEqual(says, holds)
            elif name in ("overwrite", "window"):
                accepted, before = epochs
                self.assertLess(accepted, before, told)
            elif name == "late":
                at, until = (int(tick) for tick in re.findall(r"tick (\d+)", told))
                self.assertLessEqual(until, at)
            elif name == "twice":
                one, other = re.findall(r"\b[A-Z]\b", told)
                self.assertNotEqual(one, other)
            else:
                self.assertRegex(
                    told, r"^New worker C .*: (write|claim|seal|complete) .*(conflict|stale)"
                )
            self.assertLessEqual(len(told), WIDTH)
            seen.add(name)
        self.assertEqual(seen, {*PROPERTY_NAMES})

    def explained(self, cells: Any, row: Row, *arguments: str) -> str:
        """Return what --explain prints where the search of this row finds these cells."""
        with mock.patch.object(
            explain, "explore", return_value=SearchResult(cells, 0, 0)
        ) as search:
            told = printed(run_experiment.main, ["--explain", *arguments])
        self.assertEqual(search.call_args.args[0], row)
        return told

    def test_a_broken_cell_is_searched_and_shown_by_its_schedule(self) -> None:
        cell = archive()["guarantees"]["fenced"]["window"]
        told = printed(run_experiment.main, ["--explain", "fenced", "window"])
        self.assertIn(f"in {cell['broken']:,} of {cell['schedules']:,} interleavings", told)
        for line in aligned(trace_table(cell["shortest"])):
            self.assertIn(line, told)
        final_state_line = "A's write with epoch 1 was accepted after B had acquired epoch 2."
        self.assertEqual(told.splitlines()[-1], final_state_line)

    def test_a_cell_that_holds_says_how_many_were_tried(self) -> None:
        cells, row = archive()["guarantees"]["guarded"], Row("guarded")
        told = self.explained(cells, row, "guarded", "window")
        self.assertIn("guarded, window: holds", told)
        self.assertIn(f"none of the {cells['window']['schedules']:,} interleavings", told)
        told = self.explained(cells, row, "guarded", "stuck")
        self.assertIn(
            f"none of the {cells['stuck']['schedules']:,} states with unfinished work", told
        )
        cells["window"]["verdict"] = "unknown"
        self.assertIn("Inconclusive", self.explained(cells, row, "guarded", "window"))

    def test_a_restore_is_explained_with_reconcile_and_without(self) -> None:
        cases, row = archive()["restores"]["fenced"], Row("fenced", "lease")
        told = self.explained(cases["lease"], row, "fenced", "twice", "--restored", "lease")
        self.assertIn("put_back lease", told)
        self.assertIn("released, epoch 1", told)
        self.assertIn("B acquired epoch 2, which A had already acquired.", told)
        case = "lease_reconciled"
        told = self.explained(
            cases[case], row._replace(reconciled=True), "fenced", "twice", "--restored", case
        )
        self.assertIn("twice: holds", told)

"""Test the experiment's printed output: traces, tables, legends and counterexamples."""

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
from experiment.checker.world import ModelConfig
from experiment.report import explain
from experiment.report.explain import describe_violation
from experiment.report.terminal import (
    COSTS,
    STRATEGY_DESCRIPTIONS,
    restore_table,
    show_counterexamples,
    show_main_verdicts,
    show_progress,
    show_tables,
)
from run_experiment import (
    DESCRIPTIONS,
    OUTCOMES,
    STRATEGIES,
    WIDTH,
    final_state_line,
    format_table,
    highlight_verdicts,
    outcome,
    show_scenario,
    summary_table,
    trace_table,
    variants_of,
)
from tests.experiment.support import printed
from tests.support.core import PROJECT_ROOT
from tests.support.slow import slow

RESULTS = PROJECT_ROOT / "results.json"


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


def recorded() -> Any:
    return json.loads(RESULTS.read_text(encoding="utf-8"))


class TerminalOutputTest(unittest.TestCase):
    """These tests format the recorded results, which equal those of a real run."""

    def setUp(self) -> None:
        self.recorded = recorded()

    def full_run(self, *options):
        """Return the lines of a run in which everything has the recorded results."""
        tables = {name: self.recorded[name] for name in ("guarantees", "restores")}
        scenarios = self.recorded["scenarios"].items()
        with (
            mock.patch.object(run_experiment, "run_scenarios", return_value=scenarios),
            mock.patch.object(cli, "check_all", return_value=(tables, "all")),
        ):
            return printed(run_experiment.main, ["--check", str(RESULTS), *options]).splitlines()

    @slow
    def test_full_run_has_headings_and_defines_its_terms(self) -> None:
        output = self.full_run()
        headings = [output[index - 1] for index, line in enumerate(output) if line.startswith("==")]
        self.assertEqual(headings, ["Scenario traces", "Scenario summary", "Model checker"])
        self.assertLessEqual(max(map(len, output)), WIDTH)
        self.assertRegex(output[-1], "^REPRODUCED")
        for term in (*OUTCOMES, "epoch", "sink", "fence", "tick"):
            self.assertTrue([line for line in output if line.startswith(f"  {term}  ")], term)
        for name in DESCRIPTIONS:
            self.assertTrue([line for line in output if line.startswith(f" {name} ")], name)
        traces = [name for name in DESCRIPTIONS if f"{name}: {DESCRIPTIONS[name]}" in output]
        self.assertEqual(traces, ["unfenced", "fenced", "window"])
        self.assertNotIn("holds ", "\n".join(output[output.index("Model checker") :]))

    @slow
    def test_verbose_run_has_every_verdict_and_defines_its_terms(self):
        output = self.full_run("--verbose")
        for term in (*STRATEGIES, *PROPERTY_NAMES, "holds", "broken", "unknown"):
            self.assertTrue([line for line in output if line.startswith(f"  {term}  ")], term)
        self.assertIn(printed(show_tables, self.recorded), "\n".join(output))

    def test_main_verdicts_come_from_the_model_checker(self):
        self.recorded["guarantees"]["sealed"]["overwrite"]["verdict"] = "broken"
        self.recorded["guarantees"]["guarded"]["overwrite"]["verdict"] = "unknown"
        output = printed(show_main_verdicts, self.recorded)
        self.assertRegex(output, r"newer write +unfenced, check_then_write, sealed +fenced\n")
        self.assertRegex(output, r"expired +all +none\n")

    def test_summary_classifies_each_scenario(self) -> None:
        table = summary_table(self.recorded["scenarios"])
        rows = {name: (end, label) for name, _, end, label in table}
        self.assertEqual(rows["unfenced"], ("new / old", "bug"))
        self.assertEqual(rows["fenced"], ("new / new", "safe"))
        self.assertEqual(rows["window"], ("new / new", "gap"))
        self.assertEqual(rows["rollback"], ("both rolled back", "safe"))
        self.assertEqual(rows["two_resources"], ("new / new", "safe"))
        self.assertEqual(rows["restored"], ("new / old; new / none", "bug; safe"))
        self.assertEqual(rows["every_pause"], ("overwrite in 2 of 20", "bug in 2"))

    def test_summary_names_what_a_rollback_has_not_undone(self):
        scenario = self.recorded["scenarios"]["rollback"]
        read_after_exception, read_after_kill = (run["events"][7] for run in scenario.values())
        read_after_exception["answer"] = [["new"]]
        read_after_kill["arguments"]["epoch"] = 2
        _, (_, _, values, _) = summary_table({"rollback": scenario})
        self.assertEqual(values, "document not undone; fence not undone")

    def test_accepted_stale_write_is_not_safe(self) -> None:
        for name in ("fenced", "two_files", "sealed"):
            result = copy.deepcopy(self.recorded["scenarios"][name])
            self.assertEqual(outcome(result), "safe")
            for event in result["events"]:
                event["answer"] = "written" if event["answer"] == "stale" else event["answer"]
            self.assertEqual(outcome(result), "gap", name)
            for row in result["sink"]:
                row["value"] = "old"
            self.assertEqual(outcome(result), "bug", name)

    def test_document_that_differs_from_the_result_is_a_bug(self) -> None:
        for recorded_result, document, output in (
            ("a", "b", "recorded result = a, document = b (OVERWRITTEN by a stale write)"),
            ("b", "a", "recorded result = b, document = a (OVERWRITTEN by a stale write)"),
            ("a", "a", "recorded result = a, document = a"),
            (None, "a", "recorded result = none, document = a"),
            ("a", None, "recorded result = a, document = none"),
        ):
            result = {
                "lease": [{"result": recorded_result}],
                "sink": [{"value": document}],
                "events": [],
            }
            self.assertEqual(final_state_line(result), f"Final state: {output}")
            self.assertEqual(outcome(result), "bug" if "OVERWRITTEN" in output else "safe")

    def test_write_is_stale_only_after_a_newer_claim(self) -> None:
        for call, expected in (("claim", "gap"), ("get", "safe"), ("audit", "safe")):
            events = [
                {"call": call, "answer": {"epoch": 2}, "arguments": {}},
                {"call": "write", "answer": "written", "arguments": {"epoch": 1}},
            ]
            self.assertEqual(outcome({"lease": [], "sink": [], "events": events}), expected, call)

    def test_reconciled_row_lists_verdicts_that_differ_from_normal(self) -> None:
        for word in ("broken", "unknown"):  # one sorts before "holds", the other after it
            tables = recorded()
            tables["restores"]["sealed"]["both_reconciled"]["split"]["verdict"] = word
            *others, last = restore_table(tables)
            self.assertTrue(last[-1].startswith(f"{word} holds "), last)
            self.assertEqual({row[-1] for row in others[1:]}, {"same as normal operation"})

    def test_scenario_prints_its_trace_and_final_state(self) -> None:
        self.assertEqual(printed(show_scenario, "two_files", self.scenario("two_files")), TWO_FILES)
        output = printed(show_scenario, "rollback", self.scenario("rollback")).split("\n\n")
        self.assertEqual(
            [variant.split(":")[0] for variant in output[:6:3]],
            ["rollback, exception", "rollback, killed"],
        )
        self.assertEqual(output[6:], [""])

    def test_scenario_with_many_variants_prints_one_row_each(self) -> None:
        output = printed(show_scenario, "every_pause", self.scenario("every_pause"))
        self.assertTrue(output.startswith(EVERY_PAUSE) and output.endswith("\n\n"), output)
        self.assertEqual((len(output.splitlines()), output.count("  bug\n")), (29, 2))

    def scenario(self, name: str) -> Any:
        return self.recorded["scenarios"][name]

    def test_each_strategy_and_property_is_described(self) -> None:
        self.assertEqual(list(STRATEGY_DESCRIPTIONS), list(STRATEGIES))
        self.assertEqual(list(COSTS), list(STRATEGIES))
        self.assertEqual(list(PROPERTY_DESCRIPTIONS), list(PROPERTY_NAMES))

    def test_tables_are_separated_by_a_blank_line(self) -> None:
        _, first, _, second = printed(show_tables, self.recorded).split("\n\n")
        self.assertEqual(
            [output.split()[:2] for output in (first, second)],
            [["strategy", "split"], ["strategy:", "restored"]],
        )

    def test_counterexamples_end_with_a_blank_line(self) -> None:
        self.assertRegex(printed(show_counterexamples, self.recorded), r"[^\n]\n\n\Z")

    def test_progress_is_shown_only_on_a_terminal(self) -> None:
        self.assertEqual(printed(show_progress, "3 of 12"), "")
        with contextlib.redirect_stdout(io.StringIO()) as output:
            with mock.patch.multiple(output, isatty=lambda: True, flush=mock.DEFAULT) as patched:
                show_progress("3 of 12")
                show_progress("")
        self.assertEqual(
            len(patched["flush"].mock_calls), 2
        )  # there is no newline to trigger a flush
        self.assertEqual(output.getvalue(), "\r\x1b[K3 of 12\r\x1b[K")

    def test_skipped_cell_is_a_dash_and_empty_table_is_omitted(self) -> None:
        cells = dict(self.recorded["guarantees"]["fenced"])
        del cells["split"], cells["stuck"]
        output = printed(show_tables, {"guarantees": {"fenced": cells}})
        self.assertRegex(output, r"fenced +- +holds +broken +broken +holds +- ")
        self.assertNotIn("restored", output)

    def test_verdicts_are_colored_only_on_a_terminal(self) -> None:
        with mock.patch("sys.stdout.isatty", return_value=True, create=True):
            with mock.patch.dict(os.environ):
                os.environ.pop("NO_COLOR", None)
                colored = highlight_verdicts("fenced  broken  holds  bug; safe  gap")
            with mock.patch.dict(os.environ, NO_COLOR="1"):
                self.assertEqual(highlight_verdicts("broken"), "broken")
        red, green, yellow = "\x1b[31m", "\x1b[32m", "\x1b[33m"
        for word, color in {"broken": red, "bug": red, "holds": green, "gap": yellow}.items():
            self.assertIn(f"{color}{word}\x1b[0m", colored)
        self.assertNotIn("\x1b", printed(show_tables, self.recorded))


class TraceTableTest(unittest.TestCase):
    def schedules(self) -> Iterator[Any]:
        document = recorded()
        for scenario in document["scenarios"].values():
            for result in variants_of(scenario).values():
                yield result["events"]
        for _, _, cell in broken_cells():
            yield cell["shortest"]

    def test_traces_wrap_without_losing_words(self) -> None:
        for events in self.schedules():
            table = trace_table(events)
            output = list(format_table(table))
            self.assertLessEqual(max(map(len, output)), WIDTH)
            words = sorted(word for row in table for cell in row for word in cell.split())
            self.assertEqual(sorted(word for line in output for word in line.split()), words)
            self.assertEqual(len(table), len(events) + 1)

    def test_row_shows_only_what_its_call_changed(self) -> None:
        rows = trace_table(recorded()["scenarios"]["fenced"]["events"])
        self.assertEqual(rows[0], ["tick", "A", "B", "lease table", "document"])
        self.assertEqual([row[3] for row in rows[1:]].count(""), 3)
        self.assertEqual([row[4] for row in rows if row[4]], ["document", "new, epoch 2"])

    def test_third_actor_is_labeled_in_the_shared_column(self) -> None:
        rows = trace_table(recorded()["scenarios"]["rollback"]["killed"]["events"])
        self.assertEqual(rows[0][1:3], ["A", "B, C"])
        self.assertEqual(rows[-1][2], "C: commit: committed")

    def test_rollback_shows_what_was_undone(self):
        for results in recorded()["scenarios"]["rollback"].values():
            changes = [row[4] for row in trace_table(results["events"])[1:] if row[4]]
            self.assertEqual(changes, ["old, epoch 1", "undone: new, epoch 2", "new, epoch 2"])

    def test_change_of_another_resource_is_labeled(self):
        rows = trace_table(recorded()["scenarios"]["two_resources"]["events"])
        changes = [row[4] for row in rows[1:] if row[4]]
        self.assertEqual(changes, ["summary: other, epoch 2", "new, epoch 1"])

    def test_release_shows_its_epoch(self) -> None:
        arguments = {"lease": {"resource": "r", "owner": "A", "epoch": 3, "deadline": 9}}
        event = {"tick": 1, "actor": "A", "call": "release", "arguments": arguments, "answer": True}
        self.assertIn("released, epoch 3", " ".join(format_table(trace_table([event]))))
        self.assertEqual(explain.epoch_of(event), 3)
        self.assertEqual(explain.epoch_of({"arguments": {}, "answer": None}), 0)

    def test_counterexamples_fit_the_line_width(self) -> None:
        output = printed(show_counterexamples, recorded()).splitlines()
        self.assertLessEqual(max(map(len, output)), WIDTH)
        self.assertGreater(len(output), 200)


def broken_cells() -> Iterator[tuple[str, str, Any]]:
    """Yield (restore case, property name, cell) for each recorded violation."""
    document = recorded()
    rows = [("", cells) for cells in document["guarantees"].values()]
    for cases in document["restores"].values():
        rows += [(case, cells) for case, cells in cases.items()]
    for case, cells in rows:
        for name, cell in cells.items():
            if cell["verdict"] == "broken":
                yield case, name, cell


class ExplainTest(unittest.TestCase):
    def test_every_violation_has_a_consistent_description(self) -> None:
        seen = set()
        for case, name, cell in broken_cells():
            output = describe_violation(name, cell["shortest"], bool(case))
            epochs = [int(epoch) for epoch in re.findall(r"epoch (\d+)", output)]
            if name == "split":
                recorded_result, document = re.findall(r'(?:result|document) is "(\w+)"', output)
                self.assertNotEqual(recorded_result, document)
            elif name in ("overwrite", "window"):
                accepted, before = epochs
                self.assertLess(accepted, before, output)
            elif name == "late":
                at, until = (int(tick) for tick in re.findall(r"tick (\d+)", output))
                self.assertLessEqual(until, at)
            elif name == "twice":
                one, other = re.findall(r"\b[A-Z]\b", output)
                self.assertNotEqual(one, other)
            else:
                self.assertRegex(
                    output, r"^New worker C .*: (write|claim|seal|complete) .*(conflict|stale)"
                )
            self.assertLessEqual(len(output), WIDTH)
            seen.add(name)
        self.assertEqual(seen, {*PROPERTY_NAMES})

    def run_explain(self, cells: Any, row: ModelConfig, *arguments: str) -> str:
        """Return the output of --explain when the model checker returns `cells`."""
        with mock.patch.object(
            explain, "explore", return_value=SearchResult(cells, 0, 0)
        ) as search:
            output = printed(run_experiment.main, ["--explain", *arguments])
        self.assertEqual(search.call_args.args[0], row)
        return output

    @slow
    def test_broken_property_prints_its_counterexample(self) -> None:
        cell = recorded()["guarantees"]["fenced"]["window"]
        output = printed(run_experiment.main, ["--explain", "fenced", "window"])
        self.assertIn(f"in {cell['broken']:,} of {cell['schedules']:,} interleavings", output)
        for line in format_table(trace_table(cell["shortest"])):
            self.assertIn(line, output)
        description = "A's write with epoch 1 was accepted after B had acquired epoch 2."
        self.assertEqual(output.splitlines()[-1], description)

    def test_unbroken_property_prints_how_much_was_checked(self) -> None:
        cells = recorded()["guarantees"]["guarded"]
        row = ModelConfig("guarded")
        output = self.run_explain(cells, row, "guarded", "window")
        self.assertIn("guarded, window: holds", output)
        self.assertIn(f"none of the {cells['window']['schedules']:,} interleavings", output)
        output = self.run_explain(cells, row, "guarded", "stuck")
        self.assertIn(
            f"none of the {cells['stuck']['schedules']:,} states with unfinished work", output
        )
        cells["window"]["verdict"] = "unknown"
        self.assertIn("Inconclusive", self.run_explain(cells, row, "guarded", "window"))

    def test_restore_is_explained_with_and_without_reconcile(self) -> None:
        cases = recorded()["restores"]["fenced"]
        row = ModelConfig("fenced", "lease")
        output = self.run_explain(cases["lease"], row, "fenced", "twice", "--restored", "lease")
        self.assertIn("put_back lease", output)
        self.assertIn("released, epoch 1", output)
        self.assertIn("B acquired epoch 2, which A had already acquired.", output)
        case = "lease_reconciled"
        output = self.run_explain(
            cases[case], row._replace(reconciled=True), "fenced", "twice", "--restored", case
        )
        self.assertIn("twice: holds", output)

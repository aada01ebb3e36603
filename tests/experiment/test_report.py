"""Test the Markdown output of --report."""

import json
import unittest
from typing import Any

from experiment.adapters import process
from experiment.checker.search import explore
from experiment.checker.world import ModelConfig
from experiment.report.summary import BROKEN_AS_EXPECTED, compare_counterexample, report_lines
from tests.support.core import JSONL_STORE_COMMAND, PROJECT_ROOT, use_store_command
from tests.support.slow import slow

RESULTS = PROJECT_ROOT / "results.json"


class ReportTest(unittest.TestCase):
    """The report compares a store's violations with those of leases.py."""

    def rows(self, tables: Any, skipped: dict[str, str]) -> list[list[str]]:
        """Return the cells of the report's table, and save its overall verdict."""
        output = [*report_lines("a|b", tables, skipped, "much")]
        header, line, *rows = (row for row in output if row.startswith("|"))
        self.assertEqual({row.count(" | ") for row in (header, *rows)}, {3})
        self.assertEqual(line, "|---|---|---|---|")
        self.verdict = output[0]
        return [row.strip("| ").split(" | ") for row in rows]

    @slow
    def test_violations_shared_with_leases_py_are_distinguished(self) -> None:
        tables = json.loads(RESULTS.read_text())
        reference_rows = self.rows(tables, {})
        self.assertIn(["fenced", "split, overwrite, twice, stuck", "holds"], reference_rows)
        late = '2 A claim at 0: epoch 1, until 2; 2 A write "a" epoch 1: written'
        self.assertIn(["fenced", "late", "broken, as with `leases.py`", late], reference_rows)
        self.assertEqual(len([row for row in reference_rows if "restore" in row[0]]), 1)
        self.assertNotIn("unfenced", [row[0] for row in reference_rows])  # not the store's sink
        with use_store_command(f"{JSONL_STORE_COMMAND} AcceptsStaleEpoch"):
            tables["guarantees"]["fenced"], *_ = explore(
                ModelConfig("fenced", store=process.__name__)
            )
        self.assertIn("**a\\|b** passed: the model checker found no violations", self.verdict)
        differing_rows = [row for row in self.rows(tables, {}) if row not in reference_rows]
        wrong = '**2 A write "a" epoch 1: written** (`leases.py`: stale)'
        self.assertEqual(
            [row[:3] for row in differing_rows[:2]],
            [["fenced", name, "**broken**"] for name in ("split", "overwrite")],
        )
        for row in differing_rows[:2]:
            self.assertIn(wrong, row[3])

    def test_only_the_first_differing_response_is_marked(self) -> None:
        late: Any = {"tick": 2, "actor": "A", "call": "write", "answer": "written"}
        late["arguments"] = {"resource": "report", "epoch": 1, "value": "a"}
        newer = {**late, "actor": "B", "arguments": {**late["arguments"], "epoch": 2}}
        output = compare_counterexample(ModelConfig("fenced"), [newer, late, late])[1]
        self.assertEqual(output.count("`leases.py`: stale"), 1)

    def test_restore_and_reconcile_are_replayed(self) -> None:
        claim = {"resource": "report", "owner": "A", "now": 0, "ttl": 2}
        lease = {"resource": "report", "owner": "A", "epoch": 2, "deadline": 2}
        finding = {"resource": "report", "what": "lease", "found": 1, "expected": 1002}
        write = {"resource": "report", "epoch": 2, "value": "a"}
        events: Any = [
            {"call": "backup", "arguments": {"of": "lease"}, "answer": None},
            {"call": "claim", "arguments": claim, "answer": lease},
            {"call": "write", "arguments": write, "answer": "written"},
            {"call": "put_back, reconcile", "arguments": {"of": "lease"}, "answer": [finding]},
        ]
        events = [{"tick": 0, "actor": "A", **event} for event in events]
        self.assertEqual(
            compare_counterexample(ModelConfig("fenced", "lease", True), events)[0],
            BROKEN_AS_EXPECTED,
        )

    def test_skip_reasons_are_escaped(self) -> None:
        tables = json.loads(RESULTS.read_text())
        skipped = {
            "guarantees.fenced": "it's a|b",
            "restores.fenced": "it's a|b",
            "restores.sealed.both": "`<no>`",
        }
        rows = self.rows(tables, skipped)
        self.assertIn(["fenced", "all", "skipped", "it's a\\|b"], rows)
        self.assertIn(["sealed, both restored", "all", "skipped", "\\`\\<no\\>\\`"], rows)
        self.assertEqual([row[0] for row in rows if row[0].startswith("fenced")], ["fenced"])


if __name__ == "__main__":
    unittest.main()

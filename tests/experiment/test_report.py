"""Pin the report: rows that the authors of a system can show."""

from __future__ import annotations

import json
import unittest
from typing import Any

from experiment.adapters import process
from experiment.checker.search import explore
from experiment.checker.world import Row
from experiment.report.summary import BROKEN_AS_EXPECTED, compare_counterexample, report_lines
from tests.support.core import ANSWERING, HERE, behind

RESULTS = HERE / "results.json"


class ReportTest(unittest.TestCase):
    """The rows that the authors of a system can show."""

    def rows(self, tables: Any, out: dict[str, str]) -> list[list[str]]:
        """Return the cells of the rows."""
        told = [*report_lines("a|b", tables, out, "much")]
        head, line, *rows = (row for row in told if row.startswith("|"))
        self.assertEqual({row.count(" | ") for row in (head, *rows)}, {3})
        self.assertEqual(line, "|---|---|---|---|")
        self.verdict = told[0]
        return [row.strip("| ").split(" | ") for row in rows]

    def test_what_leases_py_breaks_too_is_told_apart(self) -> None:
        tables = json.loads(RESULTS.read_text())
        ours = self.rows(tables, {})
        self.assertIn(["fenced", "split, overwrite, twice, stuck", "holds"], ours)
        late = '2 A claim at 0: epoch 1, until 2; 2 A write "a" epoch 1: written'
        self.assertIn(["fenced", "late", "broken, as with `leases.py`", late], ours)
        self.assertEqual(len([row for row in ours if "restore" in row[0]]), 1)
        self.assertNotIn("unfenced", [row[0] for row in ours])  # it would be about another sink
        with behind(f"{ANSWERING} FirstWins"):
            tables["guarantees"]["fenced"], *_ = explore(Row("fenced", store=process.__name__))
        self.assertIn("**a\\|b** passed: the model checker found no violations", self.verdict)
        theirs = [row for row in self.rows(tables, {}) if row not in ours]
        wrong = '**2 A write "a" epoch 1: written** (`leases.py`: stale)'
        self.assertEqual(
            [row[:3] for row in theirs[:2]],
            [["fenced", name, "**broken**"] for name in ("split", "overwrite")],
        )
        for row in theirs[:2]:
            self.assertIn(wrong, row[3])

    def test_only_the_first_answer_that_differs_is_marked(self) -> None:
        late: Any = {"tick": 2, "actor": "A", "call": "write", "answer": "written"}
        late["arguments"] = {"resource": "report", "epoch": 1, "value": "a"}
        newer = {**late, "actor": "B", "arguments": {**late["arguments"], "epoch": 2}}
        told = compare_counterexample(Row("fenced"), [newer, late, late])[1]
        self.assertEqual(told.count("`leases.py`: stale"), 1)

    def test_a_backup_that_is_put_back_and_reconciled_is_played_again(self) -> None:
        claim = {"resource": "report", "owner": "A", "now": 0, "ttl": 2}
        lease = {"resource": "report", "owner": "A", "epoch": 2, "deadline": 2}
        found = {"resource": "report", "what": "lease", "found": 1, "expected": 1002}
        write = {"resource": "report", "epoch": 2, "value": "a"}
        events: Any = [
            {"call": "backup", "arguments": {"of": "lease"}, "answer": None},
            {"call": "claim", "arguments": claim, "answer": lease},
            {"call": "write", "arguments": write, "answer": "written"},
            {"call": "put_back, reconcile", "arguments": {"of": "lease"}, "answer": [found]},
        ]
        events = [{"tick": 0, "actor": "A", **event} for event in events]
        self.assertEqual(
            compare_counterexample(Row("fenced", "lease", True), events)[0], BROKEN_AS_EXPECTED
        )

    def test_what_is_left_out_has_its_reason_as_it_was_written(self) -> None:
        tables = json.loads(RESULTS.read_text())
        out = {
            "guarantees.fenced": "it's a|b",
            "restores.fenced": "it's a|b",
            "restores.sealed.both": "`<no>`",
        }
        rows = self.rows(tables, out)
        self.assertIn(["fenced", "all", "skipped", "it's a\\|b"], rows)
        self.assertIn(["sealed, both restored", "all", "skipped", "\\`\\<no\\>\\`"], rows)
        self.assertEqual([row[0] for row in rows if row[0].startswith("fenced")], ["fenced"])


if __name__ == "__main__":
    unittest.main()

"""Pin that what the manual shows is what the project does."""

from __future__ import annotations

import contextlib
import io
import os
import re
import unittest
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import leases
from experiment.report.markdown import put
from leases import Fenced, Lease
from run_experiment import NAMES
from tests.conformance.contract import contract
from tests.project.documentation import code_blocks
from tests.support.core import HERE, DatabaseTest, lease
from tools.regenerate import blocks


class ReadmeTest(DatabaseTest):
    def setUp(self) -> None:
        super().setUp()
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        self.path = self.folder / "jobs.db"
        named = mock.patch.dict(os.environ, LEASES_DB=str(self.folder / "held.db"))
        named.start()
        self.addCleanup(named.stop)

    def text_of(self, page: str) -> str:
        return (HERE / page).read_text(encoding="utf-8")

    def code(self, page: str = "docs/guides/library.md") -> dict[str, Any]:
        """Run all of a page's Python as one module."""
        names: dict[str, Any] = {}
        for block in code_blocks(page, "python"):
            exec(compile(block, page, "exec"), names)
        return names

    def test_what_is_generated_is_what_stands_there(self) -> None:
        differ = put(blocks(), write=False)
        self.assertEqual(differ, [], "run python3 -m tools.regenerate")

    def test_each_claim_of_the_article_has_a_scenario(self) -> None:
        summary = self.text_of("docs/concepts/leases-and-fencing.md").partition("## 中文")[2]
        claims = re.findall(r"(?m)^\| .+ \| `(\w+)` \|$", summary)
        self.assertEqual((len(claims), {*claims} - {*NAMES}), (7, set()))

    def test_a_store_is_put_to_the_contract_in_a_suite_of_its_own(self) -> None:
        names = self.code("docs/guides/custom-stores.md")
        with contextlib.redirect_stdout(io.StringIO()) as told:
            suite = names["load_tests"](None, unittest.TestSuite(), None)
        self.assertEqual(suite.countTestCases(), contract(leases, "").countTestCases())
        self.assertEqual(told.getvalue(), "")
        result = unittest.TestResult()
        unittest.defaultTestLoader.loadTestsFromTestCase(names["MyClaimTest"]).run(result)
        self.assertTrue(result.wasSuccessful() and result.testsRun > 5, result)

    def test_the_prototype_runs_a_job_once(self) -> None:
        run_once = self.code()["run_once"]
        self.assertEqual(run_once("report/1", "A", lambda lease: "text"), "done")
        self.assertEqual(run_once("report/1", "B", lambda lease: "other"), "taken or done")
        self.assertEqual(self.stored()[0][4], "text")
        self.assertEqual(self.sunk(), [("report/1", 1, 1, 0, "text")])

    def test_the_prototype_that_lost_says_so(self) -> None:
        names = self.code()
        names["now"] = iter([0, 30_000, 30_001, 30_002]).__next__

        def overtaken(lease: Lease) -> str:
            self.assertEqual(names["run_once"]("r", "B", lambda lease: "new"), "done")
            return "old"

        self.assertEqual(names["run_once"]("r", "A", overtaken), "lost")
        self.assertEqual(self.sunk(), [("r", 2, 2, 0, "new")])

    def test_long_work_is_done_inside_a_heartbeat(self) -> None:
        work_long = self.code()["work_long"]
        steps = [lambda: "half", lambda: "whole"]
        self.assertEqual(work_long("report/1", "A", steps), "done")
        self.assertEqual(work_long("report/1", "B", steps), "taken or done")
        self.assertEqual(self.stored()[0][4], "whole")
        self.assertEqual(self.sunk(), [("report/1", 1, 1, 1, "whole")])

    def test_long_work_that_is_overtaken_stops_and_says_so(self) -> None:
        names = self.code()
        tick = 0
        names["now"] = lambda: tick

        def overtaken() -> str:
            nonlocal tick
            tick = 30_000
            self.assertEqual(names["run_once"]("r", "B", lambda lease: "new"), "done")
            return "old"

        steps = [lambda: "first", overtaken, partial(self.fail, "went on")]
        self.assertEqual(names["work_long"]("r", "A", steps), "lost")
        self.assertEqual(self.sunk(), [("r", 2, 2, 0, "new")])

    def test_data_and_result_are_there_together_or_not_at_all(self) -> None:
        names, table = self.code(), self.table()
        self.plain().execute("CREATE TABLE delivery (id, amount)")
        lease, ticks = table.claim("r", "A", now=0, ttl=10), [9, 10]
        names["now"] = lambda: ticks.pop(0)
        with self.assertRaises(TimeoutError):
            names["finish"](table, lease, [(1, 100)])
        self.assertEqual((self.stored()[0][4], self.stored("SELECT * FROM delivery")), (None, []))
        ticks += [8, 9]
        names["finish"](table, lease, [(1, 100)])
        self.assertEqual(self.stored()[0][4], "delivered")
        self.assertEqual(self.stored("SELECT * FROM delivery"), [(1, 100)])

    def test_an_operation_happens_once_whoever_retries_it(self) -> None:
        pay, sink = self.code("docs/concepts/delivery-semantics.md")["pay"], self.sink()
        for owner in (lease("A", 1), lease("A", 1), lease("B", 2)):
            pay(sink, owner, "invoice 7", 100)
        with self.assertRaises(Fenced):
            pay(sink, lease("A", 1), "invoice 8", 100)
        self.assertEqual(self.stored("SELECT * FROM payment"), [("invoice 7", 100)])

    def test_a_files_pointer_never_goes_back(self) -> None:
        publish, sink = self.code("docs/guides/library-recipes.md")["publish"], self.sink()
        answers = [publish(sink, lease("A", epoch), self.folder, f"{epoch}") for epoch in (1, 2, 1)]
        self.assertEqual(answers, ["written", "written", "stale"])
        self.assertEqual((self.folder / sink.get("r").value).read_text(encoding="utf-8"), "2")

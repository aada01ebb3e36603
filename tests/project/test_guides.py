"""Call the functions that the guides define, and check the manual's generated content."""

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
import test_leases
from experiment.report.markdown import update_blocks
from leases import Fenced, Lease
from run_experiment import DESCRIPTIONS
from tests.conformance.contract import contract
from tests.core import test_replaced_file
from tests.project.documentation import code_blocks, run_block
from tests.support.core import PROJECT_ROOT, DatabaseTest, lease
from tests.support.slow import slow
from tools.regenerate import experiment_blocks, survey_blocks


class GuideCodeTest(DatabaseTest):
    def setUp(self) -> None:
        super().setUp()
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        self.path = self.folder / "jobs.db"
        patcher = mock.patch.dict(os.environ, LEASES_DB=str(self.folder / "held.db"))
        patcher.start()
        self.addCleanup(patcher.stop)

    def read_page(self, page: str) -> str:
        return (PROJECT_ROOT / page).read_text(encoding="utf-8")

    def load_page(self) -> dict[str, Any]:
        """Run the library guide's Python blocks as one module, and return its namespace."""
        page = "docs/guides/library.md"
        namespace: dict[str, Any] = {}
        for block in code_blocks(page, "python"):
            exec(compile(block, page, "exec"), namespace)
        return namespace

    @slow
    def test_generated_blocks_are_up_to_date(self) -> None:
        outdated = update_blocks(experiment_blocks() | survey_blocks(), write=False)
        self.assertEqual(outdated, [], "run python3 -m tools.regenerate")

    def test_each_claim_of_the_article_has_a_scenario(self) -> None:
        summary = self.read_page("docs/concepts/leases-and-fencing.md").partition("## 中文")[2]
        claims = re.findall(r"(?m)^\| .+ \| `(\w+)` \|$", summary)
        self.assertEqual((len(claims), {*claims} - {*DESCRIPTIONS}), (8, set()))

    def test_table_of_claims_names_every_scenario_and_only_real_tests(self):
        page = self.read_page("docs/contributing/audit.md")
        table = page.partition("## Check the claims")[2].partition("\n## ")[0]
        self.assertCountEqual(re.findall(r"\| `(\w+)` \|", table), DESCRIPTIONS)
        tests = re.findall(r"`(\w+Test)\.(\w+)`", table)
        self.assertEqual(len(tests), len(DESCRIPTIONS) - 2)  # the two without a fence
        for case, method in tests:
            module = test_leases if hasattr(test_leases, case) else test_replaced_file
            self.assertTrue(hasattr(getattr(module, case), method), method)

    @slow
    def test_custom_store_guide_builds_the_contract_suite(self) -> None:
        namespace = run_block("docs/guides/other-stores.md", "Run the checks")
        with contextlib.redirect_stdout(io.StringIO()) as stdout:
            suite = namespace["load_tests"](None, unittest.TestSuite(), None)
        self.assertEqual(suite.countTestCases(), contract(leases, "").countTestCases())
        self.assertEqual(stdout.getvalue(), "")
        result = unittest.TestResult()
        unittest.defaultTestLoader.loadTestsFromTestCase(namespace["MyClaimTest"]).run(result)
        self.assertTrue(result.wasSuccessful() and result.testsRun > 5, result)

    def test_run_once_completes_a_job_once(self) -> None:
        run_once = self.load_page()["run_once"]
        self.assertEqual(run_once("report/1", "A", lambda lease: "text"), "done")
        self.assertEqual(run_once("report/1", "B", lambda lease: "other"), "taken or done")
        self.assertEqual(self.stored("SELECT result FROM lease"), [("text",)])
        self.assertEqual(self.stored_sink_rows(), [("report/1", 1, 1, 0, "text")])

    def test_run_once_reports_a_takeover(self) -> None:
        namespace = self.load_page()
        namespace["now"] = mock.Mock(side_effect=[0, 30_000, 30_001, 30_002])

        def superseded_work(lease: Lease) -> str:
            self.assertEqual(namespace["run_once"]("r", "B", lambda lease: "new"), "done")
            return "old"

        self.assertEqual(namespace["run_once"]("r", "A", superseded_work), "lost")
        self.assertEqual(self.stored_sink_rows(), [("r", 2, 2, 0, "new")])

    def test_work_long_stores_the_last_step_and_completes(self) -> None:
        work_long = self.load_page()["work_long"]
        steps = [lambda: "half", lambda: "whole"]
        self.assertEqual(work_long("report/1", "A", steps), "done")
        self.assertEqual(work_long("report/1", "B", steps), "taken or done")
        self.assertEqual(self.stored("SELECT result FROM lease"), [("whole",)])
        self.assertEqual(self.stored_sink_rows(), [("report/1", 1, 1, 1, "whole")])

    def test_work_long_stops_after_a_takeover(self) -> None:
        namespace = self.load_page()
        tick = 0
        namespace["now"] = lambda: tick

        def superseded_work() -> str:
            nonlocal tick
            tick = 30_000
            self.assertEqual(namespace["run_once"]("r", "B", lambda lease: "new"), "done")
            return "old"

        steps = [lambda: "first", superseded_work, partial(self.fail, "the stale worker continued")]
        self.assertEqual(namespace["work_long"]("r", "A", steps), "lost")
        self.assertEqual(self.stored_sink_rows(), [("r", 2, 2, 0, "new")])

    def test_finish_commits_data_and_result_atomically(self) -> None:
        namespace = self.load_page()
        table = self.table()
        self.connect().execute("CREATE TABLE delivery (id, amount)")
        lease = table.claim("r", "A", now=0, ttl=10)
        namespace["now"] = mock.Mock(side_effect=[9, 10])  # the lease expires inside the block
        with self.assertRaises(TimeoutError):
            namespace["finish"](table, lease, [(1, 100)])
        self.assertEqual(self.stored("SELECT result FROM lease"), [(None,)])
        self.assertEqual(self.stored("SELECT * FROM delivery"), [])
        namespace["now"] = mock.Mock(side_effect=[8, 9])
        namespace["finish"](table, lease, [(1, 100)])
        self.assertEqual(self.stored("SELECT result FROM lease"), [("delivered",)])
        self.assertEqual(self.stored("SELECT * FROM delivery"), [(1, 100)])

    def test_pay_is_idempotent_across_holders(self) -> None:
        pay = self.load_page()["pay"]
        sink = self.sink()
        for holder in (lease("A", 1), lease("A", 1), lease("B", 2)):
            pay(sink, holder, "invoice 7", 100)
        with self.assertRaises(Fenced):
            pay(sink, lease("A", 1), "invoice 8", 100)
        self.assertEqual(self.stored("SELECT * FROM payment"), [("invoice 7", 100)])

    def test_publish_rejects_the_file_of_a_stale_epoch(self) -> None:
        publish = self.load_page()["publish"]
        sink = self.sink()
        outcomes = [
            publish(sink, lease("A", epoch), self.folder, f"{epoch}") for epoch in (1, 2, 1)
        ]
        self.assertEqual(outcomes, ["written", "written", "stale"])
        self.assertEqual((self.folder / sink.get("r").value).read_text(encoding="utf-8"), "2")

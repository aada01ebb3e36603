"""Pin what the five files do alone in a folder, as the article's reader has them."""

from __future__ import annotations

import contextlib
import io
import json
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import run_experiment
from leases import STORE
from run_experiment import (
    DESCRIPTIONS,
    PLATFORM_SKIPS,
    SCENARIOS,
    ScenarioBackend,
    finish_run,
    format_value,
    parse_arguments,
    run_scenarios,
    summary_line,
    trace_lines,
)
from tests.support.core import HERE
from tests.support.spawned import FOREVER

FIVE = ("leases.py", "run_experiment.py", "test_leases.py", "results.json", "README.md")

ENDS = {  # said here by hand, since the archive can't be its own witness; a new one needs no line
    "unfenced": "new / old: OVERWRITTEN",
    "fenced": "new / new",
    "check_then_write": "new / old: OVERWRITTEN",
    "window": "new / new",
    "rollback": "none / new",
    "renewal": "newer / newer",
    "two_files": "new / new",
    "sealed": "new / new",
    "every_pause": "OVERWRITTEN in 2 of 20",
    "restored": "new / old: OVERWRITTEN; new / none",
    "invented": "new / new",
    "replaced": "new / new",
}
WINDOW = """\
window: A can still write until B's first write.

    tick  worker A                                other processes
       0  A claim: epoch 1, deadline 10
      10                                          B claim: epoch 2, deadline 20
      11  A write epoch 1, value old: written
      11                                          B write epoch 2, value new: written
      11                                          B complete epoch 2, result new: yes
      11  A write epoch 1, value old: stale
      11  A complete epoch 1, result old: no
"""


class ShownTest(unittest.TestCase):
    """What run_experiment.py says of the scenarios, without any folder."""

    def setUp(self) -> None:
        self.found = json.loads((HERE / "results.json").read_text(encoding="utf-8"))["scenarios"]

    def test_some_have_their_sink_in_a_file_of_its_own(self) -> None:
        """All end alike without it, but it is what they are about."""
        separate = set()
        for scenario in SCENARIOS:
            with ScenarioBackend().create_databases(scenario) as databases:
                if databases.sink != databases.leases:
                    separate.add(scenario.path.removeprefix("scenarios."))
        self.assertEqual(
            separate,
            {
                "two_files",
                "every_pause.inside a transaction that goes on",
                "every_pause.inside a transaction that is killed",
                "restored.as it is",
                "restored.reconciled",
            },
        )

    def test_a_line_says_how_a_scenario_ends(self) -> None:
        for name, end in ENDS.items():
            line = f" {name:16}  {DESCRIPTIONS[name]:47}  {end}"
            self.assertEqual(summary_line(name, self.found[name]), line)

    def test_trace_names_each_variant_and_shows_operator_actions(self) -> None:
        lines = [*trace_lines("restored", self.found["restored"])]
        titles = [line.partition(":")[0] for line in lines if line.startswith("restored")]
        self.assertEqual(titles, ["restored, as it is", "restored, reconciled"])
        self.assertIn("operator backup of sink\n", "\n".join(lines))
        self.assertIn("operator reconcile: ", "\n".join(lines))

    def test_calls_are_shown_where_their_worker_stands(self) -> None:
        self.assertEqual("\n".join(trace_lines("window", self.found["window"])), WINDOW)

    def test_what_is_left_out_stands_beside_its_reason(self) -> None:
        out = {"a": "slow", "b": "busy", "c": "".join(["sl", "ow"])}
        with contextlib.redirect_stdout(io.StringIO()) as told:
            finish_run(parse_arguments([]), {}, out, "nothing", recorded=None)
        self.assertEqual(
            told.getvalue().splitlines()[:2],
            ["skipped: a, c (slow)", "skipped: b (busy)"],
        )

    def test_an_answer_of_several_is_told_one_after_the_other(self) -> None:
        self.assertEqual(format_value([{"epoch": 1, "now": 2}, True, None]), "epoch 1; yes; no")

    def test_workers_are_stopped_by_signals_if_that_is_asked_for(self) -> None:
        with mock.patch.object(Path, "is_file", return_value=False):  # as if alone
            given = {
                pause: parse_arguments(["window", "--pause", pause])
                for pause in ("gate", "sigstop")
            }
        for pause, options in given.items():
            found = [("window", self.found["window"])]
            with (
                mock.patch.object(run_experiment, "run_scenarios", return_value=found) as played,
                contextlib.redirect_stdout(io.StringIO()) as told,
            ):
                self.assertEqual(options.run(options), 0)
            played.assert_called_once_with(
                ["window"], mock.ANY, use_signals=pause == "sigstop", skipped=PLATFORM_SKIPS
            )
            self.assertIn(f"\n\n{WINDOW}\nScenario summary\n", told.getvalue())

    def test_a_scenario_of_which_nothing_can_be_played_is_none(self) -> None:
        self.assertEqual(
            [*run_scenarios(["replaced"], ScenarioBackend(), skipped=["scenarios.replaced"])], []
        )


class AloneTest(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        for name in FIVE:
            shutil.copy(HERE / name, self.folder)

    def run_it(self, script: str, *arguments: str) -> Any:
        """Run a script as the reader does, without what is installed: the wheel has a folder."""
        command = [sys.executable, "-S", script, *arguments]
        options: Any = {"capture_output": True, "text": True, "timeout": FOREVER}
        return subprocess.run(command, cwd=self.folder, **options)

    def change(self, script: str, old: str, new: str) -> None:
        """Change a line, as somebody who tries what happens."""
        source = (self.folder / script).read_text(encoding="utf-8")
        self.assertEqual(source.count(old), 1, old)
        (self.folder / script).write_text(source.replace(old, new), encoding="utf-8")

    def test_the_scenarios_are_reproduced_and_the_rest_is_named(self) -> None:
        done = self.run_it(
            "run_experiment.py", "--check", "results.json", "--output", "reproduced.json"
        )
        self.assertEqual((done.returncode, done.stderr), (0, ""), done.stdout)
        told = done.stdout.splitlines()
        reason = "the model checker needs the experiment/ directory"
        self.assertIn(f"skipped: guarantees, restores ({reason})", told)
        stored_reason = "all orders are tried by experiment/, which isn't here"
        left_out = dict.fromkeys(PLATFORM_SKIPS, "Windows replaces no open file")
        left_out |= dict.fromkeys(("guarantees", "restores"), stored_reason)
        self.assertEqual(
            told[-1], f"REPRODUCED: results.json (all results; skipped: {', '.join(left_out)})"
        )
        self.assertIn("      11  A write epoch 1, value old: stale", told)
        part, whole = (
            json.loads((self.folder / name).read_text(encoding="utf-8"))
            for name in ("reproduced.json", "results.json")
        )
        if sys.platform == "win32":
            del whole["scenarios"]["replaced"]
        self.assertEqual(part, {"left_out": left_out, "scenarios": whole["scenarios"]})

    def test_quiet_omits_the_traces_and_the_summary(self):
        done = self.run_it("run_experiment.py", "fenced", "--quiet", "--check", "results.json")
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertRegex(done.stdout, r"\A(skipped: .*\n)*Checked .*\nREPRODUCED: .*\n\Z")

    def test_where_clause_of_store_rejects_the_stale_write(self) -> None:
        self.assertIn("WHERE clause of the `STORE` statement", run_experiment.__doc__ or "")
        self.change("leases.py", STORE, STORE.partition("WHERE")[0])
        done = self.run_it("run_experiment.py", "fenced", "--check", "results.json")
        self.assertEqual((done.returncode, done.stderr), (1, ""))
        self.assertIn("A write epoch 1, value old: written\n", done.stdout)
        self.assertRegex(done.stdout, r"\n fenced .* new / old: OVERWRITTEN\n")

    def test_outcome_of_only_names_the_reason_for_a_rejection(self) -> None:
        self.change("leases.py", "if epoch < row.fence:", "if False:")
        done = self.run_it("run_experiment.py", "fenced")
        self.assertIn("A write epoch 1, value old: conflict\n", done.stdout)
        self.assertRegex(done.stdout, r"\n fenced .* new / new\n")

    def test_a_part_replaces_no_whole_archive(self) -> None:
        done = self.run_it("run_experiment.py", "--output", "results.json")
        self.assertEqual((done.returncode, len(done.stderr.splitlines())), (2, 1), done.stderr)
        self.assertIn("refusing to overwrite results.json with partial results", done.stderr)
        same = (self.folder / "results.json").read_bytes() == (HERE / "results.json").read_bytes()
        self.assertTrue(same)

    def test_an_option_that_needs_a_folder_names_it(self) -> None:
        for script, folder, arguments in (
            ("run_experiment.py", "experiment/", ("--explain", "fenced", "window")),
            ("run_experiment.py", "experiment/", ("--page", "page.html", "--workers", "3")),
            ("run_experiment.py", "experiment/", ("--store", "leases", "fenced")),
            ("test_leases.py", "tests/", ("--store=leases",)),
            ("test_leases.py", "tests/", ("--soak", "1")),
        ):
            done = self.run_it(script, *arguments)
            self.assertEqual((done.returncode, done.stdout), (2, ""), arguments)
            self.assertRegex(done.stderr, rf"\A{script}: .*{arguments[0][:6]}.* {folder}.*\n\Z")

    def test_folders_of_the_same_names_that_are_not_ours_are_left_alone(self) -> None:
        for name in ("experiment", "tests"):
            (self.folder / name).mkdir()
            (self.folder / name / "__init__.py").write_text("raise SystemExit('not ours')")
        done = self.run_it("run_experiment.py", "fenced", "--check", "results.json")
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        done = self.run_it("test_leases.py", "SealTest")
        self.assertRegex(done.stderr, r"\nOK\n\Z")

    def test_whoever_changes_a_line_sees_which_rule_that_breaks(self) -> None:
        self.change("leases.py", "if epoch < row.fence:", "if epoch < row.fence - 1:")
        done = self.run_it("test_leases.py", "SinkTest")
        self.assertEqual(done.returncode, 1)
        self.assertIn("\nfailed: SinkTest.test_stale_worker_cannot_overwrite\n", done.stderr)
        self.assertIn("Running the core tests only.", done.stdout)

    def test_a_change_that_loops_for_ever_is_shown_where_it_does(self) -> None:
        self.change("leases.py", "or now >= self._deadline:", "or now < 0:")
        # Shorten the timeout only for the test that hangs.
        timeout = 'getattr(test, "patience", FOREVER)'
        self.change("test_leases.py", timeout, '0.5 if "busy_file" in test.id() else FOREVER')
        done = self.run_it("test_leases.py", "FileTest")
        self.assertEqual(done.returncode, 1)
        for where in ("leases.py", "test_busy_file_raises_after_the_timeout"):
            self.assertIn(where, done.stderr)
        self.assertIn("Timeout" if sys.platform == "win32" else "\nRan 2 tests in ", done.stderr)
        self.assertNotIn("test_claim_rechecks_the_row", done.stderr)  # it would hang as well


if __name__ == "__main__":
    unittest.main()

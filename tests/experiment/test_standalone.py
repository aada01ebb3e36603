"""Test the five top-level files without the rest of the repository."""

import contextlib
import io
import json
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import run_experiment
from leases import GRANT, RAISE_FENCE, STORE, WHILE_HELD
from run_experiment import (
    PLATFORM_SKIPS,
    SCENARIOS,
    ScenarioBackend,
    finish_run,
    parse_arguments,
    run_scenarios,
)
from tests.support.core import PROJECT_ROOT
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

STANDALONE_FILES = ("leases.py", "run_experiment.py", "test_leases.py", "results.json", "README.md")


class StandaloneOutputTest(unittest.TestCase):
    """Test the output of run_experiment.py when experiment/ is absent."""

    def setUp(self) -> None:
        self.scenarios = json.loads((PROJECT_ROOT / "results.json").read_text(encoding="utf-8"))[
            "scenarios"
        ]

    def test_expected_scenarios_use_a_separate_sink_file(self) -> None:
        """The results would not reveal a shared file, so check the paths directly."""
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

    def test_skipped_parts_are_grouped_by_reason(self) -> None:
        skipped = {"a": "slow", "b": "busy", "c": "".join(["sl", "ow"])}
        with contextlib.redirect_stdout(io.StringIO()) as output:
            finish_run(parse_arguments([]), {}, skipped, "nothing", recorded=None)
        self.assertEqual(
            output.getvalue().splitlines()[:2],
            ["skipped: a, c (slow)", "skipped: b (busy)"],
        )

    def test_pause_option_selects_signals(self) -> None:
        with mock.patch.object(Path, "is_file", return_value=False):  # hides experiment/
            options_by_pause = {
                pause: parse_arguments(["window", "--pause", pause])
                for pause in ("gate", "sigstop")
            }
        for pause, options in options_by_pause.items():
            results = [("window", self.scenarios["window"])]
            with (
                mock.patch.object(run_experiment, "run_scenarios", return_value=results) as run,
                contextlib.redirect_stdout(io.StringIO()) as output,
            ):
                self.assertEqual(options.run(options), 0)
            run.assert_called_once_with(
                ["window"], mock.ANY, use_signals=pause == "sigstop", skipped=PLATFORM_SKIPS
            )
            self.assertIn("\nwindow: ", output.getvalue())

    def test_fully_skipped_scenario_yields_no_results(self) -> None:
        self.assertEqual(
            [*run_scenarios(["replaced"], ScenarioBackend(), skipped=["scenarios.replaced"])], []
        )


@slow
class StandaloneScriptsTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)
        for name in STANDALONE_FILES:
            shutil.copy(PROJECT_ROOT / name, self.directory)

    def run_script(self, script: str, *arguments: str) -> Any:
        """Run a script without site-packages, which could supply the missing packages."""
        command = [sys.executable, "-S", script, *arguments]
        options: Any = {"capture_output": True, "text": True, "timeout": TIMEOUT_SECONDS}
        return subprocess.run(command, cwd=self.directory, **options)

    def edit_source(self, script: str, old: str, new: str) -> None:
        """Replace the only occurrence of `old` in a copied script."""
        source = (self.directory / script).read_text(encoding="utf-8")
        self.assertEqual(source.count(old), 1, old)
        (self.directory / script).write_text(source.replace(old, new), encoding="utf-8")

    def test_scenarios_are_reproduced_and_checker_is_skipped(self) -> None:
        completed = self.run_script(
            "run_experiment.py", "--check", "results.json", "--output", "reproduced.json"
        )
        self.assertEqual((completed.returncode, completed.stderr), (0, ""), completed.stdout)
        output = completed.stdout.splitlines()
        reason = "the model checker needs the full checkout"
        self.assertIn(f"skipped: the check of every interleaving ({reason})", output)
        stored_reason = "the model checker needs the full checkout"
        skipped = dict.fromkeys(PLATFORM_SKIPS, "Windows cannot replace an open file")
        skipped |= dict.fromkeys(("guarantees", "restores"), stored_reason)
        scope = f"all 16 scenarios match; {reason}"
        if PLATFORM_SKIPS:
            scope = f"in part; {reason}; skipped: scenarios.replaced"
        self.assertEqual(output[-1], f"REPRODUCED: results.json ({scope})")
        self.assertEqual(
            re.findall(r'write "\w+" epoch \d: (\w+)', completed.stdout),
            [*("written", "written"), *("written", "stale"), *("written", "written", "stale")],
        )
        self.assertRegex(completed.stdout, r"\n fenced .* safe\n.*\n window .* gap\n")
        partial, complete = (
            json.loads((self.directory / name).read_text(encoding="utf-8"))
            for name in ("reproduced.json", "results.json")
        )
        if sys.platform == "win32":
            del complete["scenarios"]["replaced"]
        self.assertEqual(partial, {"left_out": skipped, "scenarios": complete["scenarios"]})

    def test_broken_fence_fails_the_run_even_against_its_own_results(self) -> None:
        self.assertIn("WHERE clause of the `STORE` statement", run_experiment.__doc__ or "")
        self.edit_source("leases.py", STORE, STORE.partition("WHERE")[0])
        for option in "--output", "--check":
            completed = self.run_script("run_experiment.py", option, "own.json")
            self.assertEqual((completed.returncode, completed.stderr), (1, ""))
            self.assertRegex(completed.stdout, r"\n fenced .* new / old +FAILED\n")
            self.assertIn(
                'scenarios.fenced.answers.A write[0]: expected "stale", got "written"\n'
                "scenarios.fenced.sink[0].fence: expected 2, got 1\n",
                completed.stdout,
            )
            self.assertRegex(completed.stdout, r"\nFAILED: unexpected results in fenced, .*\n\Z")

    def test_each_condition_of_the_protocol_is_needed_by_a_scenario(self):
        always = "? IS NOT NULL"  # uses up the parameter
        for statement, condition, replacement, scenario in (
            (GRANT, "lease.epoch = ?", always, "claim_race"),
            (GRANT, "lease.deadline <= ?", always, "claim_race"),
            (GRANT, "lease.result IS NULL", "1", "claim_race"),
            (WHILE_HELD, "resource = ?", always, "two_resources"),
            (WHILE_HELD, "owner = ?", always, "namesake"),
            (WHILE_HELD, "epoch = ?", always, "namesake"),
            (WHILE_HELD, "deadline > ?", always, "renewal"),
            (WHILE_HELD, "result IS NULL", "1", "replay"),
            (STORE, "sink.fence", "excluded.fence", "sealed"),
            (STORE, "sink.epoch", "excluded.epoch", "sealed"),
            (STORE, "sink.seq", "excluded.seq", "replay"),
            (RAISE_FENCE, "sink.fence < excluded.fence", "1", "every_pause"),
        ):
            with self.subTest(condition):
                mutant = statement.replace(condition, replacement)
                self.assert_mutant_fails(statement, mutant, scenario)

    def assert_mutant_fails(self, old, new, scenario):
        """Assert that a scenario notices a change to leases.py, without --check."""
        self.setUp()  # a new directory, or a mutant of the same size could reuse cached bytecode
        self.edit_source("leases.py", old, new)
        completed = self.run_script("run_experiment.py", scenario)
        self.assertEqual((completed.returncode, completed.stderr), (1, ""))
        self.assertRegex(completed.stdout, rf"\nFAILED: unexpected results in {scenario}\n\Z")

    def test_outcome_of_only_names_the_reason_for_a_rejection(self) -> None:
        self.edit_source("leases.py", "if epoch < row.fence:", "if False:")
        completed = self.run_script("run_experiment.py", "fenced")
        self.assertIn('A write[0]: expected "stale", got "conflict"\n', completed.stdout)
        self.assertIn("recorded result = new, document = new\n", completed.stdout)

    def test_partial_results_do_not_overwrite_complete_ones(self) -> None:
        completed = self.run_script("run_experiment.py", "--output", "results.json")
        self.assertEqual(
            (completed.returncode, len(completed.stderr.splitlines())), (2, 1), completed.stderr
        )
        self.assertIn("refusing to overwrite results.json with partial results", completed.stderr)
        same = (self.directory / "results.json").read_bytes() == (
            PROJECT_ROOT / "results.json"
        ).read_bytes()
        self.assertTrue(same)

    def test_unavailable_option_names_the_missing_directory(self) -> None:
        for script, directory, arguments in (
            ("run_experiment.py", "experiment/", ("--explain", "fenced", "window")),
            ("run_experiment.py", "experiment/", ("--page", "page.html", "--workers", "3")),
            ("run_experiment.py", "experiment/", ("--store", "leases", "fenced")),
            ("test_leases.py", "tests/", ("--store=leases",)),
            ("test_leases.py", "tests/", ("--soak", "1")),
        ):
            completed = self.run_script(script, *arguments)
            self.assertEqual((completed.returncode, completed.stdout), (2, ""), arguments)
            self.assertRegex(
                completed.stderr, rf"\A{script}: .*{arguments[0][:6]}.* {directory}.*\n\Z"
            )

    def test_scripts_run_beside_unrelated_packages_with_the_same_names(self) -> None:
        for name in ("experiment", "tests"):
            (self.directory / name).mkdir()
            (self.directory / name / "__init__.py").write_text("raise SystemExit('not ours')")
        completed = self.run_script(
            "run_experiment.py", "fenced", "--quiet", "--check", "results.json"
        )
        self.assertEqual((completed.returncode, completed.stderr), (0, ""))
        self.assertRegex(completed.stdout, r"\A(skipped: .*\n)*Checked .*\nREPRODUCED: .*\n\Z")
        completed = self.run_script("test_leases.py", "--all", "SealTest")
        self.assertRegex(completed.stderr, r"\nOK\n\Z")

    def test_broken_library_fails_the_matching_core_test(self) -> None:
        self.edit_source("leases.py", "if epoch < row.fence:", "if epoch < row.fence - 1:")
        completed = self.run_script("test_leases.py", "SinkTest")
        self.assertEqual(completed.returncode, 1)
        self.assertIn("\nfailed: SinkTest.test_stale_worker_cannot_overwrite\n", completed.stderr)
        self.assertIn("Running the core tests only.", completed.stdout)

    def test_infinite_loop_is_reported_with_its_location(self) -> None:
        self.edit_source("leases.py", "or now >= self._deadline:", "or now < 0:")
        # Shorten the timeout only for the test that hangs.
        timeout = 'getattr(test, "patience", TIMEOUT_SECONDS)'
        self.edit_source(
            "test_leases.py", timeout, '0.5 if "busy_file" in test.id() else TIMEOUT_SECONDS'
        )
        completed = self.run_script("test_leases.py", "FileTest")
        self.assertEqual(completed.returncode, 1)
        for location in ("leases.py", "test_busy_file_raises_after_the_timeout"):
            self.assertIn(location, completed.stderr)
        self.assertIn(
            "Timeout" if sys.platform == "win32" else "\nRan 2 tests in ", completed.stderr
        )
        self.assertNotIn("test_claim_rechecks_the_row", completed.stderr)  # it would hang as well


if __name__ == "__main__":
    unittest.main()

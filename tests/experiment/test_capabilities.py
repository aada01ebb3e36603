"""Test which checks run, and which are skipped, on a store that lacks some calls."""

import contextlib
import io
import unittest

import run_experiment
from experiment.adapters import process, sink_only
from experiment.checker.capabilities import skipped_results
from tests.support.core import JSONL_STORE_COMMAND, PROJECT_ROOT, use_store_command
from tests.support.slow import slow

RESULTS = PROJECT_ROOT / "results.json"


@slow
class PartialStoreTest(unittest.TestCase):
    """A store with only a lock or only a sink gets the results that apply to it."""

    def run_cli(self, variant: str, *arguments: str) -> tuple[int, str]:
        """Run the experiment on a variant of jsonl_store.py, and return (status, output)."""
        output = io.StringIO()
        command = f"{JSONL_STORE_COMMAND} {variant}"
        with (
            contextlib.redirect_stdout(output),
            contextlib.redirect_stderr(output),
            use_store_command(command),
        ):
            return run_experiment.main(["--process", command, *arguments]), output.getvalue()

    def test_lock_only_store_skips_checks_that_need_a_sink_or_result(self) -> None:
        unsupported = "sink leases.complete leases.get leases.rows leases.advance"
        status, output = self.run_cli(f"none {unsupported}", "--check", str(RESULTS))
        self.assertEqual(status, 0, output)
        table, _, rest = output.partition("skipped: ")
        self.assertRegex(table, r"unfenced +- +broken +broken +broken +holds +- ")
        for path, call in (
            ("guarantees.unfenced.stuck", "leases.complete"),
            ("guarantees.check_then_write", "leases.get"),
            ("guarantees.fenced", "sink.write"),
            ("restores.sealed", "sink.get"),
            ("scenarios.every_pause", "leases.rows"),
        ):
            self.assertRegex(rest, rf"(?m){path}\b.* \({call}: not \| here\)$")
        self.assertRegex(
            output, r"\nstore under test: .*\n(skipped: .*\n)+Checked .*\nREPRODUCED: .*\n\Z"
        )

    def test_check_fails_if_every_requested_scenario_is_skipped(self):
        status, output = self.run_cli("none", "restored", "--check", str(RESULTS))
        self.assertEqual(status, 2, output)
        self.assertNotIn("REPRODUCED", output)

    def test_checker_runs_without_optional_calls(self) -> None:
        for unsupported, cell, verdict in (
            ("sink", "unfenced split", "broken"),  # the unfenced sink is still readable
            ("leases.renew", "fenced overwrite", "holds"),
            ("sink.get", "fenced overwrite", "holds"),
        ):
            status, output = self.run_cli(f"none {unsupported}", "--explain", *cell.split())
            self.assertEqual(status, 0, output)
            self.assertIn(f"{cell.replace(' ', ', ')}: {verdict}", output)

    def test_report_starts_with_the_overall_verdict(self) -> None:
        unsupported = "leases.complete leases.renew leases.get sink.seal"
        status, output = self.run_cli(f"none {unsupported} sink.write", "--report", "tiny")
        self.assertEqual(status, 0)
        self.assertRegex(output, r"\A\*\*tiny\*\* passed: (.|\n)*\| unfenced ")
        self.assertRegex(output, r"\nChecked .* started 2 times and received \d+ requests\.\n")
        status, output = self.run_cli(f"AcceptsStaleEpoch {unsupported}", "--report")
        self.assertEqual(status, 1)
        self.assertRegex(
            output, r"\A\*\*.* AcceptsStaleEpoch .*\*\* failed for these strategies: fenced\.\n"
        )

    def test_sink_only_store_uses_the_builtin_lease_table(self) -> None:
        arguments = ("--explain", "fenced", "overwrite")
        self.assertRegex(self.run_cli("none leases", *arguments)[1], "fenced, overwrite: holds")
        self.assertRegex(
            self.run_cli("AcceptsStaleEpoch leases", *arguments)[1], "fenced, overwrite: broken"
        )
        status, output = self.run_cli("none leases", "--explain", "fenced", "twice")
        self.assertEqual(
            (status, "cannot check fenced twice: leases.claim: " in output), (2, True), output
        )
        self.assertRegex(self.run_cli("none leases sink")[1], "neither `claim` nor `write`")

    def test_only_checks_that_need_a_missing_call_are_skipped(self) -> None:
        for unsupported, store, skipped, kept in (
            (
                "sink",
                process.__name__,
                "guarantees.fenced guarantees.sealed restores.fenced scenarios.fenced",
                "guarantees.unfenced guarantees.unfenced.split scenarios.unfenced",
            ),
            (
                "leases",
                sink_only.__name__,
                "guarantees.unfenced guarantees.guarded guarantees.fenced.twice "
                "scenarios.unfenced restores.sealed.lease.twice",
                "guarantees.fenced guarantees.fenced.split restores.sealed scenarios.renewal",
            ),
            (
                "leases.release",
                process.__name__,
                "restores.fenced",
                "guarantees.fenced scenarios.fenced",
            ),
            (
                "sink.seal",
                process.__name__,
                "guarantees.sealed restores.fenced.lease_reconciled scenarios.sealed",
                "guarantees.fenced restores.fenced restores.fenced.lease",
            ),
            (
                "sink.rows",
                process.__name__,
                "scenarios.fenced",
                "scenarios.unfenced guarantees.fenced",
            ),
            ("above", process.__name__, "guarantees.sealed scenarios.sealed", "guarantees.fenced"),
        ):
            with (
                self.subTest(unsupported),
                use_store_command(f"{JSONL_STORE_COMMAND} none {unsupported}"),
            ):
                actual = skipped_results(store)
                self.assertLessEqual({*skipped.split()}, {*actual})
                self.assertFalse({*kept.split()} & {*actual})


if __name__ == "__main__":
    unittest.main()

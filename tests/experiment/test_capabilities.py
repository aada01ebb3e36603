"""Pin what is left out on a store that lacks some calls, and what is shown of it all the same."""

from __future__ import annotations

import contextlib
import io
import unittest

import run_experiment
from experiment.adapters import process, sink_only
from experiment.checker.capabilities import skipped_results
from tests.support.core import ANSWERING, HERE, behind

RESULTS = HERE / "results.json"


class PartTest(unittest.TestCase):
    """Who has only a lock, or only a sink, gets the part of the tables that is about it."""

    def told(self, system: str, *arguments: str) -> tuple[int, str]:
        """Run the experiment on a system of tests/conformance/jsonl_store.py; return what it says."""
        told, command = io.StringIO(), f"{ANSWERING} {system}"
        with contextlib.redirect_stdout(told), contextlib.redirect_stderr(told), behind(command):
            return run_experiment.main(["--process", command, *arguments]), told.getvalue()

    def test_a_lock_alone_is_searched_without_a_sink_and_without_results(self) -> None:
        lacks = "sink leases.complete leases.get leases.rows leases.advance"
        status, told = self.told(f"none {lacks}", "--check", str(RESULTS))
        self.assertEqual(status, 0, told)
        table, _, rest = told.partition("skipped: ")
        self.assertRegex(table, r"unfenced +- +broken +broken +broken +holds +- ")
        for way, call in (
            ("guarantees.unfenced.stuck", "leases.complete"),
            ("guarantees.check_then_write", "leases.get"),
            ("guarantees.fenced", "sink.write"),
            ("restores.sealed", "sink.get"),
            ("scenarios.every_pause", "leases.rows"),
        ):
            self.assertRegex(rest, rf"(?m){way}\b.* \({call}: not \| here\)$")
        self.assertRegex(
            told, r"\nstore under test: .*\n(skipped: .*\n)+Checked .*\nREPRODUCED: .*\n\Z"
        )

    def test_check_fails_if_every_requested_scenario_is_skipped(self):
        status, output = self.told("none", "restored", "--check", str(RESULTS))
        self.assertEqual(status, 2, output)
        self.assertNotIn("REPRODUCED", output)

    def test_the_search_does_without_a_call_that_is_not_there(self) -> None:
        for lacks, cell, verdict in (
            ("sink", "unfenced split", "broken"),  # the sink that takes everything is read
            ("leases.renew", "fenced overwrite", "holds"),
            ("sink.get", "fenced overwrite", "holds"),
        ):
            status, told = self.told(f"none {lacks}", "--explain", *cell.split())
            self.assertEqual(status, 0, told)
            self.assertIn(f"{cell.replace(' ', ', ')}: {verdict}", told)

    def test_a_report_says_first_whether_anything_is_broken(self) -> None:
        lacks = "leases.complete leases.renew leases.get sink.seal"
        status, told = self.told(f"none {lacks} sink.write", "--report", "tiny")
        self.assertEqual(status, 0)
        self.assertRegex(told, r"\A\*\*tiny\*\* passed: (.|\n)*\| unfenced ")
        self.assertRegex(told, r"\nChecked .* started 2 times and received \d+ requests\.\n")
        status, told = self.told(f"FirstWins {lacks}", "--report")
        self.assertEqual(status, 1)
        self.assertRegex(told, r"\A\*\*.* FirstWins .*\*\* failed for these strategies: fenced\.\n")

    def test_a_sink_alone_is_searched_beside_the_lease_table_of_the_library(self) -> None:
        asked = ("--explain", "fenced", "overwrite")
        self.assertRegex(self.told("none leases", *asked)[1], "fenced, overwrite: holds")
        self.assertRegex(self.told("FirstWins leases", *asked)[1], "fenced, overwrite: broken")
        status, told = self.told("none leases", "--explain", "fenced", "twice")
        self.assertEqual(
            (status, "cannot check fenced twice: leases.claim: " in told), (2, True), told
        )
        self.assertRegex(self.told("none leases sink")[1], "neither `claim` nor `write`")

    def test_only_what_needs_a_call_is_left_out_for_want_of_it(self) -> None:
        every = (process.__name__, sink_only.__name__)
        for lacks, store, out, kept in (
            (
                "sink",
                every[0],
                "guarantees.fenced guarantees.sealed restores.fenced scenarios.fenced",
                "guarantees.unfenced guarantees.unfenced.split scenarios.unfenced",
            ),
            (
                "leases",
                every[1],
                "guarantees.unfenced guarantees.guarded guarantees.fenced.twice "
                "scenarios.unfenced restores.sealed.lease.twice",
                "guarantees.fenced guarantees.fenced.split restores.sealed scenarios.renewal",
            ),
            ("leases.release", every[0], "restores.fenced", "guarantees.fenced scenarios.fenced"),
            (
                "sink.seal",
                every[0],
                "guarantees.sealed restores.fenced.lease_reconciled scenarios.sealed",
                "guarantees.fenced restores.fenced restores.fenced.lease",
            ),
            ("sink.rows", every[0], "scenarios.fenced", "scenarios.unfenced guarantees.fenced"),
            ("above", every[0], "guarantees.sealed scenarios.sealed", "guarantees.fenced"),
        ):
            with self.subTest(lacks), behind(f"{ANSWERING} none {lacks}"):
                found = skipped_results(store)
                self.assertLessEqual({*out.split()}, {*found})
                self.assertFalse({*kept.split()} & {*found})


if __name__ == "__main__":
    unittest.main()

"""The contract tests and the experiment detect each deliberately broken store."""

import gc
import os
import subprocess
import sys
import tempfile
import types
import unittest
import warnings
from pathlib import Path
from typing import Any, ClassVar

import test_leases
from experiment.adapters import process
from experiment.adapters.stores import load_store
from leases import FencedSink, LeaseTable
from tests.conformance import broken_stores
from tests.conformance.broken_stores import (
    AcceptsStaleEpoch,
    ReleaseDeletesRow,
    ReleaseSetsDeadlineToNow,
    RenewIgnoresEpoch,
    RevivesExpired,
    SealLeavesNoRow,
    StrictlyHigher,
    patch_target,
)
from tests.support.core import JSONL_STORE_COMMAND, PROJECT_ROOT, use_store_command
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

RESULTS = PROJECT_ROOT / "results.json"


@slow
class BrokenStoreTest(unittest.TestCase):
    """Each mutant fails a specific contract test and both model-based tests."""

    DETECTED_BY: ClassVar[dict[Any, str]] = {
        AcceptsStaleEpoch: "SinkTest.test_write_outcome_depends_on_epoch_then_value",
        StrictlyHigher: "SealTest.test_seal_rejects_older_epochs_and_does_not_count_as_a_write",
        SealLeavesNoRow: "SealTest.test_seal_returns_sealed_only_if_it_raised_the_fence",
        ReleaseDeletesRow: "ClaimTest.test_epoch_and_fence_survive_release_expiry_and_restart",
        RenewIgnoresEpoch: "ClaimTest.test_same_owner_gets_a_new_epoch",
        RevivesExpired: "ClaimTest.test_lease_expires_at_its_deadline",
        ReleaseSetsDeadlineToNow: "ReleaseTest.test_released_resource_can_be_claimed_at_any_time",
    }

    def tearDown(self) -> None:
        with warnings.catch_warnings():  # finalize leaked objects now, not in a later test
            warnings.simplefilter("ignore", ResourceWarning)
            gc.collect()

    def failed_tests(self, names: list[str], **overrides: Any) -> set[str]:
        """Run the named tests on a store with these attributes replaced; return those that fail."""
        attributes = {"LeaseTable": LeaseTable, "FencedSink": FencedSink, **overrides}
        store = types.SimpleNamespace(**attributes)
        failed = set()
        for name in names:
            class_name, _, method = name.partition(".")
            case = type(class_name, (getattr(test_leases, class_name),), {"store": store})
            result = unittest.TestResult()
            case(method).run(result)
            self.assertEqual(result.testsRun, 1)
            if not result.wasSuccessful():
                failed.add(name)
        return failed

    def test_contract_detects_each_mutant(self) -> None:
        for mutant, name in self.DETECTED_BY.items():
            target = patch_target(mutant)
            table = "lease_table" if target == "LeaseTable" else "sink"
            expected = [name, f"StepsTest.test_each_call_on_each_row_of_the_{table}"]
            expected += ["ProgramsTest.test_random_programs_agree_with_the_oracle"]
            with self.subTest(mutant.__name__):
                self.assertEqual(self.failed_tests(expected, **{target: mutant}), {*expected})
                self.assertEqual(self.failed_tests([name]), set())

    def test_contract_detects_each_mutant_over_the_json_protocol(self) -> None:
        adapter = {
            "LeaseTable": process.LeaseTable,
            "FencedSink": process.FencedSink,
            "fresh": process.fresh,
        }
        with use_store_command(f"{JSONL_STORE_COMMAND} none"):
            self.assertEqual(
                self.failed_tests([self.DETECTED_BY[AcceptsStaleEpoch]], **adapter), set()
            )
        for mutant, name in self.DETECTED_BY.items():
            with (
                self.subTest(mutant.__name__),
                use_store_command(f"{JSONL_STORE_COMMAND} {mutant.__name__}"),
            ):
                self.assertEqual(self.failed_tests([name], **adapter), {name})

    def write_store_module(self, mutant: str) -> str:
        """Write a store module that uses the named mutant, and return its path."""
        directory = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(directory.cleanup)
        path = Path(directory.name, "broken.py")
        target = patch_target(getattr(broken_stores, mutant))
        path.write_text(
            f"import sys\n\nsys.path.insert(0, {str(PROJECT_ROOT)!r})\n"
            "from leases import FencedSink, LeaseTable\n"
            f"from tests.conformance.broken_stores import {mutant} as {target}\n",
            encoding="utf-8",
        )
        return str(path)

    @unittest.skipUnless(hasattr(os, "mkfifo"), "this platform has no named pipes")
    def test_contract_detects_a_non_atomic_write(self) -> None:
        """The bug appears only if another process writes between the check and the write."""
        name = self.write_store_module("TwoTransactions")
        store = load_store(name)
        with store.FencedSink(Path(name).with_name("sink.db")) as sink:
            outcomes = [sink.write("r", epoch, "v") for epoch in (12, 8)]
        self.assertEqual(outcomes, ["written", "stale"])
        for attributes, expected_failures in (
            ({"store": store, "name": name}, 1),
            ({"store": process}, 1),
            ({}, 0),  # the unmodified library
        ):
            case = type("Contending", (test_leases.ProcessTest,), attributes)
            result = unittest.TestResult()
            with use_store_command(f"{JSONL_STORE_COMMAND} TwoTransactions"):
                case("test_competing_processes_never_get_the_same_epoch").run(result)
            self.assertEqual(len(result.failures), expected_failures, result.errors)
            self.assertEqual(result.errors, [])

    def test_missing_store_is_reported_in_one_line(self) -> None:
        for script in ("test_leases.py", "run_experiment.py"):
            command = [sys.executable, str(PROJECT_ROOT / script), "--store", "no/such/store.py"]
            result = subprocess.run(
                command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
            )
            self.assertEqual(
                (result.returncode, len(result.stderr.splitlines())), (2, 1), result.stderr
            )
            self.assertIn("no/such/store.py", result.stderr)

    def test_experiment_detects_mutants(self) -> None:
        for mutant, scenario in (
            ("AcceptsStaleEpoch", "fenced"),
            ("StrictlyHigher", "sealed"),
            ("RevivesExpired", "renewal"),
        ):
            command = [sys.executable, str(PROJECT_ROOT / "run_experiment.py"), scenario, "--quiet"]
            command += ["--store", self.write_store_module(mutant), "--check", str(RESULTS)]
            result = subprocess.run(
                command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
            )
            with self.subTest(mutant):
                self.assertEqual(result.returncode, 1, result.stderr)
                self.assertIn(f"first at scenarios.{scenario}", result.stdout)

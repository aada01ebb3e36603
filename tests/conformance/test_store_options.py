"""The --store and --process options of test_leases.py."""

import gc
import os
import shlex
import sys
import unittest
import warnings
from unittest import mock

from experiment.adapters import process
from experiment.adapters.jsonl import ProtocolClient
from tests.conformance import soak
from tests.conformance.sequences import CALLS
from tests.support import main
from tests.support.core import JSONL_STORE_COMMAND, PROJECT_ROOT, ScriptTest, use_store_command
from tests.support.slow import slow


def clean_up_aborted_run() -> None:
    """Stop leftover store processes and finalize leaked objects without a ResourceWarning."""
    for client in [*ProtocolClient.running]:
        client.close()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)
        gc.collect()


class StoreOptionsTest(ScriptTest):
    def run_against(self, variant: str, *arguments: str) -> tuple[int, str, str]:
        """Run test_leases.py against jsonl_store.py, which gets `variant` as its arguments."""
        return self.run_script("--process", f"{JSONL_STORE_COMMAND} {variant}", *arguments)

    @slow
    def test_single_test_can_be_selected(self) -> None:
        name = "SealTest.test_seal_returns_sealed_only_if_it_raised_the_fence"
        status, _, stderr = self.run_against("none", name)
        self.assertEqual(status, 0)
        self.assertIn("Ran 1 test in", stderr)
        self.assertIn("no contract test named 'No' applies", self.run_against("none", "No")[2])

    @slow
    def test_python_only_class_is_reported_as_skipped(self) -> None:
        status, stdout, stderr = self.run_against("none", "ArgumentsTest")
        self.assertEqual(status, 2, stderr)  # no test remains to run
        self.assertRegex(stdout, r"\Askipped: ArgumentsTest \(applies only to Python stores\)\n\Z")

    @slow
    def test_careless_example_fails_the_sink_tests(self) -> None:
        example = PROJECT_ROOT / "examples" / "careless_store.py"
        command = shlex.join([sys.executable, str(example)])
        status, _, stderr = self.run_script("--process", command, "SinkTest")
        self.assertEqual(status, 1, stderr)
        self.assertIn("'written' != 'stale'", stderr)

        status, _, stderr = self.run_script("--process", command, "RenewTest")
        self.assertEqual(status, 0, stderr)
        self.assertNotIn("'written' != 'stale'", stderr)

    @slow
    def test_protocol_violation_aborts_the_run(self) -> None:
        gc.disable()  # only the cleanup may finalize what the aborted runs leave behind
        self.addCleanup(gc.enable)
        self.addCleanup(clean_up_aborted_run)
        for run in (("SealTest", "ClaimTest"), ("--soak", "9", "--seed", "1")):
            status, _, stderr = self.run_against("none noise", *run)
            self.assertEqual(status, 2, stderr)
            self.assertRegex(
                stderr, r"\ntest_leases.py: .*sent .*, got a log line: |\Atest_leases.py: "
            )

    @slow
    def test_soak_uses_only_supported_calls(self) -> None:
        with use_store_command(f"{JSONL_STORE_COMMAND} none sink.seal"):
            skipped = {*CALLS} - {*soak.supported_calls(process)}
        blocks = {"guard", "together", "transaction", "copy", "put_back"}
        self.assertEqual(skipped, {"seal", "take_over", "reconcile", *blocks})
        unsupported = "sink.seal leases.rows above seq"
        status, stdout, _ = self.run_against(f"none {unsupported}", "--soak", "0.2", "--seed", "1")
        self.assertEqual(status, 0, stdout)
        self.assertIn("skipped: seal (sink.seal: not | here)", stdout)
        with mock.patch.object(soak, "shrink", lambda program, _: program):  # it is slow
            status, stdout, _ = self.run_against(
                f"StrictlyHigher {unsupported}", "--soak", "9", "--seed", "5"
            )
        self.assertEqual(status, 1, stdout)
        self.assertIn("Last requests and responses, by process ID:", stdout)
        self.assertIn("os.environ['LEASES_PROCESS'] = ", stdout)
        self.assertRegex(
            stdout, r"reproduce: python3 test_leases.py --soak 1 --seed \d+ --process '.*"
        )

    def test_runner_error_propagates_without_a_store(self) -> None:
        with (
            mock.patch.object(main, "Loader", side_effect=ValueError),
            mock.patch.object(sys, "argv", ["test_leases.py"]),
            mock.patch.dict(os.environ),
        ):
            self.assertRaises(ValueError, main.main)

    def test_conflicting_or_empty_store_option_is_rejected(self) -> None:
        status, _, stderr = self.run_script("--process", "cat", "--store", "leases")
        self.assertEqual(status, 2, stderr)
        self.assertIn("mutually exclusive", stderr)
        status, _, stderr = self.run_script("--process", "")
        self.assertEqual(status, 2, stderr)
        self.assertIn("invalid command value: ''", stderr)


if __name__ == "__main__":
    unittest.main()

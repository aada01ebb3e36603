"""Pin how the tests are put to a store from the command line, and how soaks are."""

from __future__ import annotations

import gc
import os
import shlex
import sys
import unittest
import warnings
from unittest import mock

from experiment.adapters import process
from experiment.adapters.jsonl import Speaker
from tests.conformance import soak as soaking
from tests.conformance.sequences import CALLS
from tests.support import main as starting
from tests.support.core import ANSWERING, HERE, CommandedTest, behind


def collect() -> None:
    """Remove what a run has left that ended in its midst, without Python's warning of it."""
    for speaker in [*Speaker.running]:
        speaker.end()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)
        gc.collect()


class StoreRunsTest(CommandedTest):
    def put(self, system: str, *arguments: str) -> tuple[int, str, str]:
        """Put a system of tests/conformance/jsonl_store.py to the tests."""
        return self.commanded("--process", f"{ANSWERING} {system}", *arguments)

    def test_a_class_or_a_test_is_run_alone(self) -> None:
        whole = "SealTest.test_seal_returns_sealed_only_if_it_raised_the_fence"
        status, _, wrong = self.put("none", whole)
        self.assertEqual(status, 0)
        self.assertIn("Ran 1 test in", wrong)
        self.assertIn("no contract test named 'No' applies", self.put("none", "No")[2])

    def test_what_asks_python_is_left_out_by_name(self) -> None:
        status, told, wrong = self.put("none", "ArgumentsTest")
        self.assertEqual(status, 2, wrong)  # nothing of it is left
        self.assertRegex(told, r"\Askipped: ArgumentsTest \(applies only to Python stores\)\n\Z")

    def test_the_careless_example_fails_the_sink_tests(self) -> None:
        example = HERE / "examples" / "careless_store.py"
        command = shlex.join([sys.executable, str(example)])
        for case, failed in (("SinkTest", True), ("RenewTest", False)):
            status, _, wrong = self.commanded("--process", command, case)
            self.assertEqual(
                (status, "'written' != 'stale'" in wrong),
                (int(failed), failed),
                f"{example} answers so:\n{wrong}",
            )

    def test_who_breaks_the_protocol_ends_the_run(self) -> None:
        gc.disable()  # only collect() may finalize what the aborted runs leave behind
        self.addCleanup(gc.enable)
        self.addCleanup(collect)
        for run in (("SealTest", "ClaimTest"), ("--soak", "9", "--seed", "1")):
            status, _, wrong = self.put("none noise", *run)
            self.assertEqual(status, 2, wrong)
            self.assertRegex(
                wrong, r"\ntest_leases.py: .*sent .*, got a log line: |\Atest_leases.py: "
            )

    def test_a_soak_asks_for_what_there_is(self) -> None:
        with behind(f"{ANSWERING} none sink.seal"):
            spared = {*CALLS} - {*soaking.calls_of(process)}
        blocks = {"guard", "together", "transaction", "copy", "put_back"}
        self.assertEqual(spared, {"seal", "take_over", "reconcile", *blocks})
        lacks = "sink.seal leases.rows above seq"
        status, told, _ = self.put(f"none {lacks}", "--soak", "0.2", "--seed", "1")
        self.assertEqual(status, 0, told)
        self.assertIn("skipped: seal (sink.seal: not | here)", told)
        with mock.patch.object(soaking, "shrink", lambda program, _: program):  # which takes long
            status, told, _ = self.put(f"StrictlyHigher {lacks}", "--soak", "9", "--seed", "5")
        self.assertEqual(status, 1, told)
        self.assertIn("Last requests and responses, by process ID:", told)
        self.assertIn("os.environ['LEASES_PROCESS'] = ", told)
        self.assertRegex(
            told, r"reproduce: python3 test_leases.py --soak 1 --seed \d+ --process '.*"
        )

    def test_a_bug_of_the_tests_has_its_traceback(self) -> None:
        with (
            mock.patch.object(starting, "Loader", side_effect=ValueError),
            mock.patch.object(sys, "argv", ["test_leases.py"]),
            mock.patch.dict(os.environ),
        ):
            self.assertRaises(ValueError, starting.main)

    def test_a_store_is_named_once(self) -> None:
        status, _, wrong = self.commanded("--process", "cat", "--store", "leases")
        self.assertEqual((status, "mutually exclusive" in wrong), (2, True), wrong)
        status, _, wrong = self.commanded("--process", "")
        self.assertEqual((status, "invalid command value: ''" in wrong), (2, True), wrong)


if __name__ == "__main__":
    unittest.main()

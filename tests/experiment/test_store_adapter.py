"""Test --store: running the experiment on another store and skipping unsupported parts."""

import contextlib
import io
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import run_experiment
from experiment.adapters.stores import fresh, load_store
from experiment.checker.capabilities import skipped_results
from tests.support.core import PROJECT_ROOT
from tests.support.slow import slow

RESULTS = PROJECT_ROOT / "results.json"
# One store that provides its own locations, and one without transactions.
STORES = {
    "custom_locations": """
import contextlib, pathlib, tempfile
from leases import FencedSink, LeaseTable

@contextlib.contextmanager
def fresh():
    with tempfile.TemporaryDirectory() as directory:
        yield tuple(str(pathlib.Path(directory, name)) for name in ("one.db", "two.db"))
""",
    "bare": """
import leases

class Bare:
    def __init__(self, location, **options):
        self.wrapped = self.wrapped_type(location, **options)
    def __getattr__(self, name):
        return getattr(self.wrapped, name)
    def __enter__(self):
        return self
    def __exit__(self, *_):
        self.wrapped.close()

class LeaseTable(Bare):
    wrapped_type = leases.LeaseTable

class FencedSink(Bare):
    wrapped_type = leases.FencedSink
""",
}


@slow
class StoreAdapterTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    def store(self, name: str) -> str:
        """Write a store to a file that any process can import."""
        path = self.directory / f"{name}.py"
        path.write_text(f"import sys\nsys.path.insert(0, {str(PROJECT_ROOT)!r})\n{STORES[name]}")
        return str(path)

    def run_check(self, *arguments: str) -> tuple[int, list[str]]:
        with contextlib.redirect_stdout(io.StringIO()) as output:
            status = run_experiment.main([*arguments, "--check", str(RESULTS)])
        return status, output.getvalue().splitlines()

    def test_tables_are_read_through_the_stores_api(self) -> None:
        names = ("fenced", "rollback", "every_pause", "restored")
        with mock.patch.dict(run_experiment.PLATFORM_SKIPS, clear=True):  # same on all platforms
            status, output = self.run_check(*names, "--store", self.store("custom_locations"))
        self.assertEqual(status, 0, output)
        self.assertIn(
            "skipped: scenarios.restored, scenarios.replaced (only the built-in", output[-4]
        )
        self.assertIn("REPRODUCED", output[-1])

    def test_transaction_checks_are_skipped_if_unsupported(self) -> None:
        status, output = self.run_check(
            "unfenced", "rollback", "--quiet", "--store", self.store("bare")
        )
        self.assertEqual(status, 0, output)
        with mock.patch.dict(run_experiment.PLATFORM_SKIPS, clear=True):  # same on all platforms
            skipped = skipped_results(self.store("bare"))
        self.assertEqual(
            {path: reason for path, reason in skipped.items() if "every_pause" not in path},
            {
                "scenarios.restored": "only the built-in SQLite store can restore a file",
                "scenarios.replaced": "only the built-in SQLite store can restore a file",
                "scenarios.claim_race": "only the built-in SQLite store can pause inside a claim",
                "scenarios.rollback": "the sink has no transaction",
                "guarantees.guarded": "the lease table has no guard",
            },
        )
        self.assertEqual(len([path for path in skipped if "guarded before" in path]), 3)
        self.assertIn("the sink has no transaction", " ".join(output))
        with contextlib.redirect_stderr(io.StringIO()) as errors:
            arguments = ["--explain", "guarded", "window", "--store", self.store("bare")]
            self.assertEqual(run_experiment.main(arguments), 2)
        self.assertIn(
            "cannot check guarded window: the lease table has no guard", errors.getvalue()
        )

    def test_platform_skips_are_reported(self) -> None:
        with mock.patch.dict(run_experiment.PLATFORM_SKIPS, {"scenarios.window": "it can't be"}):
            status, output = self.run_check("window", "fenced", "--quiet")
        self.assertEqual(status, 0, output)
        self.assertIn("skipped: scenarios.window (it can't be)", output)

    def test_store_can_be_loaded_by_import_name(self) -> None:
        self.store("custom_locations")
        with mock.patch.object(sys, "path", [str(self.directory), *sys.path]):
            with fresh(load_store("custom_locations")) as (leases, sink):
                self.assertTrue(Path(leases).parent.is_dir())
        self.assertEqual([Path(location).name for location in (leases, sink)], ["one.db", "two.db"])
        self.assertFalse(Path(leases).parent.exists())

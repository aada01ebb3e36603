"""Pin that the experiment plays another store, and leaves out by name what it can't play."""

from __future__ import annotations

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
from tests.support.core import HERE

RESULTS = HERE / "results.json"
# A store with locations of its own, and one whose classes hand out no connection.
STORES = {
    "places": """
import contextlib, pathlib, tempfile
from leases import FencedSink, LeaseTable

@contextlib.contextmanager
def fresh():
    with tempfile.TemporaryDirectory() as folder:
        yield tuple(str(pathlib.Path(folder, name)) for name in ("one.db", "two.db"))
""",
    "bare": """
import leases

class Bare:
    def __init__(self, location, **patience):
        self.one = self.kind(location, **patience)
    def __getattr__(self, name):
        return getattr(self.one, name)
    def __enter__(self):
        return self
    def __exit__(self, *_):
        self.one.close()

class LeaseTable(Bare):
    kind = leases.LeaseTable

class FencedSink(Bare):
    kind = leases.FencedSink
""",
}


class StoresTest(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def store(self, name: str) -> str:
        """Write a store to a file that any process can import."""
        path = self.folder / f"{name}.py"
        path.write_text(f"import sys\nsys.path.insert(0, {str(HERE)!r})\n{STORES[name]}")
        return str(path)

    def run_it(self, *arguments: str) -> tuple[int, list[str]]:
        with contextlib.redirect_stdout(io.StringIO()) as told:
            status = run_experiment.main([*arguments, "--check", str(RESULTS)])
        return status, told.getvalue().splitlines()

    def test_what_a_store_holds_is_read_through_its_own_objects(self) -> None:
        names = ("fenced", "rollback", "every_pause", "restored")
        with mock.patch.dict(
            run_experiment.PLATFORM_SKIPS, clear=True
        ):  # the platform's own omissions
            status, told = self.run_it(*names, "--store", self.store("places"))
        self.assertEqual(status, 0, told)
        self.assertIn(
            "skipped: scenarios.restored, scenarios.replaced (only the built-in", told[-3]
        )
        self.assertIn("REPRODUCED", told[-1])

    def test_on_a_store_without_blocks_they_are_left_out(self) -> None:
        status, told = self.run_it("unfenced", "rollback", "--quiet", "--store", self.store("bare"))
        self.assertEqual(status, 0, told)
        with mock.patch.dict(
            run_experiment.PLATFORM_SKIPS, clear=True
        ):  # the platform's own omissions
            out = skipped_results(self.store("bare"))
        self.assertEqual(
            {path: why for path, why in out.items() if "every_pause" not in path},
            {
                "scenarios.restored": "only the built-in SQLite store can restore a file",
                "scenarios.replaced": "only the built-in SQLite store can restore a file",
                "scenarios.rollback": "the sink has no transaction",
                "guarantees.guarded": "the lease table has no guard",
            },
        )
        self.assertEqual(len([path for path in out if "guarded before" in path]), 3)
        self.assertIn("the sink has no transaction", " ".join(told))
        with contextlib.redirect_stderr(io.StringIO()) as errors:
            arguments = ["--explain", "guarded", "window", "--store", self.store("bare")]
            self.assertEqual(run_experiment.main(arguments), 2)
        self.assertIn(
            "cannot check guarded window: the lease table has no guard", errors.getvalue()
        )

    def test_what_the_system_cannot_do_is_left_out_too(self) -> None:
        with mock.patch.dict(run_experiment.PLATFORM_SKIPS, {"scenarios.window": "it can't be"}):
            status, told = self.run_it("window", "fenced", "--quiet")
        self.assertEqual(status, 0, told)
        self.assertIn("skipped: scenarios.window (it can't be)", told)

    def test_a_store_may_be_a_module_by_its_name(self) -> None:
        self.store("places")
        with mock.patch.object(sys, "path", [str(self.folder), *sys.path]):
            with fresh(load_store("places")) as (leases, sink):
                self.assertTrue(Path(leases).parent.is_dir())
        self.assertEqual([Path(one).name for one in (leases, sink)], ["one.db", "two.db"])
        self.assertFalse(Path(leases).parent.exists())

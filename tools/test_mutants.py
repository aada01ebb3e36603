#!/usr/bin/env python3
"""Test the mutation tool without running any mutants: python3 tools/test_mutants.py"""

from __future__ import annotations

import contextlib
import io
import re
import sys
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tools import mutants
from tools.mutants import PROJECT, TEST_FAILED, MutantTester, ProjectCopy, RunRecord
from tools.mutations import SQL_KEYWORD, SQL_MUTATIONS, Mutant, generate_mutants

CRASHED = 1  # an exit status
SOURCE = '''\
def call(a: int | None, *, b: int = 0) -> bool:
    """Do what UPDATE does."""
    declared: int
    if a < b:
        return False
    run("UPDATE t SET a = ? WHERE b = ? AND c > ?")
    pass
'''
SAMPLE_TESTS = """
import os, threading, unittest
class Test(unittest.TestCase):
    def test_flaky(self):
        if not os.path.exists("tried"):
            os.mkdir("tried")
            self.fail()
    def test_fails(self):
        threading.Timer(60, int).start()
        self.fail()
    def test_passes(self):
        pass
    def test_crashes(self):
        os._exit(7)
"""


def project_mutants(file):
    return generate_mutants(file, (PROJECT / file).read_text())


class MutationsTest(unittest.TestCase):
    def test_only_executable_code_is_mutated(self):
        lines = {}
        for mutant in generate_mutants("x.py", SOURCE):
            self.assertNotEqual(mutant.source, SOURCE)
            lines[mutant.name.removeprefix("x.py call: ")] = mutant.line
        run = 'run("UPDATE t SET a = ? WHERE b = ? AND c > ?") -> '
        for name, line in (
            ("if a < b: -> if a <= b:", 4),
            ("return False -> pass", 5),
            ("return False -> return True", 5),
            (run + 'run("UPDATE t SET a = ? WHERE c > ?")', 6),
            (run + 'run("UPDATE t SET a = ? WHERE b = ?")', 6),
            (run + 'run("UPDATE t SET a = ? WHERE b = ? OR c > ?")', 6),
            (run + 'run("UPDATE t SET a = ? WHERE b = ? AND c >= ?")', 6),
            (run + 'run("UPDATE t SET a = ?")', 6),
            (run + "pass", 6),
        ):
            self.assertEqual(lines.get(name), line, f"{name} is not among {list(lines)}")
        self.assertLessEqual(set(lines.values()), {1, 4, 5, 6})  # line 1 has a default value

    def test_every_file_to_mutate_exists(self):
        for file in mutants.FILES:
            self.assertTrue((PROJECT / file).is_file(), file)

    def test_every_sql_mutation_applies_to_the_library(self):
        source = (PROJECT / "leases.py").read_text()
        literals = re.findall(r'"""(?s:.*?)"""|"[^"\n]*"', source)
        statements = [literal for literal in literals if SQL_KEYWORD.search(literal)]
        for pattern, _ in SQL_MUTATIONS:
            self.assertTrue(any(re.search(pattern, sql) for sql in statements), pattern)

    def test_mutated_constant_affects_the_functions_that_use_it(self):
        mutant = next(
            mutant
            for mutant in project_mutants("leases.py")
            if mutant.name.startswith("leases.py module: RELEASE = ")
        )
        self.assertEqual(mutants.affected_functions(mutant), {"release"})


class ProjectCopyTest(unittest.TestCase):
    def test_discovery_finds_top_level_and_nested_tests(self):
        names = ProjectCopy(PROJECT).discover_tests()
        for prefix in ("test_leases.", "tests.core."):
            self.assertTrue(any(name.startswith(prefix) for name in names), prefix)

    def test_run_retries_a_failure_once_and_then_stops(self):
        with tempfile.TemporaryDirectory() as directory:
            for path in PROJECT.glob("[!.]*"):
                Path(directory, path.name).symlink_to(path)
            Path(directory, "sample.py").write_text(SAMPLE_TESTS)
            copy = ProjectCopy(Path(directory))
            for tests, expected_status, finished in (
                (("flaky", "passes"), 0, 2),
                (("passes", "fails", "passes"), TEST_FAILED, 2),
                (("passes", "crashes", "passes"), 7, 1),
            ):
                status, records = copy.run([(f"sample.Test.test_{name}", 20) for name in tests])
                self.assertEqual((status, len(records)), (expected_status, finished), records)


FAKE_RECORDS = {
    "slow": RunRecord("slow", seconds=3.0, called=["x.py call"]),
    "fast": RunRecord("fast", seconds=0.1, called=[]),
    "medium": RunRecord("medium", seconds=1.0, called=["y.py call", "x.py other"]),
}


class FakeProjectCopy:
    """A ProjectCopy whose tests have scripted results."""

    def __init__(self, directory):
        self.directory = directory
        self.statuses = {}  # the statuses of a test's next runs, after which it passes
        self.timeouts = {}  # the tests of the latest run, in order
        self.tested_source = None

    def discover_tests(self):
        return list(FAKE_RECORDS)

    def run(self, tests, profile=False):
        self.timeouts = dict(tests)
        self.tested_source = (self.directory / "x.py").read_text()
        records = []
        for name in self.timeouts:
            status = self.next_status(name)
            if status != CRASHED:
                records.append(FAKE_RECORDS[name])
            if status != 0:
                return status, records
        return self.next_status("the process"), records

    def next_status(self, name):
        statuses = self.statuses.get(name)
        return statuses.pop(0) if statuses else 0


def mutant_in(scope, source="a = 2"):
    return Mutant("x.py", 1, f"x.py {scope}: a = 1 -> {source}", source)


class MutantTesterTest(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.file = Path(directory.name, "x.py")
        self.file.write_text("a = 1")
        self.copy = FakeProjectCopy(Path(directory.name))

    def create_tester(self):
        with ThreadPoolExecutor(1) as pool:
            return MutantTester([self.copy], pool)

    def test_mutant_survives_only_if_every_test_passes(self):
        tester = self.create_tester()
        for statuses, expected in (
            ({}, "survived"),
            ({"slow": [TEST_FAILED]}, "killed by slow"),
            ({"slow": [CRASHED, CRASHED]}, "killed by slow, which timed out or crashed"),
            ({"slow": [CRASHED]}, "survived"),  # the retry passes
            ({"medium": [CRASHED, CRASHED]}, "killed by medium, which timed out or crashed"),
            ({"fast": [CRASHED], "medium": [CRASHED, TEST_FAILED]}, "killed by medium"),
            ({"the process": [CRASHED]}, "killed by the process, which timed out or crashed"),
        ):
            self.copy.statuses = statuses
            self.assertEqual(tester.test(mutant_in("unused")), expected)
            self.assertEqual(self.copy.tested_source, "a = 2")
            self.assertEqual(self.file.read_text(), "a = 1")

    def test_timeout_scales_with_the_baseline_and_has_a_minimum(self):
        self.create_tester().test(mutant_in("unused"))
        self.assertEqual(self.copy.timeouts, {"slow": 30, "fast": 5, "medium": 10})

    def test_mutant_that_does_not_compile_is_broken(self):
        self.assertEqual(self.create_tester().test(mutant_in("unused", "a =")), "broken")

    def test_callers_of_the_mutated_function_run_first(self):
        self.create_tester().test(mutant_in("Class.call"))
        self.assertEqual(list(self.copy.timeouts), ["slow", "fast", "medium"])

    def test_previous_killer_in_the_same_function_runs_before_callers(self):
        tester = self.create_tester()
        self.copy.statuses = {"medium": [TEST_FAILED]}
        first_tests = []
        for scope in ("call", "call", "elsewhere"):
            tester.test(mutant_in(scope))
            first_tests.append(next(iter(self.copy.timeouts)))
        self.assertEqual(first_tests, ["slow", "medium", "medium"])

    def test_failure_on_unmodified_code_aborts_the_run(self):
        for name, status in (("fast", TEST_FAILED), ("fast", CRASHED), ("the process", CRASHED)):
            self.copy.statuses = {name: [status]}
            with self.assertRaisesRegex(SystemExit, f"{name} fails on the unmodified code"):
                self.create_tester()


class MutationExitStatusTest(unittest.TestCase):
    FILE = "experiment/checker/properties.py"

    def exit_status(self, result, *options, listed="", again=False):
        """Run main() with `result` as the result of every mutant."""
        with tempfile.TemporaryDirectory() as directory:
            survivors = Path(directory, "surviving_mutants.txt")
            survivors.write_text(f"A reason.\n    {listed}\n" if listed else "")
            argv = ["mutants.py", self.FILE, *options]
            if again:
                argv += ["--again", str(survivors)]
            with (
                mock.patch.object(mutants, "ProjectCopy"),
                mock.patch.object(mutants, "MutantTester", autospec=True) as tester_class,
                mock.patch.object(mutants, "SURVIVORS_FILE", survivors),
                mock.patch.object(sys, "argv", argv),
                contextlib.redirect_stdout(io.StringIO()),
                contextlib.redirect_stderr(io.StringIO()),
            ):
                tester_class.return_value.test.return_value = result
                return mutants.main()

    def test_run_succeeds_only_if_results_match_the_survivor_list(self):
        name = project_mutants(self.FILE)[0].name
        killed = "killed by a test"
        self.assertEqual(self.exit_status(killed), 0)
        self.assertEqual(self.exit_status(killed, listed=name), 0)
        self.assertEqual(self.exit_status("survived"), 1)
        self.assertEqual(self.exit_status(killed, listed=f"{self.FILE} gone: a -> b"), 1)
        self.assertEqual(self.exit_status("survived", listed=name, again=True), 0)
        self.assertEqual(self.exit_status(killed, listed=name, again=True), 1)
        self.assertEqual(self.exit_status(killed, "--seconds", "-1"), 1)


class SurvivorListTest(unittest.TestCase):
    def test_every_listed_mutant_has_a_reason(self):
        reasons = mutants.parse_survivors(mutants.SURVIVORS_FILE.read_text())
        self.assertTrue(all(reason.endswith(".") for reason in reasons.values()), reasons)


if __name__ == "__main__":
    unittest.main()

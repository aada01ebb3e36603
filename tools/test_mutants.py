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
from typing import Any
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tools import mutants as planting
from tools.mutants import FAILED, PROJECT, UNSEEN, Copy, Trial, explained
from tools.mutations import MISTAKES, SQL, Mutant, mutants

SOURCE = '''\
def call(a: int | None, *, b: int = 0) -> bool:
    """Do what UPDATE does."""
    declared: int
    if a < b:
        return False
    run("UPDATE t SET a = ? WHERE b = ? AND c > ?")
    pass
'''


class MutationsTest(unittest.TestCase):
    def test_each_line_that_does_something_is_broken(self) -> None:
        found = {}
        for one in mutants("x.py", SOURCE):
            self.assertNotEqual(one.source, SOURCE)
            found[one.name.removeprefix("x.py call: ")] = one.line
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
            self.assertEqual(found.get(name), line, f"{name} is not among {[*found]}")
        self.assertLessEqual({*found.values()}, {1, 4, 5, 6})  # 1: the default

    def test_each_mistake_in_sql_can_be_made_in_the_library(self) -> None:
        source = PROJECT.joinpath("leases.py").read_text()
        strings = [
            one for one in re.findall(r'"""(?s:.*?)"""|"[^"\n]*"', source) if SQL.search(one)
        ]
        for pattern, _ in MISTAKES:
            self.assertTrue(any(re.search(pattern, one) for one in strings), pattern)


TESTS = """
import os, threading, unittest
class Test(unittest.TestCase):
    def test_first(self):
        if not os.path.exists("tried"):
            os.mkdir("tried")
            self.fail()
    def test_always(self):
        threading.Timer(60, int).start()
        self.fail()
    def test_never(self):
        pass
    def test_stops(self):
        os._exit(7)
"""


class CopyTest(unittest.TestCase):
    def test_a_test_that_fails_has_a_second_try(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            for one in PROJECT.glob("[!.]*"):
                Path(folder, one.name).symlink_to(one)
            Path(folder, "failing.py").write_text(TESTS)
            copy = Copy.__new__(Copy)
            copy.folder = Path(folder)
            for tests, end in (
                (("first", "never"), (0, 2)),
                (("never", "always", "never"), (FAILED, 2)),
                (("never", "stops", "never"), (7, 1)),
            ):
                status, noted = copy.run([(f"failing.Test.test_{name}", 20) for name in tests])
                self.assertEqual((status, len(noted)), end, noted)


class FakeCopy:
    """Stands for a copy of the project, in which tests end as they are told to."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.ends, self.asked = folder, dict[str, list[int]](), list[Any]()

    def run(self, tests: Any, watched: bool = False) -> tuple[int, list[Any]]:
        self.asked, noted = [*tests], list[Any]()
        if not tests:
            return 0, [["slow", "fast", "middling"]]
        self.source = self.folder.joinpath("x.py").read_text()
        seconds = {"slow": 3.0, "fast": 0.1, "middling": 1.0}
        called = {"slow": ["x.py call"], "fast": [], "middling": ["y.py call", "x.py other"]}
        for name, _ in self.asked:
            end = self.ends.get(name, []).pop(0) if self.ends.get(name) else 0
            if end not in (0, FAILED):
                return end, noted
            noted.append((name, seconds[name], called[name]))
            if end:
                return end, noted
        return self.ends.get("the process", [0])[0], noted


class TrialTest(unittest.TestCase):
    def test_a_mutant_is_unseen_only_if_every_test_has_passed(self) -> None:
        with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(1) as pool:
            file = Path(folder, "x.py")
            file.write_text("a = 1")
            copy: Any = FakeCopy(Path(folder))
            trial = Trial([copy], pool)
            for ends, what in (
                ({}, "survived"),
                ({"slow": [FAILED]}, "killed by slow"),
                ({"slow": [1, 1]}, "killed by slow, which timed out or crashed"),
                ({"slow": [1]}, "survived"),  # it ended when it was asked again
                ({"middling": [1, 1]}, "killed by middling, which timed out or crashed"),
                ({"fast": [1], "middling": [1, FAILED]}, "killed by middling"),
                ({"the process": [1]}, "killed by the process, which timed out or crashed"),
            ):
                copy.ends = ends
                self.assertEqual(trial.judge(Mutant("x.py", 1, "", "a = 2")), what)
                self.assertEqual((copy.source, file.read_text()), ("a = 2", "a = 1"))
            copy.ends = {}
            trial.judge(Mutant("x.py", 1, "", "a = 2"))
            self.assertEqual({*copy.asked}, {("slow", 30), ("fast", 5), ("middling", 10)})
            self.assertEqual(trial.judge(Mutant("x.py", 1, "", "a =")), "broken")

    def test_who_calls_the_changed_function_is_asked_first(self) -> None:
        with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(1) as pool:
            Path(folder, "x.py").write_text("a = 1")
            copy: Any = FakeCopy(Path(folder))
            trial = Trial([copy], pool)
            trial.judge(Mutant("x.py", 1, "x.py Class.call: a = 1 -> a = 2", "a = 2"))
            self.assertEqual([name for name, _ in copy.asked], ["slow", "fast", "middling"])

    def test_before_them_who_has_seen_another_in_the_same_function(self) -> None:
        with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(1) as pool:
            Path(folder, "x.py").write_text("a = 1")
            copy: Any = FakeCopy(Path(folder))
            trial = Trial([copy], pool)
            copy.ends = {"middling": [FAILED]}
            first = []
            for name in ("call", "call", "elsewhere"):
                trial.judge(Mutant("x.py", 1, f"x.py {name}: a = 1 -> a = 2", "a = 2"))
                first.append(copy.asked[0][0])
        self.assertEqual(first, ["slow", "middling", "middling"])

    def test_who_uses_a_changed_constant_is_concerned(self) -> None:
        (one, *_) = (
            one
            for one in mutants("leases.py", PROJECT.joinpath("leases.py").read_text())
            if one.name.startswith("leases.py module: RELEASE = ")
        )
        self.assertEqual(planting.concerned(one), {"release"})

    def test_a_test_that_fails_without_a_mistake_ends_it(self) -> None:
        with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(1) as pool:
            Path(folder, "x.py").write_text("a = 1")
            for name, end in (("fast", FAILED), ("fast", 1), ("the process", 1)):
                copy: Any = FakeCopy(Path(folder))
                copy.ends = {name: [end]}
                with self.assertRaisesRegex(SystemExit, f"{name} fails on the unmodified code"):
                    Trial([copy], pool)


class StatusTest(unittest.TestCase):
    def status(self, what: str, listed: str = "", *options: str) -> int:
        """Let each mistake in the guarantees come to this, and give the exit status."""
        with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as ending:
            unseen = Path(folder, "surviving_mutants.txt")
            unseen.write_text(f"A reason.\n    {listed}\n" if listed else "")
            given = (str(unseen) if option == "THE LIST" else option for option in options)
            argv = ["mutants.py", "experiment/checker/properties.py", *given]
            trial = mock.Mock(**{"return_value.judge.return_value": what})
            for patched in (
                mock.patch.multiple(planting, Copy=mock.Mock(), Trial=trial, UNSEEN=unseen),
                mock.patch.object(sys, "argv", argv),
                contextlib.redirect_stdout(io.StringIO()),
                contextlib.redirect_stderr(io.StringIO()),
            ):
                ending.enter_context(patched)
            return planting.main()

    def test_it_is_0_only_if_all_are_seen_that_are_not_listed(self) -> None:
        file = "experiment/checker/properties.py"
        (one, *_) = mutants(file, PROJECT.joinpath(file).read_text())
        self.assertEqual(self.status("killed by a test"), 0)
        self.assertEqual(self.status("killed by a test", one.name), 0)
        self.assertEqual(self.status("survived"), 1)
        self.assertEqual(self.status("killed by a test", f"{file} gone: a -> b"), 1)
        self.assertEqual(self.status("survived", one.name, "--again", "THE LIST"), 0)
        self.assertEqual(self.status("killed by a test", one.name, "--again", "THE LIST"), 1)
        self.assertEqual(self.status("killed by a test", "", "--seconds", "-1"), 1)


class ListTest(unittest.TestCase):
    def test_each_that_is_listed_has_a_reason(self) -> None:
        listed = explained(UNSEEN.read_text())
        self.assertTrue(all(reason.endswith(".") for reason in listed.values()), listed)


if __name__ == "__main__":
    unittest.main()

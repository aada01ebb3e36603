"""Test discovery and the parallel test runner."""

from __future__ import annotations

import gc
import importlib
import os
import subprocess
import sys
import tempfile
import traceback
import unittest
import venv
from collections import Counter
from collections.abc import Iterator
from concurrent import futures
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import test_leases
from experiment.adapters.jsonl import ProtocolError, last_said
from experiment.adapters.stores import load_store, memory
from tests.conformance.contract import contract
from tests.support.core import HERE
from tests.support.platforms import skip_unsupported
from tests.support.spawned import SPAWN

# The processes that multiprocessing starts inherit the ban on keeping it, and can only read it.
COMPILED = "import multiprocessing.spawn, concurrent.futures.process, tests.support.runner as t; t.Loader()"

# These need servers, a browser, strace or an idle machine. `.ci/run` has a stage for each.
CI_ONLY_PACKAGES = frozenset({"browser", "crash", "integration", "stress"})


def discover(directory: Path) -> list[str]:
    """Return the names of the test modules under `directory`, at any depth."""
    names = []
    for path in sorted(directory.rglob("test_*.py")):
        parts = path.relative_to(directory).with_suffix("").parts
        if parts[0] not in CI_ONLY_PACKAGES:
            names.append(".".join((directory.name, *parts)))
    return names


class Loader(unittest.TestLoader):
    """Finds the tests that stand in tests/, or those of a store, all of them or by a name."""

    def __init__(self, store: str = "", shown: str = "") -> None:
        super().__init__()
        self.store, self.shown = store, shown or store
        self.files = [test_leases, *map(importlib.import_module, discover(HERE / "tests"))]
        skip_unsupported()

    def loadTestsFromModule(self, module: Any, *_: Any, **__: Any) -> unittest.TestSuite:
        """Return all tests, side by side; with --store the contract's alone."""
        load = super().loadTestsFromModule
        if module is not test_leases:
            return load(module)
        if not self.store:
            return ParallelSuite(map(load, self.files))
        suite = contract(load_store(self.store), self.store)
        print(f"Running {suite.countTestCases()} contract tests against {self.shown}")
        return suite

    def loadTestsFromName(self, name: str, module: Any = None) -> unittest.TestSuite:
        """Return the tests of a package, module, class or method, wherever it is in tests/."""
        head, _, test = name.partition(".")
        if self.store:
            every = each_test(contract(load_store(self.store), self.store, head))
            found = [one for one in every if test in ("", one.id().rpartition(".")[2])]
            if not found:
                raise ValueError(f"no contract test named {name!r} applies to this store")
            return unittest.TestSuite(found)
        if selected := [file for file in self.files if f".{name}." in f"{file.__name__}."]:
            suite = ParallelSuite if len(selected) > 1 else unittest.TestSuite
            return suite(map(super().loadTestsFromModule, selected))
        for file in self.files:
            if file.__name__.endswith(f".{head}"):
                return super().loadTestsFromName(test, file)
            module = file if hasattr(file, head) and not hasattr(module, head) else module
        return super().loadTestsFromName(name, None if head == "tests" else module)


class StoreResult(unittest.TextTestResult):
    """Names what a store leaves out, and ends the run where a process breaks the protocol."""

    def addError(self, test: Any, err: Any) -> None:
        super().addError(test, err)
        self.look_at(err[1], self.errors)

    def addFailure(self, test: Any, err: Any) -> None:
        super().addFailure(test, err)
        self.look_at(err[1], self.failures)

    def addSubTest(self, test: Any, subtest: Any, err: Any) -> None:
        super().addSubTest(test, subtest, err)
        if err:
            wrong = issubclass(err[0], test.failureException)
            self.look_at(err[1], self.failures if wrong else self.errors)

    def look_at(self, error: Exception, told: list[Any]) -> None:
        """Add what was said last to what is told of an error."""
        if isinstance(error, ProtocolError):
            self.stream.writeln()
            raise error
        test, trace = told.pop()
        told.append((test, "\n".join([trace, *last_said()])))

    def printErrors(self) -> None:
        super().printErrors()
        for test, reason in dict(self.skipped).items():
            name = ".".join(test.id().split(".")[-2:])
            print(f"skipped: {name} ({reason})", file=sys.stderr)


class StoreRunner(unittest.TextTestRunner):
    """Runs the tests that a store is put to."""

    resultclass: Any = StoreResult


class ParallelSuite(unittest.TestSuite):
    """Tests of which each is run by whichever of four processes is free.

    That is more than the two cores that the suite is meant for, since some tests wait.
    """

    def run(self, result: unittest.TestResult, debug: bool = False) -> unittest.TestResult:
        """Run them all, and report them in their order."""
        tests, turns = [*each_test(self)], Counter[str]()
        by_turns = list[tuple[int, str]]()  # one of each file, since those of one wait alike
        for test in tests:
            turns[type(test).__module__] += 1
            by_turns.append((turns[type(test).__module__], test.id()))
        with bare_python(), futures.ProcessPoolExecutor(4, SPAWN, prepare) as pool:
            came = {name: pool.submit(run_in_worker, name) for _, name in sorted(by_turns)}
            for test in tests:
                how, found = came[test.id()].result()
                result.startTest(test)
                getattr(result, how)(test, *found)
                result.stopTest(test)
                if how == "addSkip":
                    print(f"\nskipped: {test.id()} ({found[0]})", file=sys.stderr)
                if result.shouldStop:
                    pool.shutdown(cancel_futures=True)
                    break
        return result


@contextmanager
def bare_python() -> Iterator[None]:
    """Have all processes start a Python without the packages that are installed here.

    No test needs one, and the suite starts hundreds of processes. Where Python is told to keep
    nothing that it compiles, each would compile all modules anew: it is kept for as long as we run.
    """
    # Coverage must stay importable. On Windows, a virtual environment's python.exe is a launcher,
    # so handles and kills would go to the wrong process.
    if "coverage" in sys.modules or os.name == "nt":
        yield
        return
    before = sys.executable
    with tempfile.TemporaryDirectory(prefix="leases-python-") as folder:
        venv.create(folder, symlinks=True)
        python = os.path.join(folder, "bin", "python")
        if os.environ.pop("PYTHONDONTWRITEBYTECODE", ""):
            os.environ["PYTHONPYCACHEPREFIX"] = os.path.join(folder, "compiled")
            subprocess.run([python, "-c", COMPILED], cwd=HERE, check=True)
        SPAWN.set_executable(python)
        try:
            yield
        finally:
            SPAWN.set_executable(before)


def each_test(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    """Yield the tests of a suite and of the suites in it."""
    for test in suite:
        if isinstance(test, unittest.TestSuite):
            yield from each_test(test)
        else:
            yield test


def prepare() -> None:
    """Prepare a process that runs tests."""
    forget_main()
    Loader()
    gc.freeze()  # what is imported stays, and need not be looked through again and again


def forget_main() -> None:
    """Spare what this process will spawn the import of its main module, of which it has no use."""
    vars(sys.modules["__main__"]).pop("__file__", None)


def run_in_worker(name: str) -> tuple[str, tuple[Any, ...]]:
    """Run a test, and remove what it has left, which would else go in the midst of another."""
    uncaught = list[str]()

    def record(event: Any) -> None:
        if event.exc_type is not SystemExit:  # which is a normal way to end a thread
            error = event.exc_type, event.exc_value, event.exc_traceback
            uncaught.extend(traceback.format_exception(*error))

    # unittest only prints exceptions from threads and finalizers, even with -W error.
    with mock.patch("threading.excepthook", record), mock.patch("sys.unraisablehook", record):
        outcome, details = run_apart(name)
        gc.collect()
    if not uncaught:
        return outcome, details
    report = "uncaught exception in a thread or finalizer:\n" + "".join(uncaught)
    if outcome in ("addError", "addFailure"):
        report = f"{details[0][1]}\n{report}"
    return "addError", (as_exc_info(report),)


def run_apart(name: str) -> tuple[str, tuple[Any, ...]]:
    """Run a test in this process; return the name of a result's method, and its arguments."""
    result = unittest.TestResult()
    try:
        unittest.defaultTestLoader.loadTestsFromName(name).run(result)
    except SystemExit:  # from a class or module fixture; it would become the run's exit status
        return "addError", (as_exc_info(traceback.format_exc()),)
    # Subtests and cleanups can give one test several outcomes. Report the worst.
    if problems := result.errors + result.failures:
        report = "\n".join(f"{test}\n{trace}" for test, trace in problems)
        return "addError" if result.errors else "addFailure", (as_exc_info(report),)
    if result.unexpectedSuccesses:
        return "addUnexpectedSuccess", ()
    if result.expectedFailures:
        return "addExpectedFailure", (as_exc_info(result.expectedFailures[0][1]),)
    if result.skipped:
        return "addSkip", (result.skipped[0][1],)
    return "addSuccess", ()


def as_exc_info(report: str) -> tuple[type[AssertionError], AssertionError, None]:
    """Wrap a formatted traceback so that it can be sent to the parent process."""
    return AssertionError, AssertionError(report), None


def use_ram_disk() -> None:
    """Have temporary folders in memory: no test is about the disk, and all would wait for it."""
    if "TMPDIR" not in os.environ and (location := memory()):
        os.environ["TMPDIR"] = location

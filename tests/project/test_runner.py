"""The parallel test runner reports every kind of failure."""

import os
import pickle
import sys
import threading
import unittest
import weakref
from concurrent.futures import Future
from typing import Any
from unittest import mock

from tests.support import runner
from tests.support.core import ScriptTest
from tests.support.platforms import NEED_SYMLINKS, POSIX_ONLY, resolve
from tests.support.runner import run_in_worker
from tests.support.slow import slow


def run(method: Any, **attributes: Any) -> unittest.TestResult:
    """Run a test method as a worker process does, and record it as the parent does."""
    case = type("Sample", (unittest.TestCase,), {"test": method, **attributes})
    with mock.patch(f"{__name__}.Sample", case, create=True):
        outcome, details = pickle.loads(pickle.dumps(run_in_worker(f"{__name__}.Sample.test")))
    result = unittest.TestResult()
    getattr(result, outcome)(case("test"), *details)
    return result


class RunnerTest(unittest.TestCase):
    def assert_failed(self, result: unittest.TestResult, *messages: str) -> None:
        self.assertFalse(result.wasSuccessful())
        for message in messages:
            self.assertIn(message, (result.errors + result.failures)[0][1])

    def test_skip_keeps_its_reason(self) -> None:
        result = run(lambda test: test.skipTest("no server"))
        self.assertEqual((result.wasSuccessful(), result.skipped[0][1]), (True, "no server"))

    def test_skipped_subtest_does_not_hide_a_failed_one(self) -> None:
        def method(test: unittest.TestCase) -> None:
            with test.subTest():
                test.skipTest("no server")
            with test.subTest():
                test.fail("wrong epoch")

        self.assert_failed(run(method), "wrong epoch")

    def test_teardown_error_does_not_hide_the_failure(self) -> None:
        result = run(lambda test: test.fail(f"epoch {1 + 1}"), tearDown=lambda _: 1 / 0)
        self.assert_failed(result, "epoch 2", "ZeroDivisionError")

    def test_unexpected_success_fails(self) -> None:
        self.assert_failed(run(unittest.expectedFailure(lambda _: None)))

    def test_expected_failure_is_counted(self) -> None:
        result = run(unittest.expectedFailure(lambda test: test.fail()))
        self.assertEqual((result.wasSuccessful(), len(result.expectedFailures)), (True, 1))

    def test_exiting_from_a_class_fixture_fails(self) -> None:
        self.assert_failed(run(lambda _: None, setUpClass=sys.exit), "SystemExit")

    def test_exception_in_a_thread_fails(self) -> None:
        def method(test: unittest.TestCase) -> None:
            thread = threading.Thread(target=test.fail, args=["wrong epoch"])
            thread.start()
            thread.join()

        self.assert_failed(run(method), "wrong epoch")

    def test_exception_in_a_finalizer_fails(self) -> None:
        def method(test: unittest.TestCase) -> None:
            weakref.finalize(set(), test.fail, "left open")

        self.assert_failed(run(method), "left open")


class SummaryTest(ScriptTest):
    def ending(self, *arguments):
        """Run the command on a suite with three skips and a slow test; return the last lines."""

        class Sample(unittest.TestCase):
            def test_a(self):
                self.skipTest("it requires Windows")

            def test_b(self):
                self.skipTest("it requires Windows")

            def test_c(self):
                self.skipTest("it requires gevent")

            @slow
            def test_d(self):
                pass

        with (
            mock.patch.object(unittest.TestLoader, "loadTestsFromModule") as load,
            mock.patch.object(runner, "discover", return_value=[]),
            mock.patch.object(runner, "skip_unsupported"),
            mock.patch.object(runner.ParallelSuite, "run", unittest.TestSuite.run),
        ):
            load.return_value = unittest.TestLoader().loadTestsFromTestCase(Sample)
            _, _, stderr = self.run_script(*arguments)
        return stderr.partition("OK (skipped=3)\n")[2].splitlines()

    def test_report_ends_with_the_skipped_and_the_omitted_tests(self):
        skipped = "Skipped: requires Windows (2); requires gevent (1)"
        self.assertEqual(self.ending(), [skipped, "--all runs 1 more tests, which are slower."])
        self.assertEqual(self.ending("--all"), [skipped])


class WaitingTest(unittest.TestCase):
    def test_finished_test_is_reported_while_an_earlier_one_runs(self):
        tests = [mock.Mock(**{"id.return_value": name}) for name in ("slow", "quick")]
        pending = {test.id(): Future() for test in tests}
        outcomes = runner.wait_for_outcomes(tests, pending)
        with (
            mock.patch.object(runner, "HANG_SECONDS", 1),
            mock.patch.object(runner, "end_hung_run"),
        ):
            for test in reversed(tests):
                pending[test.id()].set_result(("addSuccess", ()))
                self.assertEqual(next(outcomes), (test, ("addSuccess", ())))
            self.assertEqual(list(outcomes), [])

    def test_hung_tests_are_named_and_the_workers_are_killed(self):
        names = "finished", "hung", "finished later", "also hung", "not started", "cancelled"
        tests = [mock.Mock(**{"id.return_value": name}) for name in names]
        pending = {name: Future() for name in names}
        for name in "finished", "finished later":
            pending[name].set_result(("addSuccess", ()))
        pending["cancelled"].cancel()
        worker = mock.Mock()
        with (
            mock.patch.multiple(runner, HANG_SECONDS=1, WORKER_COUNT=2),
            mock.patch("multiprocessing.active_children", return_value=[worker]),
        ):
            outcomes = {test.id(): each for test, each in runner.wait_for_outcomes(tests, pending)}
        self.assertEqual(list(outcomes), ["finished", "finished later", "hung", "also hung"])
        self.assertEqual(
            [method for method, _ in outcomes.values()], ["addSuccess"] * 2 + ["addError"] * 2
        )
        self.assertIn("also hung", str(outcomes["also hung"]))
        worker.kill.assert_called_once_with()


class MachineTest(ScriptTest):
    def test_missing_semaphores_get_one_line(self):
        with mock.patch.object(runner.SPAWN, "Lock", side_effect=OSError("read-only")):
            status, _, stderr = self.run_script("ArgumentsTest")
        self.assertEqual((status, stderr.count("\n")), (2, 1))
        self.assertIn("/dev/shm", stderr)

    @unittest.skipUnless(hasattr(os, "ST_NOEXEC"), "it requires Linux")
    def test_ram_disk_is_not_used_if_it_cannot_run_scripts(self):
        for flags, expected in (0, "memory"), (os.ST_NOEXEC, None):
            with (
                mock.patch.object(runner, "memory", return_value="memory"),
                mock.patch("os.statvfs", return_value=mock.Mock(f_flag=flags)),
                mock.patch.dict(os.environ, clear=True),
            ):
                runner.use_ram_disk()
                self.assertEqual(os.environ.get("TMPDIR"), expected)

    def test_users_store_keeps_the_users_settings(self):
        with mock.patch("tests.support.main.use_usual_settings") as use_usual_settings:
            self.assertEqual(self.run_script("--store", "leases", "-k", "test_claim_")[0], 0)
        use_usual_settings.assert_not_called()


class SkipListTest(unittest.TestCase):
    def test_every_name_in_platforms_py_exists(self) -> None:
        for name in " ".join([*POSIX_ONLY.values(), NEED_SYMLINKS]).split():
            with self.subTest(name):
                self.assertTrue([*resolve(name)])

"""The test runner finds tests in nested packages and selects them by name."""

import tempfile
import unittest
from pathlib import Path
from types import ModuleType

import test_leases
from tests.support.runner import Loader, ParallelSuite, discover, each_test
from tests.support.slow import slow


class DiscoveryTest(unittest.TestCase):
    def test_finds_modules_at_any_depth_except_in_ci_only_packages(self):
        with tempfile.TemporaryDirectory() as directory:
            root = Path(directory, "tests")
            for name in "test_a", "a/test_b", "a/stress/test_c", "a/helper", "faults/stress/test_d":
                path = root / f"{name}.py"
                path.parent.mkdir(parents=True, exist_ok=True)
                path.touch()
            expected = ["tests.test_a", "tests.a.test_b", "tests.a.stress.test_c"]
            self.assertCountEqual(discover(root), expected)


def make_module(name, **methods_by_class):
    module = ModuleType(name)
    for class_name, methods in methods_by_class.items():
        attributes = {method: lambda self: None for method in methods}
        attributes["__module__"] = name
        setattr(module, class_name, type(class_name, (unittest.TestCase,), attributes))
    return module


TOP_LEVEL = "test_top.SharedTest.test_one"
RUN_ONE = "tests.cli.test_run.SharedTest.test_one"
RUN_TWO = "tests.cli.test_run.SharedTest.test_two"
NESTED = "tests.cli.nested.test_run_signals.NotSharedTest.test_one"
CLIENT = "tests.client.test_run.ClientTest.test_one"


class SelectionTest(unittest.TestCase):
    def setUp(self):
        self.top_level = make_module("test_top", SharedTest=["test_one"])
        self.loader = Loader()
        self.loader.modules = [
            self.top_level,
            make_module("tests.cli.test_run", SharedTest=["test_one", "test_two"]),
            make_module("tests.cli.nested.test_run_signals", NotSharedTest=["test_one"]),
            make_module("tests.client.test_run", ClientTest=["test_one"]),
        ]

    def load(self, name):
        return self.loader.loadTestsFromName(name, self.top_level)

    def assert_selects(self, name, expected):
        self.assertCountEqual([test.id() for test in each_test(self.load(name))], expected)

    def test_package_includes_its_subpackages(self):
        self.assert_selects("cli", [RUN_ONE, RUN_TWO, NESTED])
        self.assert_selects("nested", [NESTED])

    def test_module_name_matches_in_every_package(self):
        self.assert_selects("test_run", [RUN_ONE, RUN_TWO, CLIENT])

    def test_class_name_matches_in_every_module(self):
        self.assert_selects("SharedTest", [TOP_LEVEL, RUN_ONE, RUN_TWO])

    def test_method_matches_in_every_class_that_has_it(self):
        self.assert_selects("SharedTest.test_one", [TOP_LEVEL, RUN_ONE])
        self.assert_selects("SharedTest.test_two", [RUN_TWO])

    def test_leading_components_narrow_the_selection(self):
        self.assert_selects("client.test_run", [CLIENT])
        self.assert_selects("test_run.ClientTest", [CLIENT])
        self.assert_selects("test_top.SharedTest", [TOP_LEVEL])
        self.assert_selects(RUN_ONE, [RUN_ONE])

    def test_imported_class_is_selected_once(self):
        importer = make_module("tests.test_importer")
        importer.SharedTest = self.top_level.SharedTest
        self.loader.modules.append(importer)
        self.assert_selects("SharedTest", [TOP_LEVEL, RUN_ONE, RUN_TWO])

    def test_undiscovered_test_is_loaded_by_its_full_name(self):
        self.assert_selects(self.id(), [self.id()])

    def test_unknown_name_fails_the_run(self):
        for name in ("cl", "MissingTest", "SharedTest.test_missing", "tests.missing"):
            with self.subTest(name):
                result = self.load(name).run(unittest.TestResult())
                self.assertFalse(result.wasSuccessful())

    def test_only_multiple_matches_run_in_parallel(self):
        self.assertIsInstance(self.load("cli"), ParallelSuite)
        self.assertNotIsInstance(self.load("ClientTest"), ParallelSuite)

    def test_slow_tests_are_loaded_only_on_request(self):
        _, run, nested, client = self.loader.modules
        slow(run.SharedTest.test_two)
        slow(nested.NotSharedTest)
        self.loader.modules = [run, nested, client]

        def whole_suite():
            suite = self.loader.loadTestsFromModule(test_leases)
            return [test.id() for test in each_test(suite)], suite.omitted_count

        self.assertEqual(whole_suite(), ([RUN_ONE, RUN_TWO, NESTED, CLIENT], 0))
        self.loader.omits_slow = True
        self.assertEqual(whole_suite(), ([RUN_ONE, CLIENT], 2))
        self.assert_selects("cli", [RUN_ONE, RUN_TWO, NESTED])
        self.loader.testNamePatterns = ["*test_two*"]  # as -k sets it
        self.assertEqual(whole_suite(), ([RUN_TWO], 0))

    def test_store_option_selects_only_the_contract_class(self):
        tests = list(each_test(Loader("leases").loadTestsFromName("ArgumentsTest")))
        self.assertTrue(tests)
        for test in tests:
            self.assertIsInstance(test, test_leases.ArgumentsTest)

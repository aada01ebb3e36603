"""The names that store authors import from test_leases.py, or select, stay available."""

import unittest

import test_leases

IMPORTABLE_CLASSES = (
    "AdvanceTest",
    "ArgumentsTest",
    "ClaimTest",
    "CompleteTest",
    "GuardedTest",
    "HeartbeatTest",
    "ProcessTest",
    "ProgramsTest",
    "ReadTest",
    "ReconcileTest",
    "ReleaseTest",
    "RenewTest",
    "SealTest",
    "SequenceTest",
    "SinkTest",
    "StepsTest",
    "TakeOverTest",
    "TransactionTest",
)
OTHER_CONTRACT_CLASSES = (
    "KilledTest",
    "MendedTest",
    "SealFailsTest",
    "SignaturesTest",
    "ValuesTest",
    "WaitingTest",
)


class ReleasedNamesTest(unittest.TestCase):
    def test_contract_classes_can_be_imported(self):
        for name in IMPORTABLE_CLASSES:
            with self.subTest(name):
                self.assertIn(getattr(test_leases, name), test_leases.CONTRACT)

    def test_contract_classes_can_be_selected_by_name(self):
        names = [case.__name__ for case in test_leases.CONTRACT]
        for name in IMPORTABLE_CLASSES + OTHER_CONTRACT_CLASSES:
            self.assertIn(name, names)

    def test_runner_helpers_still_work(self):
        suite = test_leases.Loader(store="").loadTestsFromName("test_leases.SealTest")
        test = next(test_leases.each_test(suite=suite))
        self.assertEqual(test_leases.run_apart(name=test.id()), ("addSuccess", ()))
        self.assertIsNone(test_leases.memory(place="no/such/directory"))
        self.assertTrue(callable(test_leases.forget_main))

    def test_unknown_name_raises_attribute_error(self):
        self.assertFalse(hasattr(test_leases, "MissingTest"))

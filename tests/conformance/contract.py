"""The contract tests for any store: those in test_leases.py, edge cases, and model-based tests."""

import unittest
from typing import Any

from experiment.adapters import process
from experiment.checker.capabilities import unsupported_operations
from test_leases import (
    AdvanceTest,
    ArgumentsTest,
    ClaimTest,
    CompleteTest,
    ContractTest,
    GuardedTest,
    HeartbeatTest,
    ProcessTest,
    ReadTest,
    ReconcileTest,
    ReleaseTest,
    RenewTest,
    SealTest,
    SequenceTest,
    SinkTest,
    TakeOverTest,
    TransactionTest,
)
from tests.conformance.test_concurrency import KilledTest, OverlapTest
from tests.conformance.test_heartbeat import WaitingTest
from tests.conformance.test_oracle import ProgramsTest, StepsTest
from tests.conformance.test_reconcile import MendedTest
from tests.conformance.test_signatures import SignaturesTest
from tests.conformance.test_sink import ValuesTest
from tests.conformance.test_take_over import SealFailsTest

__all__ = ["CONTRACT", "ProgramsTest", "StepsTest", "contract"]

CONTRACT: tuple[type[ContractTest], ...] = (
    ClaimTest,
    RenewTest,
    CompleteTest,
    ReleaseTest,
    AdvanceTest,
    SinkTest,
    SequenceTest,
    SealTest,
    ValuesTest,
    TransactionTest,
    GuardedTest,
    TakeOverTest,
    SealFailsTest,
    ReconcileTest,
    MendedTest,
    HeartbeatTest,
    WaitingTest,
    ReadTest,
    ArgumentsTest,
    SignaturesTest,
    StepsTest,
    ProgramsTest,
    ProcessTest,
    KilledTest,
)


PYTHON_ONLY = (ArgumentsTest, SignaturesTest, HeartbeatTest, WaitingTest, KilledTest)


def contract(store: Any, name: str = "", only: str = "") -> unittest.TestSuite:
    """Build the contract test suite for a store, and print the classes that are skipped.

    Args:
        store: The module under test, which provides `LeaseTable` and `FencedSink`.
        name: Its import name or file path, for child processes, if not `store.__name__`.
        only: The name of the only test class to include. By default, all are included.

    Returns:
        The tests that apply to the store.
    """
    suite = unittest.TestSuite()
    unsupported = unsupported_operations(store)
    cases = CONTRACT
    skip_reasons = {case: unsupported[case.needs] for case in CONTRACT if case.needs in unsupported}
    if store is process:
        cases = (*CONTRACT, OverlapTest)
        skip_reasons |= dict.fromkeys(PYTHON_ONLY, "applies only to Python stores")
    for case in cases:
        if only and case.__name__ != only:
            continue
        if case in skip_reasons:
            print(f"skipped: {case.__name__} ({skip_reasons[case]})")
            continue
        bound = type(case.__name__, (case,), {"store": store, "name": name})
        suite.addTests(unittest.defaultTestLoader.loadTestsFromTestCase(bound))
    return suite

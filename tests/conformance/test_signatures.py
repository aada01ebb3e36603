"""Signatures, and the fields of the library's records and exceptions."""

import inspect
import pickle

import leases
from leases import (
    Fenced,
    FencedSink,
    Lease,
    LeaseLost,
    LeaseRow,
    LeasesError,
    LeaseTable,
    SinkRow,
    heartbeat,
    reconcile,
    take_over,
)
from tests.support.core import ContractTest, SteppedClock, lease


class SignaturesTest(ContractTest):
    def test_times_and_options_are_keyword_only(self) -> None:
        table = self.table()
        sink = self.sink()
        for call, arguments in (
            (table.claim, ("r", "A", 0, 1)),
            (self.store.LeaseTable, (self.table_location, 1)),
            (take_over, (table, sink, "r", "A", 0, 1)),
            (reconcile, (table, sink, 1)),
            (heartbeat, (self.table, lease(), 9, SteppedClock())),
        ):
            self.assertRaisesRegex(TypeError, "positional", call, *arguments)
        self.assertEqual(self.lease_rows(), [])

    def test_timeout_must_be_finite_and_not_negative(self) -> None:
        for table_class, location in (
            (self.store.LeaseTable, self.table_location),
            (self.store.FencedSink, self.sink_location),
        ):
            for invalid in (True, "1", None, b"1"):
                with self.assertRaisesRegex(TypeError, "timeout"):
                    table_class(location, timeout=invalid)
            for value in (-1, -0.1, float("nan"), float("inf"), float("-inf")):
                with self.assertRaisesRegex(ValueError, "timeout"):
                    table_class(location, timeout=value)
            for value in (0, 0.0, 3, 10**400):
                table_class(location, timeout=value).close()

    def test_deadline_error_names_the_invalid_argument(self) -> None:
        for now, ttl, invalid in (-1, 5, "now"), (5, 0, "ttl"), (leases.LARGEST, 1, r"now \+ ttl"):
            with self.assertRaisesRegex(ValueError, f"^{invalid} must"):
                leases.deadline_after(now, ttl)

    def test_protocols_match_the_sqlite_classes(self) -> None:
        for protocol, implementation in ((leases.Leases, LeaseTable), (leases.Sink, FencedSink)):
            methods = [name for name in vars(protocol) if not name.startswith("_")]
            self.assertGreaterEqual(len(methods), 4)
            for name in methods:
                required = inspect.signature(getattr(protocol, name)).parameters
                actual = inspect.signature(getattr(implementation, name)).parameters
                self.assertEqual(actual, required, name)  # mypy checks the return types

    def test_exceptions_share_a_base_class_and_keep_their_fields_when_pickled(self) -> None:
        error = pickle.loads(pickle.dumps(Fenced(resource="r", epoch=1, fence=2)))
        self.assertIsInstance(error, LeasesError)
        self.assertEqual((error.resource, error.epoch, error.fence), ("r", 1, 2))
        self.assertRegex(str(error), r"'r'.*1.*2")
        lost = pickle.loads(pickle.dumps(LeaseLost(resource="r", epoch=1, current=2)))
        self.assertIsInstance(lost, LeasesError)
        self.assertEqual((lost.resource, lost.epoch, lost.current), ("r", 1, 2))
        self.assertRegex(str(lost), r"'r'.*1.*2")
        self.assertRegex(str(LeaseLost("r", 300, int("300"))), "'r'.* 300 has ended")
        self.assertRegex(str(LeaseLost("r", 3, 2)), "'r'.* 3 is not held.* 2")  # never granted

    def test_records_are_picklable_named_tuples(self) -> None:
        for value in (lease(), LeaseRow("r", "A", 1, 2, None), SinkRow("r", 1, 1, 0, "v")):
            self.assertEqual(pickle.loads(pickle.dumps(value)), value)
        self.assertEqual(Lease._fields, ("resource", "owner", "epoch", "deadline"))
        self.assertEqual(LeaseRow._fields, ("resource", "owner", "epoch", "deadline", "result"))
        self.assertEqual(SinkRow._fields, ("resource", "fence", "epoch", "seq", "value"))

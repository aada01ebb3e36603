"""Signatures, and the fields of the library's records and exceptions."""

from __future__ import annotations

import inspect
import pickle
from typing import Any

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
from tests.support.core import ContractTest, StandingClock, lease


class SignaturesTest(ContractTest):
    def test_ticks_and_names_of_the_calls_are_keywords(self) -> None:
        table, sink, more = self.table(), self.sink(), (9, StandingClock())
        call: Any
        for call, arguments in (
            (table.claim, ("r", "A", 0, 1)),
            (self.store.LeaseTable, (self.places[0], 1)),
            (take_over, (table, sink, "r", "A", 0, 1)),
            (reconcile, (table, sink, 1)),
            (heartbeat, (self.table, lease(), *more)),
        ):
            self.assertRaisesRegex(TypeError, "positional", call, *arguments)
        self.assertEqual(self.stored(), [])

    def test_a_timeout_is_finite_and_not_negative(self) -> None:
        kinds = (self.store.LeaseTable, self.store.FencedSink)
        for kind, place in zip(kinds, self.places, strict=True):
            for wrong in (True, "1", None, b"1"):
                with self.assertRaisesRegex(TypeError, "timeout"):
                    kind(place, timeout=wrong)
            for value in (-1, -0.1, float("nan"), float("inf"), float("-inf")):
                with self.assertRaisesRegex(ValueError, "timeout"):
                    kind(place, timeout=value)
            for value in (0, 0.0, 3, 10**400):
                kind(place, timeout=value).close()

    def test_of_a_deadline_the_number_is_named_that_is_wrong(self) -> None:
        for now, ttl, wrong in (-1, 5, "now"), (5, 0, "ttl"), (leases.LARGEST, 1, r"now \+ ttl"):
            with self.assertRaisesRegex(ValueError, f"^{wrong} must"):
                leases.deadline_after(now, ttl)

    def test_the_protocols_ask_for_what_the_library_offers(self) -> None:
        for protocol, offered in ((leases.Leases, LeaseTable), (leases.Sink, FencedSink)):
            calls = [name for name in vars(protocol) if not name.startswith("_")]
            self.assertGreaterEqual(len(calls), 4)
            for name in calls:
                both = (inspect.signature(getattr(one, name)) for one in (protocol, offered))
                asked, given = (signature.parameters for signature in both)
                self.assertEqual(asked, given, name)  # mypy looks at what they return

    def test_errors_share_a_base_and_carry_their_evidence(self) -> None:
        error = pickle.loads(pickle.dumps(Fenced(resource="r", epoch=1, fence=2)))
        self.assertIsInstance(error, LeasesError)
        self.assertEqual((error.resource, error.epoch, error.fence), ("r", 1, 2))
        self.assertRegex(str(error), r"'r'.*1.*2")
        lost = pickle.loads(pickle.dumps(LeaseLost(resource="r", epoch=1, current=2)))
        self.assertIsInstance(lost, LeasesError)
        self.assertEqual((lost.resource, lost.epoch, lost.current), ("r", 1, 2))
        self.assertRegex(str(lost), r"'r'.*1.*2")
        self.assertRegex(str(LeaseLost("r", 300, int("300"))), "'r'.* 300 has ended")
        self.assertRegex(str(LeaseLost("r", 3, 2)), "'r'.* 3 is not held.* 2")  # one of no claim

    def test_values_are_tuples_that_can_be_sent(self) -> None:
        for value in (lease(), LeaseRow("r", "A", 1, 2, None), SinkRow("r", 1, 1, 0, "v")):
            self.assertEqual(pickle.loads(pickle.dumps(value)), value)
        self.assertEqual(Lease._fields, ("resource", "owner", "epoch", "deadline"))
        self.assertEqual(LeaseRow._fields, ("resource", "owner", "epoch", "deadline", "result"))
        self.assertEqual(SinkRow._fields, ("resource", "fence", "epoch", "seq", "value"))

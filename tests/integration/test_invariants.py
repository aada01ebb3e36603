"""Test that each invariant check detects its violation and accepts a valid history."""

from __future__ import annotations

import unittest
from typing import Final

from leases import Lease, LeaseRow, SinkRow
from tests.integration.invariants import ALLOWANCE, Answer, History, Report, violations


def report(
    call: str,
    answer: Answer,
    began: float,
    *,
    epoch: int = 0,
    seq: int = 0,
    text: str = "",
    now: int = 0,
    error: str = "",
    took: float = 0.5,
) -> Report:
    """Make up a report about the resource "r"."""
    return Report(0, call, "r", epoch, seq, text, now, answer, error, began, began + took)


def granted(began: float, epoch: int, *, now: int = 0, deadline: int = 10) -> Report:
    """Make up a claim that was granted."""
    owner = f"owner {epoch} at {began:g}"
    lease = Lease("r", owner, epoch, deadline)
    return report("claim", lease, began, text=owner, now=now)


class Checks(unittest.TestCase):
    """Made-up reports, good ones and then each with one thing wrong: every predicate finds its own.

    A works in epoch 1 and releases; B claims, seals, writes twice, is refused once as the worker
    of epoch 1, and completes.
    """

    GOOD: Final = (
        granted(1, 1),
        report("write", "written", 2, epoch=1, text="one"),
        report("write", None, 3, epoch=1, seq=1, text="two", error="failed"),
        report("write", None, 4, epoch=1, seq=1, text="three", error="unknown"),
        report("release", True, 5, epoch=1, now=1),
        granted(6, 2, now=2, deadline=12),
        report("seal", "sealed", 7, epoch=2),
        report("fence", SinkRow("r", 2, 1, 1, "three"), 8),
        report("write", "written", 9, epoch=2, text="four"),
        report("write", "stale", 10, epoch=1, seq=2, text="five"),
        report("write", "written", 11, epoch=2, seq=1, text="six"),
        report("lease", LeaseRow("r", "owner 2 at 6", 2, 12, None), 12),
        report("complete", True, 13, epoch=2, text="done", now=3),
    )
    LEASE: Final = LeaseRow("r", "owner 2 at 6", 2, 12, "done")
    SINK: Final = SinkRow("r", 2, 2, 1, "six")

    def found(
        self,
        *more: Report,
        without: str = "",
        lease: LeaseRow | None = LEASE,
        sink: SinkRow | None = SINK,
    ) -> set[str]:
        """Judge the good reports, without the calls of a name, and more of them."""
        reports = [each for each in self.GOOD if each.call != without]
        history = History(
            [*reports, *more], [lease] if lease else [], [sink] if sink else [], timeout=2.0
        )
        return set(violations(history))

    def test_the_good_reports_pass(self) -> None:
        self.assertEqual(self.found(), set())

    def test_an_epoch_granted_twice_is_found(self) -> None:
        # The two claims ran at once, so that nothing but the number tells.
        self.assertEqual(self.found(granted(6.1, 2, now=2)), {"twice"})

    def test_an_epoch_granted_out_of_order_is_found(self) -> None:
        lease, sink = self.LEASE._replace(epoch=5), self.SINK._replace(fence=5)
        reports = [granted(1, 5), report("release", True, 2, epoch=5), granted(3, 4)]
        self.assertEqual(violations(History(reports, [lease], [sink], 2.0)).keys(), {"lowered"})

    def test_a_lowered_epoch_is_found_in_the_end(self) -> None:
        lease = self.LEASE._replace(epoch=1)
        self.assertEqual(self.found(lease=lease, without="complete"), {"lowered"})
        self.assertEqual(self.found(lease=None, without="complete"), {"lowered"})

    def test_a_lowered_epoch_is_found_by_a_reader(self) -> None:
        row = LeaseRow("r", "owner 1 at 1", 1, 10, None)
        self.assertEqual(self.found(report("lease", row, 14)), {"lowered"})
        self.assertEqual(self.found(report("lease", None, 14)), {"lowered"})

    def test_a_lowered_fence_is_found_in_the_end(self) -> None:
        sealed = report("seal", "sealed", 14, epoch=3)
        self.assertEqual(self.found(sealed), {"lowered"})
        self.assertEqual(self.found(sealed, sink=self.SINK._replace(fence=3)), set())

    def test_a_lowered_fence_is_found_by_a_reader(self) -> None:
        row = SinkRow("r", 1, 1, 1, "three")
        self.assertEqual(self.found(report("fence", row, 8.6)), {"lowered"})

    def test_a_lost_write_is_found_in_the_end(self) -> None:
        lost_row = self.SINK._replace(seq=0, value="four")
        self.assertEqual(self.found(sink=lost_row), {"lost"})
        self.assertEqual(self.found(sink=None), {"lost", "lowered"})
        self.assertEqual(self.found(sink=self.SINK._replace(value="another")), {"lost"})

    def test_a_lost_write_is_found_by_a_reader(self) -> None:
        row = SinkRow("r", 2, 1, 1, "three")
        self.assertEqual(self.found(report("fence", row, 14)), {"lost"})

    def test_a_lost_result_is_found(self) -> None:
        self.assertEqual(self.found(lease=self.LEASE._replace(result=None)), {"lost"})
        self.assertEqual(self.found(lease=self.LEASE._replace(result="other")), {"lost"})

    def test_a_stale_write_that_was_accepted_is_found(self) -> None:
        after_seal = report("write", "written", 7.6, epoch=1, seq=2, text="late")
        self.assertEqual(self.found(after_seal), {"stale"})
        during_seal = report("write", "written", 7.4, epoch=1, seq=2, text="late", took=1)
        self.assertEqual(self.found(during_seal), set())

    def test_a_claim_within_a_lease_is_found(self) -> None:
        self.assertEqual(self.found(without="release"), {"early"})

    def test_a_lost_renewal_is_found(self) -> None:
        renewed = report("renew", Lease("r", "owner 2 at 6", 2, 40), 14, epoch=2, now=5)
        taken = granted(15, 3, now=12)
        row = LeaseRow("r", taken.text, 3, 22, None)
        self.assertEqual(self.found(taken, without="complete", lease=row), set())
        self.assertEqual(self.found(renewed, taken, without="complete", lease=row), {"early"})

    def test_a_release_that_failed_but_took_effect_is_found(self) -> None:
        failed = report("release", None, 5, epoch=1, error="failed")
        self.assertEqual(self.found(failed, without="release"), {"early"})
        unknown = report("release", None, 5, epoch=1, error="unknown")
        self.assertEqual(self.found(unknown, without="release"), set())

    def test_a_failed_call_that_took_effect_is_found(self) -> None:
        failed = report("write", None, 14, epoch=2, seq=2, text="seven", error="failed")
        sink = self.SINK._replace(seq=2, value="seven")
        self.assertEqual(self.found(failed, sink=sink), {"phantom"})
        unknown = failed._replace(error="unknown")
        self.assertEqual(self.found(unknown, sink=sink), set())
        self.assertEqual(self.found(unknown, failed._replace(began=15, ended=16), sink=sink), set())
        row = SinkRow("r", 1, 1, 1, "two")
        self.assertEqual(self.found(report("fence", row, 4)), {"phantom"})

    def test_a_failed_claim_or_result_that_took_effect_is_found(self) -> None:
        claim = report("claim", None, 14, text="somebody", error="failed")
        taken = LeaseRow("r", "somebody", 3, 20, None)
        self.assertEqual(self.found(claim, without="complete", lease=taken), {"phantom"})
        complete = report("complete", None, 14, epoch=2, text="wrong", error="failed")
        row = self.LEASE._replace(result="wrong")
        self.assertEqual(self.found(complete, without="complete", lease=row), {"phantom"})

    def test_a_call_beyond_its_timeout_is_found(self) -> None:
        took = 2.0 + ALLOWANCE
        for error in ("", "failed", "unknown"):
            claim = report("claim", None, 14, error=error, took=took + 0.1)
            self.assertEqual(self.found(claim), {"slow"})
            self.assertEqual(self.found(claim._replace(ended=14 + took)), set())

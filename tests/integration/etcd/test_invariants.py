"""Test that each invariant check detects its violation and accepts a valid history."""

import unittest
from typing import Final

from leases import Lease, LeaseRow, SinkRow
from tests.integration.etcd.invariants import (
    TIMEOUT_SLACK_SECONDS,
    CallReport,
    CallResult,
    History,
    violations,
)


def report(
    call: str,
    returned: CallResult,
    started: float,
    *,
    epoch: int = 0,
    seq: int = 0,
    text: str = "",
    now: int = 0,
    error: str = "",
    duration: float = 0.5,
) -> CallReport:
    """Build a report for the resource "r"."""
    return CallReport(
        0, call, "r", epoch, seq, text, now, returned, error, started, started + duration
    )


def granted(started: float, epoch: int, *, now: int = 0, deadline: int = 10) -> CallReport:
    """Build the report of a successful claim."""
    owner = f"owner {epoch} at {started:g}"
    lease = Lease("r", owner, epoch, deadline)
    return report("claim", lease, started, text=owner, now=now)


class InvariantTest(unittest.TestCase):
    """Each test introduces one violation into a valid history.

    In that history, A writes in epoch 1 and releases. B claims, seals, writes twice and completes.
    One late write from epoch 1 is rejected.
    """

    VALID_REPORTS: Final = (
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

    def failed_checks(
        self,
        *extra: CallReport,
        without: str = "",
        lease: LeaseRow | None = LEASE,
        sink: SinkRow | None = SINK,
    ) -> set[str]:
        """Check the valid history plus `extra`, omitting the calls named `without`."""
        reports = [each for each in self.VALID_REPORTS if each.call != without]
        history = History(
            [*reports, *extra], [lease] if lease else [], [sink] if sink else [], timeout=2.0
        )
        return set(violations(history))

    def test_valid_history_passes(self) -> None:
        self.assertEqual(self.failed_checks(), set())

    def test_epoch_granted_twice_is_detected(self) -> None:
        # The claims overlap in time, so only the duplicate epoch reveals the violation.
        self.assertEqual(self.failed_checks(granted(6.1, 2, now=2)), {"duplicate_epoch"})

    def test_epoch_granted_out_of_order_is_detected(self) -> None:
        lease, sink = self.LEASE._replace(epoch=5), self.SINK._replace(fence=5)
        reports = [granted(1, 5), report("release", True, 2, epoch=5), granted(3, 4)]
        self.assertEqual(violations(History(reports, [lease], [sink], 2.0)).keys(), {"regression"})

    def test_lowered_epoch_is_detected_in_the_final_state(self) -> None:
        lease = self.LEASE._replace(epoch=1)
        self.assertEqual(self.failed_checks(lease=lease, without="complete"), {"regression"})
        self.assertEqual(self.failed_checks(lease=None, without="complete"), {"regression"})

    def test_lowered_epoch_is_detected_in_a_read(self) -> None:
        row = LeaseRow("r", "owner 1 at 1", 1, 10, None)
        self.assertEqual(self.failed_checks(report("lease", row, 14)), {"regression"})
        self.assertEqual(self.failed_checks(report("lease", None, 14)), {"regression"})

    def test_lowered_fence_is_detected_in_the_final_state(self) -> None:
        sealed = report("seal", "sealed", 14, epoch=3)
        self.assertEqual(self.failed_checks(sealed), {"regression"})
        self.assertEqual(self.failed_checks(sealed, sink=self.SINK._replace(fence=3)), set())

    def test_lowered_fence_is_detected_in_a_read(self) -> None:
        row = SinkRow("r", 1, 1, 1, "three")
        self.assertEqual(self.failed_checks(report("fence", row, 8.6)), {"regression"})

    def test_lost_write_is_detected_in_the_final_state(self) -> None:
        lost_row = self.SINK._replace(seq=0, value="four")
        self.assertEqual(self.failed_checks(sink=lost_row), {"lost_write"})
        self.assertEqual(self.failed_checks(sink=None), {"lost_write", "regression"})
        self.assertEqual(
            self.failed_checks(sink=self.SINK._replace(value="another")), {"lost_write"}
        )

    def test_lost_write_is_detected_in_a_read(self) -> None:
        row = SinkRow("r", 2, 1, 1, "three")
        self.assertEqual(self.failed_checks(report("fence", row, 14)), {"lost_write"})

    def test_lost_result_is_detected(self) -> None:
        self.assertEqual(self.failed_checks(lease=self.LEASE._replace(result=None)), {"lost_write"})
        self.assertEqual(
            self.failed_checks(lease=self.LEASE._replace(result="other")), {"lost_write"}
        )

    def test_stale_write_that_was_accepted_is_detected(self) -> None:
        after_seal = report("write", "written", 7.6, epoch=1, seq=2, text="late")
        self.assertEqual(self.failed_checks(after_seal), {"stale_write"})
        during_seal = report("write", "written", 7.4, epoch=1, seq=2, text="late", duration=1)
        self.assertEqual(self.failed_checks(during_seal), set())

    def test_claim_of_a_held_lease_is_detected(self) -> None:
        self.assertEqual(self.failed_checks(without="release"), {"early_claim"})

    def test_lost_renewal_is_detected(self) -> None:
        renewed = report("renew", Lease("r", "owner 2 at 6", 2, 40), 14, epoch=2, now=5)
        taken = granted(15, 3, now=12)
        row = LeaseRow("r", taken.text, 3, 22, None)
        self.assertEqual(self.failed_checks(taken, without="complete", lease=row), set())
        self.assertEqual(
            self.failed_checks(renewed, taken, without="complete", lease=row), {"early_claim"}
        )

    def test_release_that_failed_but_took_effect_is_detected(self) -> None:
        failed = report("release", None, 5, epoch=1, error="failed")
        self.assertEqual(self.failed_checks(failed, without="release"), {"early_claim"})
        unknown = report("release", None, 5, epoch=1, error="unknown")
        self.assertEqual(self.failed_checks(unknown, without="release"), set())

    def test_failed_call_that_took_effect_is_detected(self) -> None:
        failed = report("write", None, 14, epoch=2, seq=2, text="seven", error="failed")
        sink = self.SINK._replace(seq=2, value="seven")
        self.assertEqual(self.failed_checks(failed, sink=sink), {"phantom_write"})
        unknown = failed._replace(error="unknown")
        self.assertEqual(self.failed_checks(unknown, sink=sink), set())
        self.assertEqual(
            self.failed_checks(unknown, failed._replace(started=15, ended=16), sink=sink), set()
        )
        row = SinkRow("r", 1, 1, 1, "two")
        self.assertEqual(self.failed_checks(report("fence", row, 4)), {"phantom_write"})

    def test_failed_claim_or_result_that_took_effect_is_detected(self) -> None:
        claim = report("claim", None, 14, text="owner 3", error="failed")
        taken = LeaseRow("r", "owner 3", 3, 20, None)
        self.assertEqual(
            self.failed_checks(claim, without="complete", lease=taken), {"phantom_write"}
        )
        complete = report("complete", None, 14, epoch=2, text="wrong", error="failed")
        row = self.LEASE._replace(result="wrong")
        self.assertEqual(
            self.failed_checks(complete, without="complete", lease=row), {"phantom_write"}
        )

    def test_call_beyond_its_timeout_is_detected(self) -> None:
        duration = 2.0 + TIMEOUT_SLACK_SECONDS
        for error in ("", "failed", "unknown"):
            claim = report("claim", None, 14, error=error, duration=duration + 0.1)
            self.assertEqual(self.failed_checks(claim), {"slow_call"})
            self.assertEqual(self.failed_checks(claim._replace(ended=14 + duration)), set())

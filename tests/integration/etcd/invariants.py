"""Invariants of a finished run. Each check reports one line per violation."""

import bisect
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from leases import Lease, LeaseRow, SinkRow

TIMEOUT_SLACK_SECONDS: Final = 1.0  # how far a call may exceed its timeout under load
type CallResult = Lease | LeaseRow | SinkRow | str | bool | None


class CallReport(NamedTuple):
    """One call by a worker: its arguments, result and timing on a shared clock.

    `error` is "" if the call returned, "unknown" for OutcomeUnknown, and "failed" for a database
    error, which must have no effect. `epoch` is the epoch argument, or 0. `text` is the owner,
    value or result, and is unique to the call and its retry.
    """

    worker: int
    call: str
    resource: str
    epoch: int
    seq: int
    text: str
    now: int
    returned: CallResult
    error: str
    started: float
    ended: float


class History(NamedTuple):
    """A finished run: all reports, and the final rows."""

    reports: list[CallReport]
    leases: list[LeaseRow]
    sink: list[SinkRow]
    timeout: float


class RunningMaximum:
    """The highest (epoch, seq) acknowledged before any given time."""

    def __init__(self, acknowledged: Iterable[tuple[float, tuple[int, int]]]) -> None:
        self.timestamps: list[float] = []
        self.numbers: list[tuple[int, int]] = []
        for timestamp, number in sorted(acknowledged):
            self.timestamps.append(timestamp)
            self.numbers.append(max(number, self.numbers[-1]) if self.numbers else number)

    def before(self, timestamp: float) -> tuple[int, int]:
        """Return the maximum before `timestamp`, or (0, -1), which sorts below every write."""
        position = bisect.bisect_left(self.timestamps, timestamp)
        return self.numbers[position - 1] if position else (0, -1)


def duplicate_epoch(history: History) -> Iterator[str]:
    """One epoch of a resource was granted to two claims."""
    granted: dict[tuple[str, int], str] = {}
    for report in history.reports:
        if report.call == "claim" and isinstance(report.returned, Lease):
            key = (report.resource, report.returned.epoch)
            if key in granted:
                yield f"{key} was granted to {granted[key]} and to {report.text}"
            granted[key] = report.text


def regression(history: History) -> Iterator[str]:
    """A returned or final epoch or fence was lower than one acknowledged earlier."""
    for resource, reports in _by_resource(history):
        epochs = RunningMaximum((r.ended, (_epoch(r), 0)) for r in reports if _epoch(r))
        fences = RunningMaximum((r.ended, (_fence(r), 0)) for r in reports if _fence(r))
        for report in reports:
            known = epochs.before(report.started)[0]
            if report.call == "claim" and isinstance(report.returned, Lease):
                if report.returned.epoch <= known:
                    yield f"{resource}: {report} came after epoch {known}"
            elif report.call == "lease" and not report.error:
                found = report.returned.epoch if isinstance(report.returned, LeaseRow) else 0
                if found < known:
                    yield f"{resource}: {report} came after epoch {known}"
            elif report.call == "fence" and not report.error:
                known = fences.before(report.started)[0]
                found = report.returned.fence if isinstance(report.returned, SinkRow) else 0
                if found < known:
                    yield f"{resource}: {report} came after fence {known}"
        lease, sink = _final(history, resource)
        if (lease.epoch if lease else 0) < epochs.before(float("inf"))[0]:
            yield f"{resource}: the final {lease} is lower than {epochs.numbers[-1][0]}"
        if (sink.fence if sink else 0) < fences.before(float("inf"))[0]:
            yield f"{resource}: the final {sink} is lower than {fences.numbers[-1][0]}"


def lost_write(history: History) -> Iterator[str]:
    """An acknowledged write or result was missing from a later read or the final state."""
    for resource, reports in _by_resource(history):
        stored = [r for r in reports if r.call == "write" and r.returned in ("written", "replay")]
        values = {(r.epoch, r.seq): r.text for r in stored}
        writes = RunningMaximum((r.ended, (r.epoch, r.seq)) for r in stored)
        lease, sink = _final(history, resource)
        reads = [(r.started, r.returned) for r in reports if r.call == "fence" and not r.error]
        for timestamp, row in [*reads, (float("inf"), sink)]:
            found = (row.epoch, row.seq) if isinstance(row, SinkRow) else (0, -1)
            if found < writes.before(timestamp):
                yield f"{resource}: {row} is older than the write {writes.before(timestamp)}"
            elif isinstance(row, SinkRow) and values.get(found, row.value) != row.value:
                yield f"{resource}: {row} is not the value {values[found]!r}"
        for report in reports:
            if report.call == "complete" and report.returned is True:
                recorded = lease and (lease.epoch, lease.result) == (report.epoch, report.text)
                if not recorded:
                    yield f"{resource}: {lease} is not the result of {report}"


def stale_write(history: History) -> Iterator[str]:
    """A write was accepted though a higher epoch had been acknowledged before it began."""
    for resource, reports in _by_resource(history):
        fences = RunningMaximum((r.ended, (_fence(r), 0)) for r in reports if _fence(r))
        for report in reports:
            fence = fences.before(report.started)[0]
            if report.call == "write" and report.returned == "written" and report.epoch < fence:
                yield f"{resource}: {report} was accepted after epoch {fence}"


def early_claim(history: History) -> Iterator[str]:
    """A claim was granted before the acknowledged deadline of an unreleased lease.

    This also detects a lost renewal, and a failed release that took effect.
    """
    for resource, reports in _by_resource(history):
        held = [(r, r.returned) for r in reports if isinstance(r.returned, Lease)]
        released = {
            r.epoch: r.started
            for r in reversed(reports)
            if r.call == "release" and (r.returned is True or r.error == "unknown")
        }
        for claim, granted in held:
            for report, lease in held:
                if (
                    claim.call == "claim"
                    and report.ended < claim.started
                    and lease.epoch < granted.epoch
                    and claim.now < lease.deadline
                    and released.get(lease.epoch, float("inf")) > claim.ended
                ):
                    yield f"{resource}: {claim} came within {report}"


def phantom_write(history: History) -> Iterator[str]:
    """A call reported a definite failure but took effect."""
    failed = {r.text for r in history.reports if r.error == "failed" and r.text}
    # If the retry of a write with an unknown outcome fails, the original may still have applied.
    failed -= {r.text for r in history.reports if r.error == "unknown"}
    rows = [r.returned for r in history.reports if r.call in ("lease", "fence")]
    for row in [*rows, *history.leases, *history.sink]:
        texts = {row.owner, row.result} if isinstance(row, LeaseRow) else set()
        texts |= {row.value} if isinstance(row, SinkRow) else set()
        for text in texts & failed:
            yield f"{row} shows the failed {text!r}"


def slow_call(history: History) -> Iterator[str]:
    """A call took longer than its timeout."""
    for report in history.reports:
        if report.ended - report.started > history.timeout + TIMEOUT_SLACK_SECONDS:
            yield f"{report} took {report.ended - report.started:.2f} s"


CHECKS: Final = {
    check.__name__: check
    for check in (
        duplicate_epoch,
        regression,
        lost_write,
        stale_write,
        early_claim,
        phantom_write,
        slow_call,
    )
}


def violations(history: History) -> dict[str, list[str]]:
    """Return the violations by check name, omitting checks that passed."""
    found = {name: list(check(history)) for name, check in CHECKS.items()}
    return {name: lines for name, lines in found.items() if lines}


def _by_resource(history: History) -> list[tuple[str, list[CallReport]]]:
    reports: dict[str, list[CallReport]] = defaultdict(list)
    for report in history.reports:
        reports[report.resource].append(report)
    return sorted(reports.items())


def _final(history: History, resource: str) -> tuple[LeaseRow | None, SinkRow | None]:
    leased = {row.resource: row for row in history.leases}
    written = {row.resource: row for row in history.sink}
    return leased.get(resource), written.get(resource)


def _epoch(report: CallReport) -> int:
    """Return the epoch that the report proves the lease table has reached, or 0."""
    return report.returned.epoch if isinstance(report.returned, (Lease, LeaseRow)) else 0


def _fence(report: CallReport) -> int:
    """Return the fence that the report proves the sink has reached, or 0."""
    if isinstance(report.returned, SinkRow):
        return report.returned.fence
    # "stale" proves that the fence is higher, but not its value.
    reached = isinstance(report.returned, str) and report.returned != "stale"
    return report.epoch if reached else 0

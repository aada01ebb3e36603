"""Invariants of a finished run. Each check reports one line per violation."""

from __future__ import annotations

import bisect
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, Union

from leases import Lease, LeaseRow, SinkRow

ALLOWANCE: Final = 1.0  # seconds that a call may take beyond its timeout on a busy machine
Answer = Union[Lease, LeaseRow, SinkRow, str, bool, None]  # noqa: UP007  # evaluated on 3.10, too


class Report(NamedTuple):
    """One call of one worker: what it asked, what came back, and when, on one clock for all.

    `error` is "" for an answer, "unknown" for OutcomeUnknown, "failed" for an error of the
    database itself, after which nothing has changed. `epoch` is the one offered (0 for none),
    `text` the owner, the value or the result, different in each call but for a retry.
    """

    worker: int
    call: str
    resource: str
    epoch: int
    seq: int
    text: str
    now: int
    answer: Answer
    error: str
    began: float
    ended: float


class History(NamedTuple):
    """A finished run: all reports, and the final rows."""

    reports: list[Report]
    leases: list[LeaseRow]
    sink: list[SinkRow]
    timeout: float


class Highest:
    """The highest of the numbers that had been acknowledged before a moment."""

    def __init__(self, acknowledged: Iterable[tuple[float, tuple[int, int]]]) -> None:
        self.moments: list[float] = []
        self.numbers: list[tuple[int, int]] = []
        for moment, number in sorted(acknowledged):
            self.moments.append(moment)
            self.numbers.append(max(number, self.numbers[-1]) if self.numbers else number)

    def before(self, moment: float) -> tuple[int, int]:
        """Answer (0, -1), lower than every write, if there was none."""
        position = bisect.bisect_left(self.moments, moment)
        return self.numbers[position - 1] if position else (0, -1)


def twice(history: History) -> Iterator[str]:
    """One epoch of a resource was granted to two claims."""
    granted: dict[tuple[str, int], str] = {}
    for report in history.reports:
        if report.call == "claim" and isinstance(report.answer, Lease):
            key = (report.resource, report.answer.epoch)
            if key in granted:
                yield f"{key} was granted to {granted[key]} and to {report.text}"
            granted[key] = report.text


def lowered(history: History) -> Iterator[str]:
    """An epoch or a fence was lower than one answered before, in an answer or in the end."""
    for resource, reports in _by_resource(history):
        epochs = Highest((r.ended, (_epoch(r), 0)) for r in reports if _epoch(r))
        fences = Highest((r.ended, (_fence(r), 0)) for r in reports if _fence(r))
        for report in reports:
            known = epochs.before(report.began)[0]
            if report.call == "claim" and isinstance(report.answer, Lease):
                if report.answer.epoch <= known:
                    yield f"{resource}: {report} came after epoch {known}"
            elif report.call == "lease" and not report.error:
                found = report.answer.epoch if isinstance(report.answer, LeaseRow) else 0
                if found < known:
                    yield f"{resource}: {report} came after epoch {known}"
            elif report.call == "fence" and not report.error:
                known = fences.before(report.began)[0]
                found = report.answer.fence if isinstance(report.answer, SinkRow) else 0
                if found < known:
                    yield f"{resource}: {report} came after fence {known}"
        lease, sink = _final(history, resource)
        if (lease.epoch if lease else 0) < epochs.before(float("inf"))[0]:
            yield f"{resource}: the final {lease} is lower than {epochs.numbers[-1][0]}"
        if (sink.fence if sink else 0) < fences.before(float("inf"))[0]:
            yield f"{resource}: the final {sink} is lower than {fences.numbers[-1][0]}"


def lost(history: History) -> Iterator[str]:
    """An acknowledged write or result was not there later on, or not there in the end."""
    for resource, reports in _by_resource(history):
        stored = [r for r in reports if r.call == "write" and r.answer in ("written", "replay")]
        values = {(r.epoch, r.seq): r.text for r in stored}
        writes = Highest((r.ended, (r.epoch, r.seq)) for r in stored)
        lease, sink = _final(history, resource)
        reads = [(r.began, r.answer) for r in reports if r.call == "fence" and not r.error]
        for moment, row in [*reads, (float("inf"), sink)]:
            found = (row.epoch, row.seq) if isinstance(row, SinkRow) else (0, -1)
            if found < writes.before(moment):
                yield f"{resource}: {row} is older than the write {writes.before(moment)}"
            elif isinstance(row, SinkRow) and values.get(found, row.value) != row.value:
                yield f"{resource}: {row} is not the value {values[found]!r}"
        for report in reports:
            if report.call == "complete" and report.answer is True:
                kept = lease and (lease.epoch, lease.result) == (report.epoch, report.text)
                if not kept:
                    yield f"{resource}: {lease} is not the result of {report}"


def stale(history: History) -> Iterator[str]:
    """A write was accepted though a higher epoch had been acknowledged before it began."""
    for resource, reports in _by_resource(history):
        fences = Highest((r.ended, (_fence(r), 0)) for r in reports if _fence(r))
        for report in reports:
            fence = fences.before(report.began)[0]
            if report.call == "write" and report.answer == "written" and report.epoch < fence:
                yield f"{resource}: {report} was accepted after epoch {fence}"


def early(history: History) -> Iterator[str]:
    """A claim was granted before a deadline that had been answered, and nobody had given it back.

    So an acknowledged renewal is not lost either, and a release that failed has changed nothing.
    """
    for resource, reports in _by_resource(history):
        held = [(r, r.answer) for r in reports if isinstance(r.answer, Lease)]
        released = {
            r.epoch: r.began
            for r in reversed(reports)
            if r.call == "release" and (r.answer is True or r.error == "unknown")
        }
        for claim, granted in held:
            for report, lease in held:
                if (
                    claim.call == "claim"
                    and report.ended < claim.began
                    and lease.epoch < granted.epoch
                    and claim.now < lease.deadline
                    and released.get(lease.epoch, float("inf")) > claim.ended
                ):
                    yield f"{resource}: {claim} came within {report}"


def phantom(history: History) -> Iterator[str]:
    """A call that failed, after which nothing has changed, had an effect all the same."""
    failed = {r.text for r in history.reports if r.error == "failed" and r.text}
    # A write of which nobody knows what became of it is sent again: the first may have arrived.
    failed -= {r.text for r in history.reports if r.error == "unknown"}
    rows = [r.answer for r in history.reports if r.call in ("lease", "fence")]
    for row in [*rows, *history.leases, *history.sink]:
        texts = {row.owner, row.result} if isinstance(row, LeaseRow) else set()
        texts |= {row.value} if isinstance(row, SinkRow) else set()
        for text in texts & failed:
            yield f"{row} shows the failed {text!r}"


def slow(history: History) -> Iterator[str]:
    """A call took longer than its timeout."""
    for report in history.reports:
        if report.ended - report.began > history.timeout + ALLOWANCE:
            yield f"{report} took {report.ended - report.began:.2f} s"


CHECKS: Final = {
    check.__name__: check for check in (twice, lowered, lost, stale, early, phantom, slow)
}


def violations(history: History) -> dict[str, list[str]]:
    """Judge a finished run: what each predicate found, without those that found nothing."""
    found = {name: list(check(history)) for name, check in CHECKS.items()}
    return {name: lines for name, lines in found.items() if lines}


def _by_resource(history: History) -> list[tuple[str, list[Report]]]:
    reports: dict[str, list[Report]] = defaultdict(list)
    for report in history.reports:
        reports[report.resource].append(report)
    return sorted(reports.items())


def _final(history: History, resource: str) -> tuple[LeaseRow | None, SinkRow | None]:
    leased = {row.resource: row for row in history.leases}
    written = {row.resource: row for row in history.sink}
    return leased.get(resource), written.get(resource)


def _epoch(report: Report) -> int:
    """Answer the epoch that this answer proves the lease table to have reached, 0 for none."""
    return report.answer.epoch if isinstance(report.answer, (Lease, LeaseRow)) else 0


def _fence(report: Report) -> int:
    """Answer the fence that this answer proves the sink to have reached, 0 for none."""
    if isinstance(report.answer, SinkRow):
        return report.answer.fence
    # A stale one proves a higher fence, but not which.
    reached = isinstance(report.answer, str) and report.answer != "stale"
    return report.epoch if reached else 0

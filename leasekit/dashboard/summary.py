"""Read what the overview and the page of problems show, which takes longer as the queue grows."""

import threading
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from leasekit.backends.base import Backend, clock
from leasekit.backends.handle import Database
from leasekit.backends.retry import retry_briefly, suppress_refusal
from leasekit.cli.display.causes import FailureCause, find_causes
from leasekit.cli.display.overview import ATTENTION_SECONDS
from leasekit.queue.activity import ScheduleStatus, WorkerStatus
from leasekit.queue.health import HealthCheck, Problem
from leasekit.queue.job_status import Job
from leasekit.queue.status import Filters, Report, read_report
from leasekit.queue.versions import version_of
from leasekit.records.events import sql
from leasekit.records.events.reader import Event, HistoryReader, parse_event
from leasekit.util.times import from_unix_ms

MAX_AGE_SECONDS: Final = 10.0
MAX_CAUSES: Final = 50
MAX_HOLDS: Final = 50
MAX_TAKEOVERS: Final = 10
DAY_MS: Final = 86_400_000


class RecentHistory(NamedTuple):
    """The last day's events."""

    counts: Counter[tuple[int, str]]  # by the minute of Unix time and the kind
    takeovers: list[Event]  # and rejections, the latest first
    pruned_until: datetime | None


@dataclass(frozen=True)
class QueueSummary:
    """The facts of `leases status`. A field is None if this role may not read its table."""

    now: datetime
    read_at: float  # monotonic time
    groups: dict[tuple[str | None, str | None], dict[str, int]]
    problems: list[Problem]
    warnings: list[str]
    causes: list[FailureCause]
    other_failures: int  # that those causes omit
    versions: dict[str, str]  # of their first jobs, if `retry` repairs those
    holds: list[Job]
    workers: list[WorkerStatus] | None
    schedules: list[ScheduleStatus] | None
    history: RecentHistory | None


class _Reading(NamedTuple):
    db: Database
    outcome: QueueSummary | Exception
    started_ms: int  # Unix time
    expires_at: float  # monotonic time

    def is_recent(self, asked_at: float, since_ms: int) -> bool:
        return asked_at < self.expires_at and since_ms < self.started_ms


class SummaryCache:
    """Shares one summary, or one failure to read it, among concurrent requests."""

    def __init__(self, command_db: str | None) -> None:
        self._command_db = command_db
        self._lock = threading.Lock()
        self._latest: _Reading | None = None

    def get(self, db: Database, since_ms: int) -> QueueSummary:
        """Return the latest summary, or read another if that is too old or precedes `since_ms`."""
        asked_at = time.monotonic()
        with self._lock:
            latest = self._latest
            if not (latest and latest.db is db and latest.is_recent(asked_at, since_ms)):
                latest = self._latest = self._read(db)
        if isinstance(latest.outcome, Exception):
            raise latest.outcome
        return latest.outcome

    def _read(self, db: Database) -> _Reading:
        started_ms = clock()
        try:
            summary = read_summary(db, self._command_db)
        except Exception as error:  # it answers only the requests that are already waiting
            return _Reading(db, error, started_ms, time.monotonic())
        return _Reading(db, summary, started_ms, time.monotonic() + MAX_AGE_SECONDS)


def read_summary(db: Database, command_db: str | None) -> QueueSummary:
    """Read the jobs, and then the workers, the schedules and the history."""
    read_at, warnings = time.monotonic(), list[str]()
    report = read_report(Filters(min_waiting=0), db)
    health = HealthCheck(report, warnings.append, command_db)
    causes, other_failures = find_causes(report)
    return QueueSummary(
        now=from_unix_ms(report.now),
        read_at=read_at,
        groups=report.groups(),
        problems=health.list_problems(ATTENTION_SECONDS),
        warnings=warnings,
        causes=causes[:MAX_CAUSES],
        other_failures=other_failures + sum(cause.count for cause in causes[MAX_CAUSES:]),
        versions=_find_versions(report, causes[:MAX_CAUSES]),
        holds=_list_holds(report),
        workers=health.workers,
        schedules=health.schedules,
        history=_read_history(report.backend),
    )


def _find_versions(report: Report, causes: Iterable[FailureCause]) -> dict[str, str]:
    names = {job.name for each in causes if each.needs_only_retry() for job in each.first_jobs}
    rows = (row for row in report.rows("given up") if row.name in names)
    return {row.name: version_of(row) for row in islice(rows, len(names))}


def _list_holds(report: Report) -> list[Job]:
    count = sum(report.groups().get((None, None), {}).values())
    rows = (row for row in report.rows("held", "unknown") if row.queue is None)
    return [row.to_job(report.now) for row in islice(rows, min(count, MAX_HOLDS))]


def _read_history(backend: Backend) -> RecentHistory | None:
    parameters = {"max_age_ms": DAY_MS, "count": MAX_TAKEOVERS}
    queries = [
        (each, parameters) for each in (sql.COUNT_BY_MINUTE, sql.LIST_TAKEOVERS, sql.GET_OLDEST)
    ]
    with suppress_refusal():
        if not HistoryReader(backend, (), None).read_last_number():
            return RecentHistory(Counter(), [], None)
        _, (counts, takeovers, oldest) = retry_briefly(partial(backend.scan, *queries))
        return RecentHistory(
            Counter({(minute, kind): count for minute, kind, count in counts}),
            list(map(parse_event, takeovers)),
            next((each.time for each in map(parse_event, oldest) if each.number > 1), None),
        )
    return None

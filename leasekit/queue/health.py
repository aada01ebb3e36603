"""The health check, for both `check_health` and `leases status`."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import timedelta
from functools import cached_property, partial
from itertools import chain, islice
from typing import Final, NamedTuple

from leasekit.backends.base import Backend, Row
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.retry import retry_briefly, suppress_refusal
from leasekit.errors import MAX_DELAY_SECONDS
from leasekit.queue.activity import ScheduleStatus, WorkerStatus, read_schedules, read_workers
from leasekit.queue.delays import Delays, Explanation, OverdueJobs
from leasekit.queue.status import Filters, Report, read_report
from leasekit.records import generated_names
from leasekit.records.events.logger import warn_once
from leasekit.records.events.model import BLOCKED_DETAIL, format_seconds
from leasekit.records.events.reader import has_history
from leasekit.records.jobs import report_sql, sql
from leasekit.records.jobs.names import quoted
from leasekit.records.jobs.queues import has_jobs
from leasekit.util.durations import wait_seconds
from leasekit.util.shell import format_command
from leasekit.util.times import MILLISECOND

MAX_NAMES: Final = 3  # in one problem


class Problem(NamedTuple):
    """One entry of `check_health`: something that needs an operator. A named tuple.

    Attributes:
        kind: `"given up"`, `"unknown"`, `"blocked"` or `"requeued"` for jobs in that condition,
            `"overdue"` for jobs that have been due for too long, `"schedule"` for a schedule that
            is overdue, or `"queue"` for a queue that has no job, worker or schedule.
        cause: Why the jobs or the schedule are overdue: `"no worker"`, `"unknown task"`, `"lock"`,
            `"unfinished run"` or `"backlog"`. `None` for the other kinds, and if this role may not
            read the workers.
        names: The names of up to three of the jobs, or that of the schedule's task or of the queue.
        total: The number of jobs, or 1 for a schedule or a queue.
        message: A line for people, with the cause and any command that helps.
    """

    kind: str
    cause: str | None
    names: tuple[str, ...]
    total: int
    message: str


def check_health(
    *,
    queue: str | None = None,
    max_age: float | timedelta | None = None,
    db: DatabaseArgument = None,
) -> list[Problem]:
    """Return the problems for which `leases status --check` would fail.

        problems = check_health(max_age=300)
        http_status = 503 if problems else 200

    The call changes nothing. It takes longer as the number of jobs that are not done grows.

    Args:
        queue: Check only this queue. The default is all queues, and the holds.
        max_age: Seconds for which a job may be due without running, and a schedule may be late.
            **By default there is no limit, so the check passes even if all workers are dead.**
        db: Database path, URL or handle. Defaults to the `LEASES_DB` environment variable.

    Returns:
        A `Problem` for each. The list is empty if the check passes.

    Raises:
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    max_age = None if max_age is None else wait_seconds(max_age, "max_age")
    report = read_report(Filters(queue=queue, count_done=False, min_waiting=0), db)
    return HealthCheck(report, partial(warn_once, "%s")).list_problems(max_age)


class HealthCheck:
    """Reads what a report lacks for a verdict, just after its snapshot.

    Args:
        report: Has the jobs to check, of which it must list at least the notable ones.
        warn: Receives a message for each part that this role may not read.
        db: The value of --db in a suggested command.
    """

    def __init__(
        self, report: Report, warn: Callable[[str], object], db: str | None = None
    ) -> None:
        self._report = report
        self._filters = report.filters
        self._warn = warn
        self._db = db

    @cached_property
    def workers(self) -> list[WorkerStatus] | None:
        """Those of the report's queue, or None if this role may not read them."""
        workers, queue = self._read("read the workers", read_workers), self._filters.queue
        return workers and [each for each in workers if queue is None or queue in each.queues]

    @cached_property
    def schedules(self) -> list[ScheduleStatus] | None:
        """Those whose runs the report would select, or None if this role may not read them."""
        if self._filters.names:
            return []
        queue, prefix = self._filters.queue, self._filters.prefix or ""
        return self._all_schedules and [
            each
            for each in self._all_schedules
            if queue in (None, each.queue) and (each.task + generated_names.MARK).startswith(prefix)
        ]

    @cached_property
    def _all_schedules(self) -> list[ScheduleStatus] | None:
        return self._read("read the schedules", read_schedules)

    def _read[Item](self, action: str, read: Callable[[Backend], list[Item]]) -> list[Item] | None:
        with suppress_refusal(lambda error: self._warn(f"cannot {action}: {error}")):
            return read(self._report.backend) if self._report.has_queue else []
        return None

    def list_problems(self, max_age_seconds: float | None) -> list[Problem]:
        """Return the verdict."""
        with self._report.backend.keep_connected():
            problems = [*self._check_jobs(), *self._check_queue()]
            if max_age_seconds is not None:
                problems += retry_briefly(partial(self._check_delays, max_age_seconds))
        return problems

    def _check_jobs(self) -> Iterator[Problem]:
        for state in "given up", "unknown":
            yield from _describe_jobs(state, state, (row.name for row in self._report.rows(state)))
        advice = "; `leases status NAME` shows by whom"
        yield from _describe_jobs("blocked", BLOCKED_DETAIL, self._report.blocked_names(), advice)
        condition = f"requeued more than {report_sql.MAX_REQUEUES} times in a row"
        requeued = self._read("check for repeated requeues", self._list_requeued) or ()
        yield from _describe_jobs("requeued", condition, requeued, "; `leases log NAME` shows why")

    def _list_requeued(self, backend: Backend) -> list[str]:
        """Return the open jobs that faults have requeued too many times in a row.

        A worker that shuts down, or an output file that another worker holds, is not a fault. A
        requeue counts no attempt, so such a job is never given up, and only the history shows it.
        """
        rows = self._select(report_sql.LIST_REQUEUED) if has_history(backend) else ()
        return [name for (name,) in rows]

    def _select(self, template: str, **parameters: int) -> Iterator[Row]:
        """Run a query for the report's jobs. It must use IN_QUEUE, and can have any size."""
        of_name = template.replace(sql.IN_QUEUE, f"{sql.IN_QUEUE} AND name = {{name}}")
        queries = [
            sql.with_prefix((each, {**values, **parameters}), self._filters.prefix)
            for each, values in self._filters.queries(of_name, template)
        ]
        backend = self._report.backend
        if self._filters.names:
            return chain.from_iterable(retry_briefly(partial(backend.read, *queries)).results)
        _, (rows,) = retry_briefly(partial(backend.scan, *queries))
        return iter(rows)

    def _check_queue(self) -> Iterator[Problem]:
        queue, backend = self._filters.queue, self._report.backend
        if queue is None or self._report.totals or has_jobs(backend, queue, is_report=True):
            return
        if not (self.workers or any(each.queue == queue for each in self._all_schedules or ())):
            message = f"queue {queue!r} has no job, worker or schedule; check its spelling"
            yield Problem("queue", None, (queue,), 1, message)

    def _check_delays(self, max_age_seconds: float) -> list[Problem]:
        late = [each for each in self.schedules or () if each.late_seconds > max_age_seconds]
        has_overdue = max(self._report.due_seconds.values(), default=0) > max_age_seconds
        if not (late or has_overdue):
            return []
        max_age = timedelta(seconds=min(max_age_seconds, MAX_DELAY_SECONDS))
        delays = Delays(self._report.backend, self._report.now, self.workers, max_age)
        problems = list(self._describe_overdue(delays, max_age)) if has_overdue else []
        return [*problems, *(self._describe_schedule(delays, each) for each in late)]

    def _describe_overdue(self, delays: Delays, max_age: timedelta) -> Iterator[Problem]:
        """Yield a problem for the overdue jobs of each cause."""
        totals, names = Counter[OverdueJobs](), dict[OverdueJobs, list[str]]()
        for row in self._read_overdue(max_age):
            queue, task, lock, were_left, were_set_aside, count, name = row
            held_lock = lock if lock and lock in delays.lock_holders else None
            totals[alike := OverdueJobs(queue, task, held_lock, were_left, were_set_aside)] += count
            names[alike] = [*names.get(alike, ()), name][:MAX_NAMES]
        groups: dict[Explanation, list[OverdueJobs]] = {}
        for alike in totals:
            groups.setdefault(delays.explain_jobs(alike), []).append(alike)
        condition = f"due for longer than {format_seconds(max_age.total_seconds())}"
        for (cause, text), group in groups.items():
            first = tuple(islice(chain.from_iterable(names[each] for each in group), MAX_NAMES))
            total = sum(totals[each] for each in group)
            message = f"{_format_jobs(condition, first, total)}; {text}"
            yield Problem("overdue", cause, first, total, message)

    def _read_overdue(self, max_age: timedelta) -> Iterator[Row]:
        # A job whose time is unknown has 0, and is overdue at any age.
        max_age_ms = min(max_age // MILLISECOND, self._report.now - 1)
        return self._select(report_sql.SUMMARIZE_OVERDUE, max_age_ms=max_age_ms)

    def _describe_schedule(self, delays: Delays, schedule: ScheduleStatus) -> Problem:
        cause, text = delays.explain_schedule(schedule)
        lateness = format_seconds(schedule.late_seconds)
        message = f"the schedule of task {schedule.task!r} is {lateness} overdue; {text}"
        if delays.is_abandoned(schedule):
            options = f"--schedule={schedule.task}", f"--queue={schedule.queue}"
            command = format_command("forget", (), *options, db=self._db)
            message += (
                f"; start such a worker or, only if the task is gone for good, run `{command}`"
            )
        return Problem("schedule", cause, (schedule.task,), 1, message)


def _describe_jobs(
    kind: str, condition: str, names: Iterable[str], advice: str = ""
) -> Iterator[Problem]:
    """Yield a problem for the names, unless there are none."""
    names = iter(names)
    if first := tuple(islice(names, MAX_NAMES)):
        total = len(first) + sum(1 for _ in names)
        yield Problem(kind, None, first, total, _format_jobs(condition, first, total) + advice)


def _format_jobs(condition: str, names: Sequence[str], total: int) -> str:
    listed = ", ".join(map(quoted, names))
    return f"{total:,} {condition}: {listed}" + (", ..." if total > len(names) else "")

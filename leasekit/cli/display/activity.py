"""Describe workers, schedules and a job's progress for `leases status`."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final

from leasekit.cli.display.columns import format_duration, pad, screen_size, width_of, wrap
from leasekit.cli.display.verbose import format_time
from leasekit.queue.activity import ScheduleStatus, WorkerStatus
from leasekit.records.jobs.progress import Progress
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.util.text import escape_unprintable

MAX_LOST_WORKERS: Final = 3  # on a terminal
STATE_WIDTH: Final = len("draining")


def name_task(task: str, queue: str) -> str:
    """Return a task's name, with its queue unless that is the default one."""
    return escape_unprintable(task if queue == DEFAULT_QUEUE else f"{task} in queue {queue}")


def format_progress(progress: Progress) -> str:
    """Return the amounts and the note. The caller must escape control characters."""
    done, total, note = progress
    text = _format_amount(done)
    if total is not None:
        text += f" of {_format_amount(total)}"
        text += f" ({100 if done >= total else 100 * done // total:.0f}%)" if total else ""
    return f"{text}: {note}" if note else text


def _format_amount(amount: float) -> str:
    return f"{round(amount, 2):,}".removesuffix(".0")


def format_workers(
    workers: Sequence[WorkerStatus], now: datetime, *, abbreviate: bool
) -> Iterator[str]:
    """Yield a heading for the workers that serve the same jobs, and a row for each of them."""
    lost = [worker for worker in workers if worker.state == "lost"]
    lost.sort(key=lambda worker: worker.seen_at, reverse=True)
    shown = [worker for worker in workers if worker.state != "lost"]
    shown += lost[:MAX_LOST_WORKERS] if abbreviate else lost
    groups: dict[str, list[WorkerStatus]] = {}
    for worker in shown:
        groups.setdefault(describe_service(worker), []).append(worker)
    for heading, group in groups.items():
        yield from wrap(heading, "    ") if abbreviate else [heading]
        id_width = max(width_of(escape_unprintable(worker.id)) for worker in group)
        for worker in group:
            start = (
                f"  {pad(escape_unprintable(worker.id), id_width)}  {worker.state:{STATE_WIDTH}}"
            )
            yield from format_row(start, describe_worker(worker, now), abbreviate=abbreviate)
    if omitted_count := len(workers) - len(shown):
        yield f"and {omitted_count:,} more that were lost earlier; use --json to list all"


def describe_service(worker: WorkerStatus) -> str:
    """Return which jobs the worker takes, as the heading of a group."""
    jobs = "plain jobs" if worker.tasks is None else _list_names("task", worker.tasks)
    return escape_unprintable(f"workers of {_list_names('queue', worker.queues)}, for {jobs}")


def _list_names(noun: str, names: Sequence[str]) -> str:
    return f"{noun}{'' if len(names) == 1 else 's'} {', '.join(names)}"


def describe_worker(worker: WorkerStatus, now: datetime) -> str:
    """Return the facts that follow a worker's ID and state."""
    slots = "1 slot" if worker.slots == 1 else f"{worker.slots} slots"
    seen, age = _format_interval(worker.seen_at, now), _format_interval(worker.started_at, now)
    return escape_unprintable(f"seen {seen} ago, started {age} ago, {slots}, v{worker.version}")


def format_schedules(
    schedules: Sequence[ScheduleStatus], now: datetime, *, abbreviate: bool
) -> Iterator[str]:
    """Yield a heading, and the rows for each schedule."""
    yield "schedules"
    names = [name_task(each.task, each.queue) for each in schedules]
    name_width = max(map(width_of, names))
    for name, schedule in zip(names, schedules, strict=True):
        text = describe_schedule(schedule, now)
        yield from format_row(f"  {pad(name, name_width)}", text, abbreviate=abbreviate)
        if schedule.skipped_at and schedule.skipped_by:
            skip = f"    {describe_skip(schedule.skipped_at)}"
            run = escape_unprintable(schedule.skipped_by)
            yield from format_row(skip, run, " ", abbreviate=abbreviate)


def describe_schedule(schedule: ScheduleStatus, now: datetime) -> str:
    """Return a schedule's expression and its next time."""
    expression = " ".join(filter(None, (schedule.expression, schedule.timezone)))
    if schedule.next_at < now:
        when = f"was due {_format_interval(schedule.next_at, now)} ago"
    else:
        when = f"next in {_format_interval(now, schedule.next_at)}"
    return escape_unprintable(f"{expression}, {when}, at {format_time(schedule.next_at)}")


def describe_skip(skipped_at: datetime) -> str:
    """Return the words that precede the name of the run for which a time was skipped."""
    return f"last skipped {format_time(skipped_at)}, for the unfinished run"


def _format_interval(start: datetime, end: datetime) -> str:
    """Return the time between two others, which can come from snapshots in either order."""
    return format_duration(max(0, (end - start).total_seconds()))


def format_row(start: str, text: str, gap: str = "  ", *, abbreviate: bool) -> Iterator[str]:
    """Yield one line or, if that is too wide for the terminal, two."""
    if abbreviate and width_of(start + gap + text) > screen_size()[0]:
        yield from (start.rstrip(), f"      {text}")
    else:
        yield start + gap + text

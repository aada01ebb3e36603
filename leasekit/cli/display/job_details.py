"""`leases status NAME`: everything that is stored about one name, and how to repair it."""

import json
from collections.abc import Iterator
from typing import Final

from leasekit.cli.display.activity import format_progress
from leasekit.cli.display.causes import format_suggestions
from leasekit.cli.display.columns import format_duration, screen_size, shorten, width_of
from leasekit.cli.display.repairs import Repair, list_repairs
from leasekit.cli.display.verbose import format_event, format_time
from leasekit.queue.details import Details, StepStatus
from leasekit.queue.job_status import LEASED_STATES, Job
from leasekit.records.events.reader import Event
from leasekit.util.shell import format_command
from leasekit.util.text import escape_unprintable

LABEL_WIDTH: Final = len("first error")
MAX_VALUE_LINES: Final = 3  # of a payload or result on a terminal
MAX_SETTLED_STEPS: Final = 10  # on a terminal


def format_job(job: Job, db: str | None, *, abbreviate: bool) -> Iterator[str]:
    """Yield the lines for a job that has details. `abbreviate` shortens large values."""
    details = job.details or Details()
    fields = [("name", job.name), ("state", describe_state(job))]
    if job.queue is not None:
        fields += list_job_fields(job)
        label = "arguments" if job.task else "payload"
        fields.append((label, _format_value(job.arguments, abbreviate=abbreviate)))
        if details.result_error is not None:
            fields.append(("no result", details.result_error))
        elif job.state == "done":
            fields.append(("result", _format_value(details.result, abbreviate=abbreviate)))
    elif job.state not in ("held", "done"):
        fields.append(("outcome", describe_outcome(details.outcome)))
    if job.reason and not (details.last_error and details.last_error.detail == job.reason):
        fields.append(("reason", job.reason))
    yield from (_format_field(label, text) for label, text in fields)
    yield from _format_steps(details.steps, abbreviate=abbreviate)
    yield from _format_errors(details)
    if details.history:
        yield from ("", "recent history")
        for event in details.history:
            line = escape_unprintable(f"  {_describe_event(event)}")
            yield shorten(line, screen_size()[0]) if abbreviate else line
    for repair in list_repairs(job, details):
        yield from _format_repair(job.name, repair, db)


def list_job_fields(job: Job) -> list[tuple[str, str]]:
    """Return the labels and the texts of those that the job has."""
    holder = job.lock_holder
    fields = {
        "progress": job.progress and format_progress(job.progress),
        "task": job.task,
        "queue": job.queue,
        "priority": str(job.priority),
        "lock": job.lock,
        "  held by": holder and holder.name,
        "  which is": holder and _describe_holder(holder),
        "parent": job.parent,
        "added": job.added_at and format_time(job.added_at),
        "started": job.started_at and format_time(job.started_at),
        "finished": job.finished_at and format_time(job.finished_at),
        "error type": job.error_type,
    }
    return [(label, text) for label, text in fields.items() if isinstance(text, str)]


def _describe_holder(holder: Job) -> str:
    if holder.state == "running" and holder.started_at:
        return f"running on {holder.owner} since {format_time(holder.started_at)}"
    return f"{holder.state}, but its handler may still be running"


def _format_field(label: str, text: str) -> str:
    return f"{label:{LABEL_WIDTH}}  {escape_unprintable(text)}"


def describe_state(job: Job) -> str:
    """Return the state, with the attempts and the lease or the delay."""
    parts = [job.state]
    if job.queue is not None:
        parts.append("1 attempt" if job.attempts == 1 else f"{job.attempts} attempts")
    if job.state in LEASED_STATES:
        parts.append(f"the lease of {job.owner} expires in {format_duration(job.seconds)}")
    elif job.state == "free again" and job.owner:
        parts.append(f"the lease of {job.owner} has expired")
    elif job.seconds is not None:
        parts.append(f"due in {format_duration(job.seconds)}")
    return ", ".join(parts)


def describe_outcome(outcome: Event | None) -> str:
    """Return how the latest attempt of a hold has ended."""
    if outcome is None:
        return "none was recorded; its worker may have died, been paused or lost its lease"
    return f"{outcome.event} at {format_time(outcome.time)}: {outcome.detail}"


def _describe_event(event: Event) -> str:
    return format_event(
        format_time(event.time), event.epoch, event.worker, event.event, event.detail
    )


def _format_value(value: object, *, abbreviate: bool) -> str:
    text = json.dumps(value, ensure_ascii=False)
    if not text.isprintable():
        text = json.dumps(value)  # whose escapes, unlike Python's, are still JSON
    width = MAX_VALUE_LINES * screen_size()[0] - LABEL_WIDTH
    if abbreviate and width_of(text) > width:
        note = f" ({len(text):,} characters; use --json)"
        return shorten(text, width - len(note) - len("  ")) + note
    return text


def is_settled(step: StepStatus) -> bool:
    """Return whether a step's own call has returned a result, so that a long list can omit it."""
    return step.state == "done" and step.error is None and not step.supplied


def describe_step(step: StepStatus) -> str:
    """Return a step's state, with the number of its call."""
    if step.owed:
        return "owed"
    return f"{step.state}, call {step.attempt}" + (", may be repeated" if step.repeat else "")


def _format_steps(steps: tuple[StepStatus, ...], *, abbreviate: bool) -> Iterator[str]:
    settled_count = 0
    for step in steps:
        if is_settled(step):
            settled_count += 1
            if abbreviate and settled_count > MAX_SETTLED_STEPS:
                continue
        yield from ("", _format_field("step", step.step), _format_field("  key", step.key))
        yield _format_field("  state", describe_step(step))
        if step.error is not None:
            yield _format_field("  error", step.error)
        elif step.reply:
            yield _format_field("  result", "a model's reply")
        elif step.state == "done":
            result = _format_value(step.result, abbreviate=abbreviate)
            yield _format_field("  result", result + (" (from `resolve`)" if step.supplied else ""))
    if abbreviate and settled_count > MAX_SETTLED_STEPS:
        yield f"and {settled_count - MAX_SETTLED_STEPS:,} more steps that are done; use --json"


def list_errors(details: Details) -> Iterator[tuple[str, Event, str | None]]:
    """Yield the label, the event and the traceback of each error. No traceback comes twice."""
    first, last = details.first_error, details.last_error
    if first is None or last is None:
        return
    if first != last:
        yield "first error", first, None if first.traceback == last.traceback else first.traceback
    yield "error" if first == last else "last error", last, last.traceback


def _format_errors(details: Details) -> Iterator[str]:
    for label, error, traceback in list_errors(details):
        yield from ("", _format_field(label, _describe_event(error)))
        for line in traceback.split("\n") if traceback else ():
            yield f"  {escape_unprintable(line)}"


def _format_repair(name: str, repair: Repair, db: str | None) -> Iterator[str]:
    step, suggestions = repair.step, []
    for remedy in repair.remedies:
        if step and remedy.answer:
            options = ["--attempt", str(step.attempt), f"--{remedy.answer}"]
            options += [json.dumps(step.result)] if remedy.is_correction else []
            command = format_command("resolve", [name, step.step], *options, db=db)
        else:
            command = format_command(remedy.action, [name], db=db)
        suggestions.append((remedy.condition + remedy.hint, command))
    yield from ("", escape_unprintable(repair.heading), *format_suggestions(suggestions))

"""`leases status NAME`: everything that is stored about one name, and how to repair it."""

import json
from collections.abc import Iterator
from functools import partial
from typing import Final

from leasekit.cli.display.activity import format_progress
from leasekit.cli.display.causes import (
    format_suggestions,
    has_failed_without_result,
    suggest_resolve,
)
from leasekit.cli.display.columns import format_duration, screen_size, shorten, width_of
from leasekit.cli.display.verbose import format_event, format_time
from leasekit.queue.details import Details, StepStatus
from leasekit.queue.job_status import LEASED_STATES, Job
from leasekit.records.events.reader import Event
from leasekit.util.shell import format_command
from leasekit.util.text import escape_unprintable

LABEL_WIDTH: Final = len("first error")
OWED_ADVICE: Final = {
    "--again": "if the code now makes the call outside any call or node that is recorded",
    "--done": "if you have made the call yourself",
    "--accept": "to let the work finish without the call",
}
ACCEPT_DEPARTURE_ADVICE: Final = (
    "or accept the new path, whose calls then act in addition to the skipped ones"
)
SKIPPING_ADVICE: Final = (
    "if the work skips or reorders steps on purpose, add held.allow_skipping(), or pass "
    "--allow-skipping to every `leases effect`, and run it again; that would repeat a generated "
    "step"
)
MAX_VALUE_LINES: Final = 3  # of a payload or result on a terminal
MAX_SETTLED_STEPS: Final = 10  # on a terminal


def format_job(job: Job, db: str | None, *, abbreviate: bool) -> Iterator[str]:
    """Yield the lines for a job that has details. `abbreviate` shortens large values."""
    details = job.details or Details()
    fields = [("name", job.name), ("state", _describe_state(job))]
    if job.queue is not None:
        fields += _list_job_fields(job)
        label = "arguments" if job.task else "payload"
        fields.append((label, _format_value(job.arguments, abbreviate=abbreviate)))
        if details.result_error is not None:
            fields.append(("no result", details.result_error))
        elif job.state == "done":
            fields.append(("result", _format_value(details.result, abbreviate=abbreviate)))
    elif job.state not in ("held", "done"):
        fields.append(("outcome", _describe_outcome(details.outcome)))
    if job.reason and not (details.last_error and details.last_error.detail == job.reason):
        fields.append(("reason", job.reason))
    yield from (_format_field(label, text) for label, text in fields)
    yield from _format_steps(details.steps, abbreviate=abbreviate)
    yield from _format_errors(details.first_error, details.last_error)
    if details.history:
        yield from ("", "recent history")
        for event in details.history:
            line = escape_unprintable(f"  {_describe_event(event)}")
            yield shorten(line, screen_size()[0]) if abbreviate else line
    for heading, suggestions in _list_repairs(job, details, db):
        yield from ("", escape_unprintable(heading), *format_suggestions(suggestions))


def _list_job_fields(job: Job) -> list[tuple[str, str]]:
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


def _describe_state(job: Job) -> str:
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


def _describe_outcome(outcome: Event | None) -> str:
    if outcome is None:
        return "none was recorded; its worker may have died or been paused"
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


def _format_steps(steps: tuple[StepStatus, ...], *, abbreviate: bool) -> Iterator[str]:
    settled_count = 0
    for step in steps:
        if step.state == "done" and step.error is None and not step.supplied:
            settled_count += 1
            if abbreviate and settled_count > MAX_SETTLED_STEPS:
                continue
        state = f"{step.state}, call {step.attempt}" + (", may be repeated" if step.repeat else "")
        yield from ("", _format_field("step", step.step), _format_field("  key", step.key))
        yield _format_field("  state", "owed" if step.owed else state)
        if step.error is not None:
            yield _format_field("  error", step.error)
        elif step.reply:
            yield _format_field("  result", "a model's reply")
        elif step.state == "done":
            result = _format_value(step.result, abbreviate=abbreviate)
            yield _format_field("  result", result + (" (from `resolve`)" if step.supplied else ""))
    if abbreviate and settled_count > MAX_SETTLED_STEPS:
        yield f"and {settled_count - MAX_SETTLED_STEPS:,} more steps that are done; use --json"


def _format_errors(first: Event | None, last: Event | None) -> Iterator[str]:
    if first is None or last is None:
        return
    errors = {"error": last} if first == last else {"first error": first, "last error": last}
    for label, error in errors.items():
        yield from ("", _format_field(label, _describe_event(error)))
        if error is last or error.traceback != last.traceback:
            for line in error.traceback.split("\n") if error.traceback else ():
                yield f"  {escape_unprintable(line)}"


def _list_repairs(
    job: Job, details: Details, db: str | None
) -> Iterator[tuple[str, list[tuple[str, str]]]]:
    """Yield a heading and its suggestions for each thing that an operator can do now."""
    if job.state in ("done", *LEASED_STATES):
        return
    can_retry = job.state in ("given up", "cancelled") and not job.effects
    skipped = next((step for step in details.steps if step.skipped), None)
    if skipped and (job.queue is None or job.state in ("given up", "cancelled", "unknown")):
        yield SKIPPING_ADVICE, []
        yield _suggest_after_departure(job, details, skipped, db)
        can_retry = False  # not before the path is restored
    has_tool_conflict = any(step.conflict and not step.reply for step in details.steps)
    for step in details.steps:
        is_open = step.state == "open" and (step.conflict or not step.repeat)
        lacks_result = step.state == "done" and step.error is not None
        if lacks_result and job.state == "given up" and not step.repeat:
            can_retry &= not has_failed_without_result(job, step.step, step.error or "")
        target = [job.name, step.step]
        resolve = partial(format_command, "resolve", target, "--attempt", str(step.attempt), db=db)
        if step.owed:
            yield (
                f"step {step.step!r} is owed, because the work has ended without its call",
                [(advice, resolve(option)) for option, advice in OWED_ADVICE.items()],
            )
        elif is_open or lacks_result:
            problem = "has an unknown outcome" if is_open else "took effect, but has no result"
            suggestions = suggest_resolve([job.name], step.step, step.attempt, db, is_open=is_open)
            yield f"step {step.step!r} {problem}", suggestions
        elif step.conflict and step.state == "done":
            if step.reply:
                problem, advice = "has a reply that does not fit", "to continue as the reason says"
            else:
                problem = "was called with other arguments"
                advice = "to continue with its recorded result, without another call"
            yield f"step {step.step!r} {problem}", [(advice, resolve("--accept"))]
        elif step.discardable and job.state != "waiting" and not has_tool_conflict:
            command = resolve("--again")
            advice = "if the agent has rejected it, to discard it and ask the model again"
            yield f"no tool has acted on the reply of step {step.step!r}", [(advice, command)]
        elif step.supplied:
            command = resolve("--done", json.dumps(step.result))
            yield f"to correct the result of step {step.step!r}, edit and run:", [("", command)]
    if can_retry:
        yield "to run it again:", [("", format_command("retry", [job.name], db=db))]


def _suggest_after_departure(
    job: Job, details: Details, step: StepStatus, db: str | None
) -> tuple[str, list[tuple[str, str]]]:
    """Return the repairs for work that has broken the replay rule, with the safe ones first."""
    heading = f"the latest attempt has left the earlier path, and skipped step {step.step!r}"
    restore = "restore the code and the inputs of the earlier path"
    suggestions = []
    has_open_step = any(each.state == "open" and not each.repeat for each in details.steps)
    if has_open_step:
        then = "before you run it again" if job.queue is None else "which requeues the job"
        heading += f"; {restore}, and resolve each open step as shown below, {then}"
    elif job.queue is None:
        heading += f"; {restore}, and run it again"
    else:
        suggestions.append((f"{restore}, and then", format_command("retry", [job.name], db=db)))
    if job.queue is not None and job.state != "cancelled":
        cancel = format_command("cancel", [job.name], db=db)
        suggestions.append(("or cancel the job, and finish its work by hand", cancel))
    if not has_open_step:
        options = "--attempt", str(step.attempt), "--accept"
        accept = format_command("resolve", [job.name, step.step], *options, db=db)
        suggestions.append((ACCEPT_DEPARTURE_ADVICE, accept))
    return heading, suggestions

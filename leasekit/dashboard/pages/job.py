"""The page of one job or hold."""

from collections.abc import Iterator
from functools import partial
from itertools import islice
from string.templatelib import Template
from typing import Final, NamedTuple

from leasekit.backends.handle import Database
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate_existing
from leasekit.cli.display import job_details
from leasekit.cli.display.verbose import format_time
from leasekit.dashboard.markup import (
    MAX_NAME_LENGTH,
    Content,
    address,
    cut,
    error_text,
    link_to,
    section,
    table,
    value_text,
)
from leasekit.dashboard.pages.controls import show_controls
from leasekit.dashboard.pages.job_list import show_progress, show_state
from leasekit.dashboard.pages.layout import Page, Visit
from leasekit.dashboard.pages.timeline import draw_timeline, name_event, read_events
from leasekit.dashboard.web import RequestError
from leasekit.queue.details import Details, StepStatus
from leasekit.queue.job_status import Job
from leasekit.queue.status import status
from leasekit.queue.versions import read_versions
from leasekit.records.events.reader import Event
from leases import check_name

MAX_SETTLED_STEPS: Final = 100
LINKED_FIELDS: Final = "parent", "held by"
MAX_READS: Final = 3
NO_EVENTS: Final = (
    "The history shows no attempt. A unique job can have shared the run of another. Otherwise the "
    "events have expired, or this role may not read them."
)


class _Facts(NamedTuple):
    job: Job | None
    versions: dict[str | None, str]
    events: list[Event]
    has_earlier: bool  # events


def show_job(visit: Visit) -> Page:
    """Return the page."""
    request = visit.request
    name, has_values = request.query.get("name", ""), "values" in request.query
    try:
        check_name("name", name)
    except ValueError as error:
        raise RequestError(400, f"The address is invalid: {error}") from None
    before, title = request.number("before"), cut(name, MAX_NAME_LENGTH)
    job, versions, events, has_earlier = _read(visit.db, name, before)
    if job is None:
        missing = "No job or hold has this name, and the history has no event of it."
        return Page(title, t"<section>{missing}</section>", status=404)
    details = job.details or Details()
    content = [
        t'<p class="state">{show_state(job)} {show_progress(job)}</p>',
        _show_reason(job, has_values=has_values),
        list(show_controls(request, job, details, versions)),
        section(
            "Timeline", _show_timeline(job, events, has_earlier=has_earlier, has_later=bool(before))
        ),
        _show_values(job, details, is_requested=has_values),
        _show_steps(details, has_values=has_values),
        list(_show_errors(details, has_values=has_values)),
        _show_facts(job, details),
    ]
    return Page(title, content)


def _read(db: Database, name: str, before: int | None) -> _Facts:
    """Read again if the state has changed meanwhile, because the timeline would contradict it."""
    backend = locate_existing(db)
    read_latest_versions = partial(retry_briefly, partial(read_versions, backend, name))
    latest = read_latest_versions()
    for _ in range(MAX_READS):
        versions, snapshot = latest, status(name, db=db)
        job = next(iter((*snapshot.jobs, *snapshot.ended)), None)
        recent = job.details.history if job and job.details else ()
        # An edit is recorded under the real path of its file.
        events, has_earlier = (
            read_events(backend, recent[-1].name, before) if recent else ([], False)
        )
        latest = read_latest_versions()
        if latest[None] == versions[None]:
            break
    return _Facts(job, versions, events, has_earlier)


def _show_reason(job: Job, *, has_values: bool) -> Content:
    return job.reason and t'<p class="error">{error_text(job.reason, has_values=has_values)}</p>'


def _show_timeline(job: Job, events: list[Event], *, has_earlier: bool, has_later: bool) -> Content:
    if not (events or has_later):
        is_new = job.state in ("waiting", "cancelled") and not job.started_at
        return t"<p>{'No attempt has started.' if is_new else NO_EVENTS}</p>"
    links = []
    if has_earlier:
        earlier = address("job", name=job.name, before=events[0].number)
        links.append(t'<a href="{earlier}">Earlier events</a>')
    if has_later:
        links.append(t'<a href="{address("job", name=job.name)}">Latest events</a>')
    pages = t'<nav class="tabs" aria-label="Pages">{links}</nav>' if links else None
    return [pages, draw_timeline(events, has_later=has_later)]


def _show_values(job: Job, details: Details, *, is_requested: bool) -> Content:
    if job.queue is None and not details.steps:
        return None
    heading = "Arguments and results"
    if not is_requested:
        page = address("job", name=job.name, values="show")
        return section(
            heading,
            t"""<p><a class="button" href="{page}#values">Show them</a>
They can contain secrets that the redaction misses.</p>""",
        )
    texts = {}
    if job.queue is not None:
        texts["Arguments" if job.task else "Payload"] = value_text(job.arguments)
        if details.result_error is not None:
            texts["No result"] = error_text(details.result_error, has_values=True)
        elif job.state == "done":
            texts["Result"] = value_text(details.result)
    values = [t"<h3>{label}</h3><pre>{text}</pre>" for label, text in texts.items()]
    hide = t'<a class="button" href="{address("job", name=job.name)}">Hide them</a>'
    return section(heading, t'<p id="values">{hide}</p>{values}')


def _show_steps(details: Details, *, has_values: bool) -> Content:
    settled = filter(job_details.is_settled, details.steps)
    omitted = {step.step for step in islice(settled, MAX_SETTLED_STEPS, None)}
    rows = [
        (
            step.step,
            job_details.describe_step(step),
            t"<code>{step.key}</code>",
            _show_outcome(step, has_values=has_values),
        )
        for step in details.steps
        if step.step not in omitted
    ]
    listed = table(["step", "state", "key", "outcome"], rows)
    rest = t"<p>and {len(omitted):,} more steps that are done</p>" if omitted else None
    return section("Steps", [listed, rest]) if rows else None


def _show_outcome(step: StepStatus, *, has_values: bool) -> Content:
    if step.error is not None:
        return error_text(step.error, has_values=has_values)
    if step.reply:
        return "a model's reply"
    if step.state != "done":
        return None
    origin = "a result from an operator" if step.supplied else "a result"
    return t"{origin}<pre>{value_text(step.result)}</pre>" if has_values else origin


def _show_errors(details: Details, *, has_values: bool) -> Iterator[Template]:
    for label, event, traceback in job_details.list_errors(details):
        if event.event != "taken_over":  # which the timeline explains
            origin = f"{name_event(event)} at {format_time(event.time)} in epoch {event.epoch}"
            text = error_text(traceback or event.detail, has_values=has_values)
            yield section(label.capitalize(), t"<p>{origin}</p><pre>{text}</pre>")


def _show_facts(job: Job, details: Details) -> Content:
    fields = []
    if job.queue is not None:
        fields = [(label.strip(), text) for label, text in job_details.list_job_fields(job)]
    elif job.state not in ("held", "done"):
        fields = [("outcome", error_text(job_details.describe_outcome(details.outcome)))]
    items = [
        t"<dt>{label}</dt><dd>{link_to(text) if label in LINKED_FIELDS else text}</dd>"
        for label, text in fields
    ]
    return section("Details", t"<dl>{items}</dl>") if items else None

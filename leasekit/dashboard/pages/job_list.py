"""A page of jobs, with filters."""

from collections.abc import Mapping
from string.templatelib import Template
from typing import Final

from leasekit.cli.display.activity import format_progress
from leasekit.cli.display.job_details import describe_state
from leasekit.cli.display.overview import name_group
from leasekit.cli.display.verbose import format_time
from leasekit.dashboard.markup import Content, address, badge, cut, error_text, link_to, table
from leasekit.dashboard.pages.layout import Page, Visit
from leasekit.dashboard.pages.overview import explain_adding
from leasekit.dashboard.web import RequestError
from leasekit.queue.job_list import list_jobs
from leasekit.queue.job_status import JOB_STATES, Job

PAGE_SIZE: Final = 50
MAX_REASON_LENGTH: Final = 200  # characters
TEXT_FILTERS: Final = {"prefix": "Name starts with", "task": "Task", "queue": "Queue"}


def show_jobs(visit: Visit) -> Page:
    """Return the page."""
    query, before = visit.request.query, visit.request.number("before")
    filters = {key: query[key] for key in (*TEXT_FILTERS, "state") if key in query}
    try:
        found = list_jobs(**filters, limit=PAGE_SIZE + 1, before=before, db=visit.db)
    except ValueError as error:
        raise RequestError(400, f"A filter is invalid: {error}") from None
    jobs, links = found[:PAGE_SIZE], []
    if before is not None:
        links.append(t'<a href="{address("jobs", **filters)}">Newest</a>')
    if len(found) > PAGE_SIZE:
        links.append(t'<a href="{address("jobs", **filters, before=jobs[-1].number)}">Older</a>')
    listed: Content
    if jobs:
        listed = table(["name", "state", "task or queue", "added", "detail"], map(_to_row, jobs))
    elif "prefix" in filters:
        listed = t"<p>No job matches. For a hold, see {link_to(filters['prefix'])}.</p>"
    else:
        listed = t"<p>No job matches.</p>" if filters or links else explain_adding(visit)
    pages = t'<nav class="tabs" aria-label="Pages">{links}</nav>' if links else None
    return Page("Jobs", t"<section>{_show_filters(filters)}{listed}{pages}</section>")


def show_state(job: Job) -> Template:
    """Return a job's state, with its attempts and its lease or delay."""
    return t"{badge(job.state)} {describe_state(job).removeprefix(job.state).removeprefix(', ')}"


def show_progress(job: Job) -> Content:
    """Return the bar of a running job, which only shows activity if its total is not known."""
    if job.state != "running":
        return None
    done, total, _ = job.progress or (0, None, "")
    amounts = t'value="{min(done / total, 1):.3f}"' if total else None
    text = format_progress(job.progress) if job.progress else None
    return t'<progress aria-label="progress" {amounts}></progress> {text}'


def _show_filters(filters: Mapping[str, str]) -> Template:
    fields = [
        t'<label>{label}<input name="{key}" value="{filters.get(key)}"></label>'
        for key, label in TEXT_FILTERS.items()
    ]
    options = [
        t"<option {t'selected' if state == filters.get('state') else None}>{state}</option>"
        for state in JOB_STATES
    ]
    return t"""<form class="filters" action="{address("jobs")}">{fields}
<label>State<select name="state"><option value="">any</option>{options}</select></label>
<button>Filter</button></form>"""


def _to_row(job: Job) -> tuple[Content, ...]:
    detail = show_progress(job) or cut(error_text(job.reason or ""), MAX_REASON_LENGTH)
    added = format_time(job.added_at) if job.added_at else None
    return (link_to(job.name), show_state(job), name_group(job.queue, job.task), added, detail)

"""The jobs that need an operator, in the groups of `leases status`."""

from string.templatelib import Template

from leasekit.cli.display.causes import DIFFERENT_ERRORS, FailureCause, suggest_repair
from leasekit.cli.display.overview import GROUPED_KINDS
from leasekit.dashboard.actions import Action, form
from leasekit.dashboard.markup import (
    Content,
    address,
    error_text,
    link_to,
    section,
    sentence,
    table,
)
from leasekit.dashboard.pages.layout import Page, Visit
from leasekit.dashboard.pages.overview import show_problem
from leasekit.dashboard.summary import QueueSummary


def show_attention(visit: Visit) -> Page:
    """Return the page."""
    summary = visit.summaries.get(visit.db, visit.request.acted_at_ms)
    content: list[Content] = [_show_cause(visit, summary, cause) for cause in summary.causes]
    if summary.other_failures:
        more = f"and {summary.other_failures:,} with other reasons"
        content.append(t'<p><a href="{address("jobs")}">{more}</a></p>')
    if others := [each for each in summary.problems if each.kind not in GROUPED_KINDS]:
        content.append(section("Delays", t"<ul>{map(show_problem, others)}</ul>"))
    nothing = t'<section class="verdict good"><h2>Nothing needs attention</h2></section>'
    return Page("Needs attention", content or nothing, summary)


def _show_cause(visit: Visit, summary: QueueSummary, cause: FailureCause) -> Template:
    parts: list[Content] = []
    if all(job.name in cause.intents for job in cause.first_jobs):
        parts.append(_show_steps(visit, cause))
    else:
        parts.append(t"<ul>{[t'<li>{link_to(job.name)}</li>' for job in cause.first_jobs]}</ul>")
    if omitted := cause.count - len(cause.first_jobs):
        parts.append(t"<p>and {omitted:,} more</p>")
    if cause.needs_only_retry() and visit.request.may_act:
        actions = [
            Action("retry", job.name, summary.versions[job.name]) for job in cause.first_jobs
        ]
        label = "Retry this job" if cause.count == 1 else f"Retry these {len(actions)} jobs"
        parts.append(form(visit.request, actions, t"<button>{label}</button>"))
    commands = [
        t"<p>{sentence(condition)}</p><pre>{command}</pre>"
        for condition, command in suggest_repair(cause, (), visit.command_db)
    ]
    if commands:
        parts.append(t"<details><summary>Repair from a shell</summary>{commands}</details>")
    heading = error_text(cause.heading())
    return (
        t'<section class="cause" data-state="{cause.key.state}"><h2>{heading}</h2>{parts}</section>'
    )


def _show_steps(visit: Visit, cause: FailureCause) -> Content:
    """Link each job to its question, because each call can have had another outcome."""
    label = "Resolve" if visit.request.may_act else "Details"
    has_different_errors, rows = cause.has_different_errors(), []
    for job in cause.first_jobs:
        intent = cause.intents[job.name]
        key = [t"<code>{intent.key}</code>"]
        if intent.error and has_different_errors:
            key.append(t"<br>{error_text(intent.error)}")
        link = t'<a class="button" href="{address("job", name=job.name)}">{label}</a>'
        rows.append((link_to(job.name), key, link))
    warning = t"<p>{sentence(DIFFERENT_ERRORS)}.</p>" if has_different_errors else None
    return [warning, table(["name", "key to look for at the called service", "repair"], rows)]

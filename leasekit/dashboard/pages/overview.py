"""The overview: health, counts, the chart, takeovers, workers, schedules and holds."""

from collections.abc import Iterator
from string.templatelib import Template

from leasekit.cli.display import activity
from leasekit.cli.display.job_details import describe_state
from leasekit.cli.display.overview import (
    ATTENTION_SECONDS,
    NO_WORKERS,
    STATE_ORDER,
    UNREADABLE,
    name_group,
)
from leasekit.cli.display.verbose import format_time
from leasekit.dashboard.markup import (
    Content,
    address,
    badge,
    error_text,
    link_to,
    section,
    sentence,
    table,
    with_code,
)
from leasekit.dashboard.pages.chart import PERIODS, draw_chart
from leasekit.dashboard.pages.layout import Page, Visit
from leasekit.dashboard.pages.timeline import name_event
from leasekit.dashboard.summary import QueueSummary
from leasekit.dashboard.web import RequestError
from leasekit.queue.health import Problem
from leasekit.records.jobs.names import quoted
from leasekit.util.shell import format_command


def show_overview(visit: Visit) -> Page:
    """Return the page."""
    period = visit.request.query.get("period", "hour")
    if period not in PERIODS:
        raise RequestError(400, "The address is invalid: period must be hour or day.")
    summary = visit.summaries.get(visit.db, visit.request.acted_at_ms)
    content = [
        _show_verdict(summary),
        section("Jobs", _show_counts(summary) if summary.groups else explain_adding(visit)),
        *_show_history(summary, period),
        section("Workers", _show_workers(summary)),
        _show_schedules(summary),
        _show_holds(summary),
    ]
    return Page("Overview", content, summary)


def explain_adding(visit: Visit) -> Template:
    """Return what an empty queue shows."""
    add = format_command("add", ["hello"], "--queue=example", db=visit.command_db)
    work = format_command(
        "work", [], "--queue=example", "--", "echo", "{name}", db=visit.command_db
    )
    return t"""<p>The queue is empty. To add a job, call <code>add</code> on one of your tasks.
Or add one from a shell, and run it:</p><pre>{add}\n{work}</pre>"""


def show_problem(problem: Problem) -> Template:
    """Return an item with a problem's message, in which the names of its jobs are links."""
    parts: list[Content] = []
    rest = problem.message
    for name in () if problem.kind in ("schedule", "queue") else problem.names:
        before, _, rest = rest.partition(quoted(name))
        parts += before, link_to(name)
    return t"<li>{parts}{with_code(rest)}</li>"


def _show_verdict(summary: QueueSummary) -> Template:
    scope = f"It counts a job or a schedule as overdue after {ATTENTION_SECONDS:g} s."
    warnings = [t"<p>{sentence(error_text(each))}</p>" for each in summary.warnings]
    if not summary.problems:
        return t"""<section class="verdict good"><h2>The health check passes</h2>
<p class="muted">{scope}</p>{warnings}</section>"""
    return t"""<section class="verdict bad"><h2>The health check fails</h2>
<ul>{map(show_problem, summary.problems)}</ul>{warnings}
<p><a href="{address("attention")}">See what needs attention</a></p></section>"""


def _show_counts(summary: QueueSummary) -> Template:
    present = {*counts for counts in summary.groups.values()}
    states = [state for state in STATE_ORDER if state in present]

    def count(queue: str | None, task: str | None, state: str) -> Content:
        number = summary.groups[queue, task].get(state)
        if number is None or queue is None:
            return number and f"{number:,}"
        page = address("jobs", state=state, queue=queue, task=task)
        return t'<a data-state="{state}" href="{page}">{number:,}</a>'

    rows = ((name_group(*key), *(count(*key, state) for state in states)) for key in summary.groups)
    return t'<div class="counts">{table(["task or queue", *states], rows)}</div>'


def _show_history(summary: QueueSummary, period: str) -> Iterator[Template]:
    if summary.history is None:
        yield section("Attempts", t"<p>This role may not read the history.</p>")
        return
    yield section("Attempts", draw_chart(summary.history, summary.now, period))
    rows = [
        (
            format_time(each.time),
            link_to(each.name),
            badge(name_event(each)),
            each.epoch,
            each.worker,
            error_text(each.detail),
        )
        for each in summary.history.takeovers
    ]
    listed = table(["time", "name", "event", "epoch", "worker", "detail"], rows)
    yield section(
        "Latest takeovers and rejected writes", listed if rows else t"<p>None in the last day.</p>"
    )


def _show_workers(summary: QueueSummary) -> Template:
    if not summary.workers:
        message = UNREADABLE.format("workers") if summary.workers is None else NO_WORKERS
        return t"<p>{sentence(message)}.</p>"
    rows = (
        (
            each.id,
            badge(each.state),
            activity.describe_service(each),
            activity.describe_worker(each, summary.now),
        )
        for each in sorted(summary.workers, key=lambda each: each.state == "lost")
    )
    return table(["worker", "state", "group", "detail"], rows)


def _show_schedules(summary: QueueSummary) -> Content:
    if summary.schedules is None:
        return section("Schedules", t"<p>{sentence(UNREADABLE.format('schedules'))}.</p>")
    rows = []
    for each in summary.schedules:
        times: list[Content] = [activity.describe_schedule(each, summary.now)]
        if each.skipped_at and each.skipped_by:
            times.append(
                t"<br>{activity.describe_skip(each.skipped_at)} {link_to(each.skipped_by)}"
            )
        last_run = link_to(each.last_run) if each.last_run else None
        rows.append((activity.name_task(each.task, each.queue), times, last_run))
    return section("Schedules", table(["task", "times", "last run"], rows)) if rows else None


def _show_holds(summary: QueueSummary) -> Content:
    if not summary.holds:
        return None
    rows = ((link_to(each.name), describe_state(each)) for each in summary.holds)
    omitted = sum(summary.groups[None, None].values()) - len(summary.holds)
    rest = t"<p>{with_code(f'and {omitted:,} more; `leases status` lists all')}</p>"
    return section("Holds", [table(["name", "state"], rows), rest if omitted else None])

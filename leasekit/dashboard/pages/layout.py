"""What every page receives, and what surrounds its content."""

import time
from datetime import UTC, datetime
from string.templatelib import Template
from typing import Final, NamedTuple

from leasekit.backends.handle import Database
from leasekit.backends.urls import locate
from leasekit.cli.display.columns import format_duration
from leasekit.cli.display.verbose import format_time
from leasekit.dashboard.markup import Content, address
from leasekit.dashboard.summary import QueueSummary, SummaryCache
from leasekit.dashboard.web import Request
from leasekit.util.text import escape_unprintable

NAVIGATION: Final = {"": "Overview", "attention": "Needs attention", "jobs": "Jobs"}


class Visit(NamedTuple):
    """A request, and what its page can read."""

    request: Request
    db: Database
    summaries: SummaryCache
    command_db: str | None  # the value of --db in a suggested command
    parent: tuple[str, str] | None  # the title and the address of an enclosing site


class Page(NamedTuple):
    """What a page shows."""

    title: str
    content: Content
    summary: QueueSummary | None = None  # if it shows one, which can be some seconds old
    status: int = 200
    refreshes: bool = True


def lay_out(visit: Visit, page: Page, notice: Content) -> Template:
    """Return the document. The script replaces only `main`, so that the notice stays."""
    request, title = visit.request, escape_unprintable(page.title)
    links = [
        t'<a href="{address(path)}" aria-current="{_is_current(request, path)}">{label}</a>'
        for path, label in NAVIGATION.items()
    ]
    if visit.parent:
        links.append(t'<a href="{visit.parent[1]}">{visit.parent[0]}</a>')
    script = t'<script src="refresh.js" defer></script>' if page.refreshes else None
    mode = None if request.may_act else t'<span class="badge">read-only</span>'
    return t"""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{title} - leases</title>
<link rel="icon" href="icon.svg">
<link rel="stylesheet" href="style.css">
{script}
</head>
<body>
<header>
<strong>leases</strong>{mode}<nav>{links}</nav>
<label id="refresh" hidden><input type="checkbox" checked> <span>Refresh</span></label>
</header>
<aside aria-label="Result of the action">{notice}</aside>
<main>
<div class="title"><h1>{title}</h1><p class="muted" id="age">{_describe_age(page.summary)}</p></div>
{page.content}
</main>
<footer>{locate(visit.db).address} · times in {datetime.now().astimezone().tzname()}</footer>
</body>
</html>
"""


def _is_current(request: Request, path: str) -> str:
    return "page" if request.path == f"/{path}" else "false"


def _describe_age(summary: QueueSummary | None) -> str:
    if summary is None:
        return f"as of {format_time(datetime.now(UTC))}"
    age = format_duration(time.monotonic() - summary.read_at)
    return f"as of {format_time(summary.now)}, {age} ago"

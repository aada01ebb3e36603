"""Answer an authorized request: apply its actions, choose its page, and report any error."""

from collections.abc import Callable
from contextlib import suppress
from importlib.resources import files
from typing import Final
from urllib.parse import quote

from leasekit.backends.base import clock
from leasekit.backends.retry import DATABASE_ERRORS
from leasekit.cli.display.messages import describe_error
from leasekit.dashboard import actions
from leasekit.dashboard.markup import Content, address, error_text, render, sentence
from leasekit.dashboard.pages.attention import show_attention
from leasekit.dashboard.pages.job import show_job
from leasekit.dashboard.pages.job_list import show_jobs
from leasekit.dashboard.pages.layout import Page, Visit, lay_out
from leasekit.dashboard.pages.overview import show_overview
from leasekit.dashboard.summary import SummaryCache
from leasekit.dashboard.web import Request, RequestError, Response, redirect
from leasekit.queue.tasks.database import CurrentDatabase, DatabaseSource
from leasekit.queue.versions import Outdated

PAGES: Final[dict[str, Callable[[Visit], Page]]] = {
    "/": show_overview,
    "/attention": show_attention,
    "/jobs": show_jobs,
    "/job": show_job,
}
FILES: Final = {
    "/style.css": "text/css",
    "/refresh.js": "text/javascript",
    "/icon.svg": "image/svg+xml",
}
APPLIED: Final = {
    "retry": "The job was requeued.",
    "cancel": "The work was cancelled.",
    "wake": "The job's delay was ended.",
    "resolve": "Your answer was recorded.",
}
OUTDATED: Final = (
    "Nothing was changed, because that page was out of date. An earlier click, another operator "
    "or a worker has changed the state since. This page shows the current one."
)
UNAVAILABLE: Final = *DATABASE_ERRORS, OSError


class Dashboard:
    """The pages of one database. Any thread can use it.

    Args:
        db: The database, or a function that returns it.
        command_db: The value of --db in the commands that the pages suggest.
    """

    def __init__(self, db: DatabaseSource, *, command_db: str | None = None) -> None:
        self._database = CurrentDatabase(db)
        self._command_db = command_db
        self._summaries = SummaryCache(command_db)

    def respond(self, request: Request, *, parent: tuple[str, str] | None = None) -> Response:
        """Return the response. `parent` has the title and the address of an enclosing site."""
        if request.method not in ("GET", "HEAD", "POST"):
            return Response(405, headers={"Allow": "GET, HEAD, POST"})
        if not request.path:  # relative addresses need the final slash
            directory = request.environ.get("SCRIPT_NAME", "").rpartition("/")[2]
            return redirect(f"./{quote(directory, encoding='latin-1')}/")
        if request.path in FILES:
            file = files(__package__).joinpath("static", request.path.removeprefix("/"))
            return Response(200, file.read_text("utf-8"), FILES[request.path])
        if request.path not in PAGES:
            return RequestError(404, "The dashboard has no such page.").to_response()
        visit = Visit(request, self._database.find(), self._summaries, self._command_db, parent)
        try:
            response = self._act(visit) if request.method == "POST" else _show(visit)
        except RequestError as refusal:
            page = Page("The request was refused", t"<p>{refusal.message}</p>", refreshes=False)
            response = _to_response(refusal.status, visit, page)
        request.set_cookie(response)
        return response

    def _act(self, visit: Visit) -> Response:
        request, count = visit.request, 0
        requested = actions.read_actions(request)
        try:
            for action in requested:
                with suppress(Outdated):
                    actions.apply(action, request, visit.db)
                    count += 1
        except ValueError as error:
            return _show(visit, 400, ["Nothing was changed: ", error_text(str(error))])
        except UNAVAILABLE as error:  # the reply to a commit can be lost
            warning = "The action has ended with an error, and is safe to repeat: "
            return _show(visit, 503, [warning, error_text(describe_error(error))])
        finally:
            request.acted_at_ms = clock()
        if not count:
            return _show(visit, 409, OUTDATED)
        page, name, verb = request.path[1:], request.query.get("name"), requested[0].verb
        return redirect(address(page, name=name, applied=verb, count=count, total=len(requested)))


def _show(visit: Visit, status: int = 200, warning: Content = None) -> Response:
    try:
        page = PAGES[visit.request.path](visit)
    except UNAVAILABLE as error:
        content = t"""<p class="error">{sentence(error_text(describe_error(error)))}</p>
<p>The state of the jobs is not known until the database answers.</p>"""
        status, page = 503, Page("The database is unavailable", content)
    if warning:
        notice = t'<p class="notice bad" role="alert">{warning}</p>'
        keeps_input = status == 400
        return _to_response(status, visit, page._replace(refreshes=not keeps_input), notice)
    return _to_response(max(status, page.status), visit, page, _confirm(visit.request))


def _confirm(request: Request) -> Content:
    """Describe the action that has led to this page."""
    message = APPLIED.get(request.query.get("applied", ""))
    if message and (total := request.number("total") or 1) > 1:
        count = request.number("count") or 0
        message = f"{count:,} of {total:,} jobs were requeued."
        message += " The others had changed since the page showed them." if count < total else ""
    return message and t'<p class="notice good" role="status">{message}</p>'


def _to_response(status: int, visit: Visit, page: Page, notice: Content = None) -> Response:
    return Response(status, render(lay_out(visit, page, notice)), "text/html")

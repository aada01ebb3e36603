"""Sign the actions that a page offers, and apply those that come back unchanged."""

import hmac
import json
from collections.abc import Mapping, Sequence
from string.templatelib import Template
from typing import NamedTuple

from leasekit.backends.handle import Database
from leasekit.dashboard.markup import Content
from leasekit.dashboard.web import Request, RequestError, matches_secret
from leasekit.queue import api
from leasekit.queue.versions import require_version
from leasekit.records.jobs import values
from leasekit.util.suspension import prevent_suspension


class Action(NamedTuple):
    """What a form does to one name."""

    verb: str  # "retry", "cancel", "wake" or "resolve"
    name: str
    version: str  # of the name, or of the step
    step: str | None = None
    attempt: int = 0
    answers: Sequence[str] = ()  # that the form offers for the step


def form(request: Request, actions: Sequence[Action], content: Content) -> Template:
    """Return a form that posts actions to the page that shows it."""
    text = json.dumps(actions)  # in ASCII, because a browser changes the line ends in a field
    return t"""<form method="post">
<input type="hidden" name="actions" value="{text}">
<input type="hidden" name="token" value="{_sign(request, text)}">{content}</form>"""


def find_entries(request: Request, action: Action) -> Mapping[str, str]:
    """Return the fields, if the request has posted the form of this action."""
    is_posted = request.method == "POST" and request.form.get("actions") == json.dumps([action])
    return request.form if is_posted else {}


def _sign(request: Request, text: str) -> str:
    return hmac.new(request.form_key.encode(), text.encode(), "sha256").hexdigest()


def read_actions(request: Request) -> list[Action]:
    """Return the actions of a POST, if one of the dashboard's forms has sent it."""
    if not request.may_act:
        raise RequestError(403, "This dashboard is read-only for you, so nothing was changed.")
    if not request.is_same_origin():
        raise RequestError(
            403,
            "The request has not come from this dashboard, so nothing was changed. Its origin is "
            f"{request.header('origin')!r}, and its Host header is {request.header('host')!r}. A "
            "proxy must pass that header on with its port, unless you use HTTPS.",
        )
    text, token = request.form.get("actions", ""), request.form.get("token", "")
    if not matches_secret(token, _sign(request, text)):
        message = (
            "The form has expired, so nothing was changed. Allow cookies, and reload the page."
        )
        raise RequestError(403, message)
    return [Action(*fields) for fields in json.loads(text)]


def apply(action: Action, request: Request, db: Database) -> None:
    """Apply an action, or raise Outdated if its name has changed since the page showed it."""
    precondition = require_version(action.name, action.step, action.version)
    with prevent_suspension():
        if action.step is not None:
            answer, result = _read_answer(action, request)
            resolve = precondition, action.name, action.step, action.attempt, db
            if answer == "done":
                api.resolve_if(*resolve, done=result)
            else:
                api.resolve_if(*resolve, again=answer == "again", accept=answer == "accept")
        elif action.verb == "retry":
            api.retry_if(precondition, action.name, db)
        elif action.verb == "cancel":
            api.cancel_if(precondition, action.name, db)
        else:
            api.wake_if(precondition, action.name, db)


def _read_answer(action: Action, request: Request) -> tuple[str, object]:
    answer, text = request.form.get("answer", ""), request.form.get("result", "").strip()
    if answer not in action.answers:
        raise ValueError("choose one of the answers")
    if text and answer != "done":
        raise ValueError("you have entered a result, but have chosen an answer that records none")
    try:
        return answer, values.parse("the result", text) if text else None
    except ValueError as error:
        raise ValueError(f"{error}; in JSON, text and keys need double quotes") from None

"""Requests and responses, and the headers that restrict the browser."""

import secrets
from dataclasses import dataclass, field
from functools import cached_property
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qsl
from wsgiref.types import StartResponse, WSGIEnvironment

from leasekit.records.jobs.values import MAX_SOURCE_BYTES
from leases import LARGEST

FORM_COOKIE: Final = "leases_form"
ACTION_COOKIE: Final = "leases_acted_at"
ACTION_COOKIE_SECONDS: Final = 60  # after which no process has an earlier summary
SCHEMES: Final = "http", "https"  # behind a proxy, the application can see the wrong one
POLICY: Final = (
    "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self'; "
    "form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)
SECURITY_HEADERS: Final = frozendict(
    {
        "Content-Security-Policy": POLICY,
        "X-Frame-Options": "DENY",
        "X-Content-Type-Options": "nosniff",
        "Cross-Origin-Opener-Policy": "same-origin",
        "Cross-Origin-Resource-Policy": "same-origin",
        "Referrer-Policy": "same-origin",  # with `no-referrer`, a POST would not name its origin
        "Cache-Control": "no-store",
    }
)


@dataclass
class Response:
    """A complete response."""

    status: int
    text: str = ""
    media_type: str = "text/plain"
    headers: dict[str, str] = field(default_factory=dict)

    def all_headers(self) -> dict[str, str]:
        """Return all headers but the length."""
        content_type = {"Content-Type": f"{self.media_type}; charset=utf-8"}
        return {**content_type, **self.headers, **SECURITY_HEADERS}

    def send(self, environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
        """Answer a WSGI call."""
        body = self.text.encode()
        headers = [*self.all_headers().items(), ("Content-Length", str(len(body)))]
        start_response(f"{self.status} {HTTPStatus(self.status).phrase}", headers)
        return [] if environ["REQUEST_METHOD"] == "HEAD" else [body]


def redirect(address: str) -> Response:
    """Send the browser to another address, with a GET."""
    return Response(303, headers={"Location": address})


class RequestError(Exception):
    """Ends a request with an error, for which `message` gives the cause and the remedy."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(status, message)
        self.status = status
        self.message = message

    def to_response(self) -> Response:
        """Return plain text, for a user who may not load the style sheet."""
        return Response(self.status, f"{self.message}\n")


class Request:
    """A request that is authorized to read and, with `may_act`, to apply actions."""

    def __init__(self, environ: WSGIEnvironment, *, may_act: bool) -> None:
        self.environ = environ
        self.may_act = may_act
        self.method: str = environ["REQUEST_METHOD"]
        self.path: str = environ.get("PATH_INFO", "")
        self.query = dict(parse_qsl(environ.get("QUERY_STRING", "")))
        # Each browser has its own key for the tokens of forms, so no process needs a secret.
        self.form_key = self.cookie(FORM_COOKIE) or secrets.token_urlsafe()
        # No process may show this browser a job as it was before its action.
        acted_at = self.cookie(ACTION_COOKIE)
        self.acted_at_ms = int(acted_at) if _is_number(acted_at) else 0

    def cookie(self, name: str) -> str:
        """Return a cookie's value, or the empty string."""
        # `http.cookies` drops them all if another application on this host has set an odd one.
        pairs = (each.strip().partition("=") for each in self.header("cookie").split(";"))
        return next((value for key, _, value in pairs if key == name), "")

    def header(self, name: str) -> str:
        """Return a header's value, or the empty string."""
        return str(self.environ.get("HTTP_" + name.upper().replace("-", "_"), ""))

    def number(self, parameter: str) -> int | None:
        """Return a parameter of the query that is a count or a position, if it is present."""
        text = self.query.get(parameter)
        if text is not None and not _is_number(text):
            raise RequestError(400, f"The address is invalid: {parameter} must be a number.")
        return None if text is None else int(text)

    def is_same_origin(self) -> bool:
        """Return whether the browser says that one of this origin's pages has sent the request."""
        if site := self.header("sec-fetch-site"):  # sent only to HTTPS and to loopback
            return site == "same-origin"
        return self.header("origin") in (f"{each}://{self.header('host')}" for each in SCHEMES)

    @cached_property
    def form(self) -> dict[str, str]:
        """The fields of a POST."""
        length = str(self.environ.get("CONTENT_LENGTH") or 0)
        if not _is_number(length) or int(length) > MAX_SOURCE_BYTES:
            raise RequestError(413, "The form is too large, so nothing was changed.")
        return dict(parse_qsl(self.environ["wsgi.input"].read(int(length)).decode("latin-1")))

    def set_cookie(self, response: Response) -> None:
        """Store a new key in the browser, or else the time of this request's action."""
        if not self.cookie(FORM_COOKIE):
            cookie = f"{FORM_COOKIE}={self.form_key}"
        elif self.method == "POST" and self.acted_at_ms:
            cookie = f"{ACTION_COOKIE}={self.acted_at_ms}; Max-Age={ACTION_COOKIE_SECONDS}"
        else:
            return
        secure = "; Secure" if self.environ["wsgi.url_scheme"] == "https" else ""
        # With Strict, following a link from another site would void the forms of open tabs.
        response.headers["Set-Cookie"] = f"{cookie}; HttpOnly; SameSite=Lax{secure}"


def matches_secret(given: str, secret: str) -> bool:
    """Compare in a time that reveals nothing about the secret."""
    return secrets.compare_digest(given.encode(), secret.encode())


def _is_number(text: str) -> bool:
    return text.isdecimal() and len(text) < len(str(LARGEST))

"""The dashboard as a WSGI application. It needs only the standard library.

    from leasekit.dashboard import create_app

    app = create_app(authorize=lambda environ: environ.get("REMOTE_USER") == "admin")

`leases dashboard` serves the same pages on this machine. See docs/operations/dashboard.md.
"""

from collections.abc import Callable
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from leasekit.backends.handle import Database, DatabaseArgument
from leasekit.backends.pool import connect
from leasekit.backends.urls import locate
from leasekit.dashboard.routes import Dashboard
from leasekit.dashboard.web import Request, RequestError, Response

__all__ = ["create_app"]


def create_app(
    *,
    authorize: Callable[[WSGIEnvironment], bool],
    read_only: bool = False,
    db: DatabaseArgument = None,
) -> WSGIApplication:
    """Return a WSGI application, which works under any path. It connects on its first request.

    Args:
        authorize: Receives the WSGI environment of each request, and returns whether its user may
            use the dashboard. After `False` or `None`, the response has status 403. Any other
            value than those and `True` raises `TypeError`.
        read_only: Whether to offer no action, and to refuse every POST.
        db: Database path, URL or handle. Defaults to the `LEASES_DB` environment variable.

    Returns:
        The application. Threads can share it, and so can processes that serve the same address.
    """
    if not callable(authorize):
        raise TypeError("authorize must be a function that takes the WSGI environment")
    backend = locate(db)
    names_file = db is not None and not backend.is_server  # a URL can have a password
    handle = db if isinstance(db, Database) else connect(db)
    dashboard = Dashboard(handle, command_db=backend.address if names_file else None)

    def respond(environ: WSGIEnvironment) -> Response:
        is_authorized: object = authorize(environ)
        if is_authorized is True:
            return dashboard.respond(Request(environ, may_act=not read_only))
        if is_authorized is False or is_authorized is None:
            return RequestError(403, "You may not use this dashboard.").to_response()
        # A coroutine or a framework's redirect to its login page is true, but grants nothing.
        raise TypeError(f"authorize must return a bool, not {type(is_authorized).__name__}")

    def application(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
        return respond(environ).send(environ, start_response)

    return application

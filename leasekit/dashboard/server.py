"""Serve the dashboard on the loopback interface, to a browser that has presented its token."""

import os
import re
import secrets
from contextlib import suppress
from socketserver import TCPServer, ThreadingMixIn
from typing import Final
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer
from wsgiref.types import StartResponse, WSGIEnvironment

from leasekit.dashboard.routes import Dashboard
from leasekit.dashboard.web import Request, RequestError, Response, matches_secret, redirect
from leasekit.util.shell import program
from leasekit.util.suspension import allow_suspension

LOOPBACK: Final = "127.0.0.1"
# Another site can point its own name at this machine. A tunnel can change the port.
OWN_HOST: Final = r"(?:127\.0\.0\.1|localhost|\[::1\])(?::([0-9]{1,5}))?"


class _QuietHandler(WSGIRequestHandler):
    timeout = 60  # seconds for which a client can keep a thread waiting

    def handle(self) -> None:
        with suppress(ConnectionError, TimeoutError):  # a browser opens connections in advance
            super().handle()

    def log_message(self, *arguments: object, **options: object) -> None:
        """Log no request, because its address can have the token."""


class DashboardServer(ThreadingMixIn, WSGIServer):
    """Listens from its creation on. Port 0 selects a free port."""

    daemon_threads = True
    request_queue_size = 64
    allow_reuse_address = os.name == "posix"  # on Windows, it lets two servers share a port

    def __init__(self, dashboard: Dashboard, port: int, *, read_only: bool) -> None:
        super().__init__((LOOPBACK, port), _QuietHandler)
        self._dashboard = dashboard
        self._read_only = read_only
        self._token, self._session = secrets.token_urlsafe(), secrets.token_urlsafe()
        self._program = program.get()  # which a new thread does not inherit
        self.url = f"http://{LOOPBACK}:{self.server_port}/?token={self._token}"
        self.set_app(self._call)

    def server_bind(self) -> None:
        """Bind the socket without looking up the host's name, which can take many seconds."""
        TCPServer.server_bind(self)
        self.server_name, self.server_port = self.socket.getsockname()
        self.setup_environ()

    def service_actions(self) -> None:
        """Let Ctrl-Z take effect, once no action has a transaction open."""
        with allow_suspension():
            pass

    def _call(self, environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
        with program.set(self._program):
            response = self._respond(Request(environ, may_act=not self._read_only))
        return response.send(environ, start_response)

    def _respond(self, request: Request) -> Response:
        host = re.fullmatch(OWN_HOST, request.header("host"), re.IGNORECASE)
        if not host:
            return RequestError(
                403, f"The dashboard answers only at {LOOPBACK} and localhost."
            ).to_response()
        cookie = f"leases_{host[1] or 80}"  # a browser sends a host's cookies to all of its ports
        if matches_secret(request.query.get("token", ""), self._token):
            return self._log_in(request, cookie)
        if matches_secret(request.cookie(cookie), self._session):
            return self._dashboard.respond(request)
        message = "Open the whole address that `leases dashboard` has printed, with its token."
        return RequestError(403, message).to_response()

    def _log_in(self, request: Request, cookie: str) -> Response:
        response = redirect("/")
        if request.header("sec-fetch-site") == "cross-site":  # a redirect would omit the cookie
            response = Response(200, headers={"Refresh": "0; url=/"})
        response.headers["Set-Cookie"] = (
            f"{cookie}={self._session}; Path=/; HttpOnly; SameSite=Strict"
        )
        return response

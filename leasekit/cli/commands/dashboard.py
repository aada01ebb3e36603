"""`leases dashboard`: serve the dashboard to a browser on this machine."""

from collections.abc import Sequence
from typing import Final

from leasekit.backends.pool import connect
from leasekit.backends.urls import locate_existing
from leasekit.cli.exits import CommandError, ExitStatus, usage_errors
from leasekit.cli.options import Options, create_parser
from leasekit.dashboard.routes import Dashboard
from leasekit.dashboard.server import DashboardServer

MAX_PORT: Final = 65535
USAGE: Final = "[--db PATH] [-q] [-v] [--port N] [--read-only]"
DESCRIPTION: Final = """\
Print the address of the dashboard, and serve it until interrupted. It shows the
queue's health, its jobs, and each takeover and rejected write, and it can
retry, cancel, wake and resolve jobs.

The server listens only on 127.0.0.1. The address has a random token, and
anyone who knows it can use the dashboard until the command ends."""
EPILOG: Final = """\
exit status:
    2  invalid arguments
  125  the database is missing or cannot be read, or the port is in use"""


class DashboardOptions(Options):
    """The arguments of `leases dashboard`."""

    port: int
    read_only: bool


def dashboard(argv: Sequence[str]) -> int:
    """Run `leases dashboard` until a signal ends it."""
    options = _parse(argv)
    with usage_errors():
        locate_existing(options.db)
    pages = Dashboard(connect(options.db), command_db=options.db)
    try:
        server = DashboardServer(pages, options.port, read_only=options.read_only)
    except OSError as error:
        message = f"cannot listen on port {options.port}: {error.strerror}; choose another --port"
        raise CommandError(ExitStatus.FAILED, message) from None
    with server:
        print(server.url, flush=True)
        options.note("open that address in a browser; Ctrl-C stops the dashboard")
        server.serve_forever()
    return 0


def _parse(argv: Sequence[str]) -> DashboardOptions:
    parser = create_parser("dashboard", USAGE, DESCRIPTION, EPILOG, has_events=True)
    parser.add_argument(
        "--port", type=int, default=0, metavar="N", help="port to listen on (default: a free one)"
    )
    parser.add_argument("--read-only", action="store_true", help="offer no action")
    options = parser.parse_args(argv, DashboardOptions())
    if not 0 <= options.port <= MAX_PORT:
        parser.error(f"--port must be from 0 to {MAX_PORT}")
    return options

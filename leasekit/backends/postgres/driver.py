"""Connect to a PostgreSQL primary through psycopg.

A server is specified by a URL or libpq connection string. Parameters that it omits come from
libpq's environment variables and defaults.
"""

import math
import os
import re
import selectors
from collections import deque
from collections.abc import Callable, Generator
from contextlib import suppress
from typing import Any, Final

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg.pq import PGconn
from psycopg.rows import TupleRow

from leasekit.backends.postgres.rejections import is_permanent, shorten_failures
from leases import PASSWORD_PATTERN, LeasesError, suppress_errors

__all__ = [
    "ENDED",
    "Connection",
    "Refused",
    "Unanswered",
    "connect",
    "located",
    "parse",
    "psycopg",
]


Selector: Final = getattr(selectors, "PollSelector", selectors.SelectSelector)  # needs no setup
ENDED: Final = (
    "a guard() or transaction() block cannot end its own transaction; it commits when it ends"
)
LIBPQ_14: Final = 140000  # the first version that accepts target_session_attrs=primary
MAX_TCP_TIMEOUT_SECONDS: Final = 60  # unless the user's connect_timeout is longer
KEEPALIVE_TIMES: Final = "keepalives_idle", "keepalives_interval", "keepalives_count"


def effective_options(server: str) -> dict[str, str]:
    """Return the parameters from `server`, its service file, the environment and libpq's defaults.

    A parameter that none of them sets is the empty string. So are all, if the service is unknown.
    """
    # Only a connection object reads the service that `server` names. With an invalid sslmode, libpq
    # stops before it opens a socket, and with a password it does not read the password file.
    pgconn = PGconn.connect_start(make_conninfo(server, sslmode="-", password="-").encode())
    try:
        return {
            option.keyword.decode(): (option.val or b"").decode(errors="replace")
            for option in pgconn.info
        }
    finally:
        pgconn.finish()


def connection_options(server: str, default_timeout_seconds: int) -> dict[str, str | int]:
    """Return the parameters to add to `server`. They override none of the user's."""
    chosen = effective_options(server)
    # The value is always passed, because psycopg enforces it and does not read service files.
    connect_timeout = chosen["connect_timeout"] or default_timeout_seconds
    tcp_seconds = min(default_timeout_seconds, MAX_TCP_TIMEOUT_SECONDS)
    with suppress_errors(ValueError):  # psycopg reports an invalid value
        # The TCP timeout also limits the wait for a connection.
        tcp_seconds = max(tcp_seconds, int(chosen["connect_timeout"]))

    # These detect an unreachable host, even while waiting for a lock.
    defaults = {"keepalives_idle": max(1, tcp_seconds // 3), "keepalives_interval": 1}
    if not any(chosen[name] for name in KEEPALIVE_TIMES):  # which this setting would override
        defaults["tcp_user_timeout"] = 1000 * tcp_seconds
    return {
        **{name: value for name, value in defaults.items() if not chosen[name]},
        "connect_timeout": connect_timeout,
        "target_session_attrs": _target_session_attrs(server, chosen["target_session_attrs"]),
        "client_encoding": "UTF8",
        "fallback_application_name": "leases",
    }


def _target_session_attrs(server: str, chosen: str) -> str:
    """Return the kind of server to connect to: the primary, unless the user chose another."""
    is_explicit = "target_session_attrs" in conninfo_to_dict(server)
    if chosen and (chosen != "any" or is_explicit or os.environ.get("PGTARGETSESSIONATTRS")):
        return chosen
    return "primary" if psycopg.pq.version() >= LIBPQ_14 else "read-write"


class Refused(psycopg.OperationalError, LeasesError):
    """The connection was rejected for a reason that retrying will not fix.

    Examples are a wrong or missing password, an unknown role or database, an unsupported setting
    and a certificate that cannot be verified. The classes in `leasekit.postgres` raise it directly.
    `hold` and the queue raise a `ServerError` instead, with this exception as its cause.
    """


class Unanswered(psycopg.OperationalError, LeasesError):
    """The server or pooler did not respond to a query in time, so the client disconnected.

    Only the connections of the CLI, `hold` and the queue have a response timeout. They treat this
    error as a temporary outage, and callers see it as the cause of a `ServerError` or, during a
    commit, of `OutcomeUnknown`.
    """


class Connection(psycopg.Connection[TupleRow]):
    """A psycopg connection whose `commit()` and `rollback()` methods are disabled.

    This keeps a `guard` or `transaction` block from ending its transaction by accident.
    `UserBlock` refuses the equivalent SQL statements.

    Attributes:
        ended: Whether `commit()` or `rollback()` has been called.
        limit: How long the server may be silent during a call, in seconds. Unlimited by default.
        check_block: Once a block has had the connection, it can refuse each operation by raising.
        is_listening: Whether a worker has sent LISTEN; see `announcements`.
        may_listen: False if the server has refused that.
        notifications: The latest that a query has received since `take_notifications`, if any.
    """

    ended = is_listening = False
    may_listen = True
    check_block: Callable[[], None] | None = None
    limit = math.inf

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._selectors: dict[int, selectors.BaseSelector] = {}  # by event; they need no closing
        super().__init__(*args, **kwargs)
        self.notifications: deque[psycopg.Notify] = deque(maxlen=1)
        self.add_notify_handler(self.notifications.append)

    def __del__(self, *_: object) -> None:
        """Omit psycopg's warning, because this can run before the finalizer that would close it.

        Freeing the connection closes it, except in a forked child.
        """

    def wait[Result](self, gen: Generator[Any, Any, Result], *args: Any, **kwargs: Any) -> Result:
        """Run a psycopg operation, unless it stalls for `limit` seconds. Called by psycopg.

        The client enforces this timeout because a hung server cannot enforce its own.

        Raises:
            Unanswered: The timeout expired. The connection is closed.
        """
        if self.check_block:
            self.check_block()
        if self.limit != math.inf:
            gen = self._with_timeout(gen)
        try:
            return super().wait(gen, *args, **kwargs)
        except psycopg.errors.UndefinedObject as error:
            if ENDED in str(error):  # see ENTER_BLOCK
                raise psycopg.ProgrammingError(ENDED) from None
            raise

    def _with_timeout[Result](
        self, operation: Generator[Any, Any, Result]
    ) -> Generator[Any, Any, Result]:
        """Drive a psycopg generator, which yields the socket events that it is waiting for."""
        yield from ()  # psycopg has nothing left to wait for, but cancels the query on Ctrl-C
        try:
            event = next(operation)
            while ready := self._poll(event, self.limit):
                event = operation.send(ready)
            self.close()
            raise Unanswered(f"no response from the server within {self.limit:g} s")
        except StopIteration as stop:
            result: Result = stop.value
            return result

    def has_input(self) -> bool:
        """Return whether the server has sent something unasked, as it does when it disconnects."""
        return bool(self._poll(selectors.EVENT_READ, 0))

    def take_notifications(self) -> bool:
        """Read what the server has sent, and return whether any notification has arrived."""
        self.pgconn.consume_input()
        has_any = bool(list(iter(self.pgconn.notifies, None)) or self.notifications)
        self.notifications.clear()
        return has_any

    def _poll(self, event: int, timeout_seconds: float) -> int:
        """Wait for the socket, and return the events that are ready."""
        if event not in self._selectors:
            selector = Selector()
            selector.register(self.fileno(), event)
            self._selectors[event] = selector
        ready = self._selectors[event].select(timeout_seconds)
        return ready[0][1] if ready else 0

    def commit(self) -> None:
        """Raise `psycopg.ProgrammingError`, and mark the enclosing block for rollback."""
        self.ended = True  # the block is rolled back even if it catches the exception
        raise psycopg.ProgrammingError(ENDED)

    rollback = commit


def connect(server: str, seconds: int) -> Connection:
    """Connect to the primary, unless `target_session_attrs` selects another kind of server.

    Args:
        server: A libpq URL or connection string. It can be empty.
        seconds: The connection timeout for each host, unless the user has set `connect_timeout`.

    Returns:
        A connection whose transactions are read-write and `READ COMMITTED`.

    Raises:
        ValueError: `server` is invalid.
        Refused: The connection was rejected, and retrying will not help.
        psycopg.Error: The connection failed for another reason.
    """
    parse(server)
    conninfo = make_conninfo(server, **connection_options(server, seconds))
    try:
        # Prepared statements belong to a session, which a pooler can switch.
        connection = Connection.connect(conninfo, prepare_threshold=None)
    except psycopg.Error as error:
        if is_permanent(error, conninfo):
            error = Refused(str(error))
        error.args = (shorten_failures(str(error)),)
        raise located(error, server) from None
    connection.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
    connection.read_only = False
    return connection


def located(error: psycopg.Error, server: str, where: str = "") -> psycopg.Error:
    """Reduce an error's message to one line, and append the host, port and database.

    Args:
        error: The error, which is modified in place.
        server: The libpq URL or connection string that was used.
        where: Text to insert before the host, such as `"schema 'jobs', "`.

    Returns:
        The same error object.
    """
    error.args = (f"{one_line(error)} ({where}{describe_server(server)})",)
    return error


def describe_server(server: str) -> str:
    """Return the host, port and database of a libpq URL or connection string, for a message."""
    options = effective_options(server)
    host = options["host"] or options["hostaddr"] or "local socket"
    database = options["dbname"] or options["user"]
    return f"host {host}, port {options['port']}, database {database}"


def one_line(message: str | Exception) -> str:
    """Return a message with each run of whitespace replaced by one space."""
    return " ".join(str(message).split())


def parse(server: str) -> dict[str, str]:
    """Split a connection string into its parameters.

    Args:
        server: A libpq URL or connection string.

    Returns:
        The parameters that the string sets, by libpq keyword.

    Raises:
        ValueError: The string is invalid, or seems to have a password in the wrong field. The
            message quotes only the name of an unknown parameter.
    """
    # These errors can quote the password, so they must not even become the context of ours.
    with suppress(psycopg.ProgrammingError, UnicodeError):
        parts = {name: str(value) for name, value in conninfo_to_dict(server).items()}
        if not _has_misplaced_password(server, parts):
            return parts
    if name := _find_unknown_parameter(server):
        raise ValueError(f"libpq does not know the URL's parameter {name!r}; remove it")
    raise ValueError(
        "expected a URL that libpq can read, such as postgresql://USER@HOST:5432/DATABASE; "
        "percent-encode special characters in a password (@ as %40, / as %2F, % as %25)"
    )


def _find_unknown_parameter(server: str) -> str:
    """Return the name of such a parameter, unless it could be a part of an unescaped password."""
    known = {option.keyword.decode() for option in psycopg.pq.Conninfo.parse(b"")}
    query = server.partition("?")[2]
    if "@" not in query and "://" in server:
        for name in re.findall(r"(?:^|&)([\w.-]+)=", query):
            if name not in known:
                return str(name)
            if name.endswith(("password", "secret", "_key")):
                break
    return ""


def _has_misplaced_password(server: str, parts: dict[str, str]) -> bool:
    """Return whether a wrong or unescaped delimiter may have moved a password to a printed part."""
    # In a URL, a database's name can contain an @ only if that is percent-encoded.
    is_url = server.startswith(("postgresql://", "postgres://"))
    unescaped = conninfo_to_dict(server.replace("%40", "_")) if is_url else {}
    return bool(
        "@" in parts.get("host", "")
        or "@" in str(unescaped.get("dbname", ""))
        or re.search(":.*@", parts.get("dbname", ""))
        or not re.fullmatch(r"[\d,\s]*", parts.get("port", ""))
        or any(re.search(PASSWORD_PATTERN, value) for value in parts.values())
    )

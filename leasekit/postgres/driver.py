"""Connect to a PostgreSQL primary through psycopg, and classify connection errors.

A server is specified by a URL or libpq connection string. Parameters that it omits come from
libpq's environment variables and defaults.
"""

from __future__ import annotations

import math
import os
import re
import time
from collections.abc import Generator
from contextlib import suppress
from selectors import DefaultSelector
from typing import Any, Final, TypeVar

import psycopg
from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import Conninfo
from psycopg.rows import TupleRow

from leases import PASSWORD_PATTERN, LeasesError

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

_Result = TypeVar("_Result")

MAX_TCP_TIMEOUT_SECONDS: Final = 60
LIBPQ_14: Final = 140000  # the first version that accepts target_session_attrs=primary

ENDED: Final = "a guard() or transaction() block cannot end its own transaction"
# libpq reports no SQLSTATE for a failed connection, and the server's message may be translated. In
# every language, a permanent rejection quotes a name: a user, a database or a setting. A server
# that is starting, stopping or full quotes none, except in messages about connection limits.
# Poolers' messages are always in English. The two spaces follow the severity, as in "FATAL:  ".
REFUSED: Final = re.compile(
    ':  (?!.*(?:too many connections|reserved)).*(?:["«]|authentication failed|no such|unsupported)'
)


class Refused(psycopg.OperationalError, LeasesError):
    """The server or pooler rejected the connection for a reason that retrying will not fix.

    Examples are a wrong or missing password, an unknown role or database, and an unsupported
    setting. The classes in `leasekit.postgres` raise it directly. `hold` and the queue raise a
    `ServerError` instead, with this exception as its cause.
    """


class Unanswered(psycopg.OperationalError, LeasesError):
    """The server or pooler did not respond to a query in time, so the client disconnected.

    Only the connections of the CLI, `hold` and the queue have a response timeout. They treat this
    error as a temporary outage, and callers see it as the cause of a `ServerError` or, during a
    commit, of `OutcomeUnknown`.
    """


class Connection(psycopg.Connection[TupleRow]):
    """A psycopg connection whose `commit()` and `rollback()` methods are disabled.

    This keeps a `guard` or `transaction` block from ending its transaction by accident. The
    equivalent SQL statements are not intercepted.

    Attributes:
        ended: Whether `commit()` or `rollback()` has been called.
        limit: How long to wait for each response, in seconds. Unlimited by default.
    """

    ended = False
    limit = math.inf

    def wait(self, gen: Generator[Any, Any, _Result], *args: Any, **kwargs: Any) -> _Result:
        """Run a psycopg operation, waiting at most `limit` seconds. Called by psycopg.

        The client enforces this timeout because a hung server cannot enforce its own.

        Raises:
            Unanswered: The timeout expired. The connection is closed.
        """
        if self.limit != math.inf:
            gen = self._with_timeout(gen)
        return super().wait(gen, *args, **kwargs)

    def _with_timeout(
        self, operation: Generator[Any, Any, _Result]
    ) -> Generator[Any, Any, _Result]:
        """Wrap a psycopg generator, which yields the socket events that it is waiting for."""
        deadline = time.monotonic() + self.limit
        try:
            event = next(operation)
            with DefaultSelector() as selector:
                selector.register(self, event)
                while selector.select(max(0, deadline - time.monotonic())):
                    event = operation.send((yield event))
                    selector.modify(self, event)
            self.close()
            raise Unanswered(f"no response from the server within {self.limit:g} s")
        except StopIteration as stop:
            result: _Result = stop.value
            return result

    def commit(self) -> None:
        """Raise `psycopg.ProgrammingError`, and mark the enclosing block for rollback."""
        self.ended = True  # the block is rolled back even if it catches the exception
        raise psycopg.ProgrammingError(ENDED)

    rollback = commit


def connect(server: str, seconds: int) -> Connection:
    """Connect to the primary, unless `target_session_attrs` selects another kind of server.

    Args:
        server: A libpq URL or connection string. It can be empty.
        seconds: The connection timeout for each host, in seconds.

    Returns:
        A connection whose transactions are read-write and `READ COMMITTED`.

    Raises:
        ValueError: `server` is invalid.
        Refused: The server rejected the connection, and retrying will not help.
        psycopg.Error: The connection failed for another reason.
    """
    tcp_timeout_seconds = min(seconds, MAX_TCP_TIMEOUT_SECONDS)
    try:
        connection = Connection.connect(
            server,
            # Prepared statements belong to a session, which a pooler can switch.
            prepare_threshold=None,
            client_encoding="UTF8",
            fallback_application_name="leases",
            connect_timeout=seconds,
            # Detect an unreachable host, even while waiting for a lock.
            tcp_user_timeout=1000 * tcp_timeout_seconds,
            keepalives_idle=tcp_timeout_seconds,
            keepalives_interval=1,
            target_session_attrs=_target_session_attrs(server),
        )
    except psycopg.Error as error:
        if REFUSED.search(str(error)) or (error.pgconn and error.pgconn.needs_password):
            error = Refused(str(error))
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
    options = _effective_options(server)
    host = options["host"] or options["hostaddr"] or "local socket"
    database = options["dbname"] or options["user"]
    location = f"host {host}, port {options['port']}, database {database}"
    error.args = (f"{one_line(error)} ({where}{location})",)
    return error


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
            message does not quote the string.
    """
    # These errors can quote the password, so they must not even become the context of ours.
    with suppress(psycopg.ProgrammingError, UnicodeError):
        parts = {name: str(value) for name, value in conninfo_to_dict(server).items()}
        if not _has_misplaced_password(parts):
            return parts
    raise ValueError(
        "expected a URL that libpq can read, such as postgresql://USER@HOST:5432/DATABASE; "
        "percent-encode special characters in a password (@ as %40, / as %2F, % as %25)"
    )


def _has_misplaced_password(parts: dict[str, str]) -> bool:
    """Return whether a wrong or unescaped delimiter may have moved a password to a printed part."""
    return (
        any("@" in parts.get(name, "") for name in ("host", "dbname"))
        or not re.fullmatch(r"[\d,\s]*", parts.get("port", ""))
        or any(re.search(PASSWORD_PATTERN, value) for value in parts.values())
    )


def _target_session_attrs(server: str) -> str:
    """Return the kind of server to connect to: the primary, unless the user chose another."""
    chosen = _effective_options(server)["target_session_attrs"]
    is_explicit = "target_session_attrs" in parse(server)
    if chosen != "any" or is_explicit or os.environ.get("PGTARGETSESSIONATTRS"):
        return chosen
    return "primary" if psycopg.pq.version() >= LIBPQ_14 else "read-write"


def _effective_options(server: str) -> dict[str, str]:
    """Return the parameters from `server`, the environment, PGSERVICE and libpq's defaults.

    A service that `server` itself names is not looked up.
    """
    defaults = {
        option.keyword.decode(): (option.val or b"").decode() for option in Conninfo.get_defaults()
    }
    return defaults | parse(server)

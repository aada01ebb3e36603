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
from typing import Any, TypeVar

import psycopg
from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import Conninfo
from psycopg.rows import TupleRow

from leases import PASSWORD_PATTERN, LeasesError

__all__ = [
    "ENDED", "Connection", "Refused", "Unanswered", "connect", "located", "parse", "psycopg",
]  # fmt: skip

_Answer = TypeVar("_Answer")

ENDED = "a guard() or transaction() block cannot end its own transaction"
# libpq tells no SQLSTATE of a connection that fails, and a server may speak any language. But what
# it refuses for good (a user, a database, a setting) it names in quotes, and while it starts, ends
# or is full it names nothing but a limit. Poolers speak English. Two spaces follow a severity.
REFUSED = re.compile(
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
    limit = math.inf  # seconds without an answer, after which it is closed

    def wait(self, gen: Generator[Any, Any, _Answer], *args: Any, **named: Any) -> _Answer:
        """Run a psycopg operation, waiting at most `limit` seconds. Called by psycopg.

        The client enforces this timeout because a hung server cannot enforce its own.

        Raises:
            Unanswered: The timeout expired. The connection is closed.

        """
        return super().wait(gen if self.limit == math.inf else self._limited(gen), *args, **named)

    def _limited(self, asking: Generator[Any, Any, _Answer]) -> Generator[Any, Any, _Answer]:
        until = time.monotonic() + self.limit
        try:
            event = next(asking)
            with DefaultSelector() as selector:
                selector.register(self, event)
                while selector.select(max(0, until - time.monotonic())):
                    event = asking.send((yield event))
                    selector.modify(self, event)
            self.close()
            raise Unanswered(f"no response from the server within {self.limit:g} s")
        except StopIteration as ended:
            answer: _Answer = ended.value
            return answer

    def commit(self) -> None:
        """Raise `psycopg.ProgrammingError`, and mark the enclosing block for rollback."""
        self.ended = True  # so that nothing of the block is kept, also when it catches the error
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
    try:
        connection = Connection.connect(
            server,
            # Nothing is prepared, so that nothing of the session is needed beyond a transaction.
            prepare_threshold=None,
            client_encoding="UTF8",
            fallback_application_name="leases",
            connect_timeout=seconds,
            # A host that has vanished is found out, also while a lock is waited for.
            tcp_user_timeout=1000 * min(seconds, 60),
            keepalives_idle=min(seconds, 60),
            keepalives_interval=1,
            target_session_attrs=_target(server),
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
    tried = _options(server)
    host = tried["host"] or tried["hostaddr"] or "local socket"
    named = f"host {host}, port {tried['port']}, database {tried['dbname'] or tried['user']}"
    error.args = (f"{one_line(error)} ({where}{named})",)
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
        found = {name: str(value) for name, value in conninfo_to_dict(server).items()}
        if not _has_misplaced_password(found):
            return found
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


def _target(server: str) -> str:
    """Return which server to ask for: not a standby, unless the user has named another kind."""
    chosen = _options(server)["target_session_attrs"]
    named = "target_session_attrs" in parse(server)
    if chosen != "any" or named or os.environ.get("PGTARGETSESSIONATTRS"):
        return chosen
    return "primary" if psycopg.pq.version() >= 140000 else "read-write"  # what that libpq knows


def _options(server: str) -> dict[str, str]:
    """Read what libpq goes by: the address, its variables, the service file, what it has built in.

    The address may name a service, too, which is left to libpq alone.
    """
    defaults = {
        option.keyword.decode(): (option.val or b"").decode() for option in Conninfo.get_defaults()
    }
    return defaults | parse(server)

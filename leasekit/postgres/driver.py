"""Reach a PostgreSQL server that writes, and name it where that fails.

It is named by an address or another connection string of libpq's, and by libpq's variables for
whatever that leaves open.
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

ENDED = "a block cannot end its own transaction"
# libpq tells no SQLSTATE of a connection that fails, and a server may speak any language. But what
# it refuses for good (a user, a database, a setting) it names in quotes, and while it starts, ends
# or is full it names nothing but a limit. Poolers speak English. Two spaces follow a severity.
REFUSED = re.compile(
    ':  (?!.*(?:too many connections|reserved)).*(?:["«]|authentication failed|no such|unsupported)'
)


class Refused(psycopg.OperationalError, LeasesError):
    """A connection that would be refused again, however long one waits."""


class Unanswered(psycopg.OperationalError, LeasesError):
    """A server, or a pooler before it, that takes a question and lets us wait."""


class Connection(psycopg.Connection[TupleRow]):
    """A connection that refuses to end a block's transaction; the SQL for it goes through."""

    ended = False
    limit = math.inf  # seconds without an answer, after which it is closed

    def wait(self, gen: Generator[Any, Any, _Answer], *args: Any, **named: Any) -> _Answer:
        """Wait for an answer, up to the limit: no server's own timeout ends a server that hangs."""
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
            raise Unanswered(f"no answer for {self.limit:g} s")
        except StopIteration as ended:
            answer: _Answer = ended.value
            return answer

    def commit(self) -> None:
        """Refuse it."""
        self.ended = True  # so that nothing of the block is kept, also when it catches the error
        raise psycopg.ProgrammingError(ENDED)

    rollback = commit


def connect(server: str, seconds: int) -> Connection:
    """Connect within as many seconds, and name what was tried if not."""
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
    """Put an error's message in one line that ends in the server that was tried."""
    tried = _options(server)
    host = tried["host"] or tried["hostaddr"] or "local socket"
    named = f"host {host}, port {tried['port']}, database {tried['dbname'] or tried['user']}"
    error.args = (f"{' '.join(str(error).split())} ({where}{named})",)
    return error


def parse(server: str) -> dict[str, str]:
    """Return the parts of a connection string; raise ValueError, without quoting it, if invalid."""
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

"""Find the connection parameters that the user has set, and supply defaults for the others."""

from __future__ import annotations

import os
from typing import Final

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg.pq import PGconn

from leases import suppress_errors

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

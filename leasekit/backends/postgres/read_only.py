"""Recognize a primary that was closed to writes, and find the server that replaces it.

A switchover closes the old primary with `default_transaction_read_only`, which `BEGIN READ WRITE`
overrides. That is right only if the setting belongs to one role or client.
"""

from typing import Final

import psycopg
from psycopg.conninfo import make_conninfo

from leasekit.backends.postgres.driver import Connection, connect, effective_options

READ_ONLY_SERVER: Final = (
    "the server is read-only (default_transaction_read_only is on), "
    "and no writable server was found"
)

# NULL discards a value that another client of a pooler has left in the session.
_IS_DEFAULT: Final = "set_config('default_transaction_read_only', NULL, true) = 'on'"
_REFUSE_WRITES: Final = "set_config('transaction_read_only', 'on', true)"
# Each expression is NULL unless it has made the transaction read-only. The second is exact, but
# pg_settings is slow, so a connection uses it only after the first has applied.
OBEY_ANY_DEFAULT: Final = f"CASE WHEN {_IS_DEFAULT} THEN {_REFUSE_WRITES} END"
OBEY_SERVER_DEFAULT: Final = f"""CASE WHEN {_IS_DEFAULT} THEN (
    SELECT {_REFUSE_WRITES} FROM pg_settings
    WHERE name = 'default_transaction_read_only'
    AND source NOT IN ('user', 'database user', 'client')
) END"""

_READ_ONLY_TARGETS: Final = "read-only", "standby", "prefer-standby"


def find_writable(conninfo: str, current: Connection, timeout_seconds: int) -> Connection | None:
    """Connect to a writable server. Return None if there is none, or the user wants none."""
    options = effective_options(conninfo)
    if options["target_session_attrs"] in _READ_ONLY_TARGETS:
        return None
    hosts = _rotate_hosts(options, current.info)
    try:
        writable = make_conninfo(conninfo, target_session_attrs="read-write", **hosts)
        return connect(writable, timeout_seconds)
    except psycopg.Error:
        return None


def _rotate_hosts(options: dict[str, str], current: psycopg.ConnectionInfo) -> dict[str, str]:
    """Put the current host last, because a pooler keeps telling libpq that it is writable."""
    used = {"host": current.host, "hostaddr": current.hostaddr, "port": str(current.port)}
    lists = {name: options[name].split(",") for name in used if "," in options[name]}
    for end, entry in enumerate(zip(*lists.values(), strict=False), 1):
        if all(value in ("", used[name]) for name, value in zip(lists, entry, strict=True)):
            return {name: ",".join(values[end:] + values[:end]) for name, values in lists.items()}
    return {}

"""The settings of each transaction, and what the statement that applies them reports.

They are sent every time, because user SQL can change a session's settings and a pooler can switch
sessions. As one constant statement, they can be prepared.
"""

from functools import cache
from typing import Final, NamedTuple

from leasekit.backends.postgres.prepared import MARK
from leasekit.backends.postgres.replication import (
    DATABASE_IDENTITY,
    HAS_STANDBYS,
    REQUIRE_DURABLE_COMMIT,
)

MILLISECONDS: Final = "(extract(epoch FROM {}()) * 1000)::bigint"
CLOCK: Final = MILLISECONDS.format("clock_timestamp")

# This comes first, because it decides what the names in the other statements mean. Unless pg_temp
# comes last, a temporary table named `sink` hides the real one.
SET_SEARCH_PATH: Final = "SET LOCAL search_path = {}, pg_temp"
# lock_timeout applies to each lock separately, so statement_timeout limits their sum. The idle
# timeout releases the locks of a client that is paused between two statements.
_TIMEOUTS: Final = """
set_config('lock_timeout', %s, true), set_config('statement_timeout', %s, true),
set_config('idle_in_transaction_session_timeout', %s, true)
"""
SET_TIMEOUTS: Final = f"SELECT {_TIMEOUTS}"
_USE_UTF8: Final = "set_config('client_encoding', 'UTF8', true)"
# The server would plan a prepared statement again whenever it expects the values to matter.
_REUSE_PLANS: Final = "set_config('plan_cache_mode', 'force_generic_plan', true)"


class ServerState(NamedTuple):
    """What a transaction found when it began."""

    now: int = 0  # the server's time in milliseconds
    database: str = ""  # the value of DATABASE_IDENTITY
    pid: int = 0
    is_writable: bool = False
    has_standbys: bool = False  # whether synchronous standbys are configured


@cache
def apply_settings(read_only_check: str, *, reuses_plans: bool) -> str:
    """Return a query with the parameters of SET_TIMEOUTS. It returns a `ServerState`, and text."""
    settings = [_USE_UTF8, REQUIRE_DURABLE_COMMIT, _TIMEOUTS]
    if reuses_plans:
        settings.append(_REUSE_PLANS)
    return f"""{MARK}
SELECT {CLOCK}, {DATABASE_IDENTITY}, pg_backend_pid(), {read_only_check} IS NULL, {HAS_STANDBYS},
concat({", ".join(settings)})
"""

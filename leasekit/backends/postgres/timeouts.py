"""How long a connection waits for the server, and the server for its locks and its client."""

import math
from functools import lru_cache
from typing import Final

from leasekit.backends.postgres.prepared import Values

MIN_CONNECT_TIMEOUT_SECONDS: Final = 2  # libpq's minimum
# For the CLI, `hold` and the queue. A hosted server may first have to wake up, whereas one of
# several hosts that does not answer must leave time to renew a lease on the next.
CONNECT_TIMEOUT_SECONDS: Final = 15
FAILOVER_TIMEOUT_SECONDS: Final = 5
MIN_LOCK_TIMEOUT_SECONDS: Final = 0.001  # 0 would disable the timeout
MAX_LOCK_TIMEOUT_SECONDS: Final = 2_147_483  # the server accepts up to 2**31 - 1 ms
MIN_STATEMENT_TIMEOUT_SECONDS: Final = 1.0  # on a busy machine, even unblocked statements take time
RESPONSE_MARGIN_SECONDS: Final = 1.0  # lets the server report its own timeout first
# Lowering the server's timeouts costs a round trip, so it waits until only this fraction remains.
TIMEOUT_UPDATE_THRESHOLD: Final = 0.9
# A thread that competes for the GIL looks like a paused client, and a loaded server or a full pool
# looks like a hung server. The statement and idle timeouts therefore double after a transaction
# that used more than half of them, and are reset once none has been slow for long.
MAX_SLOW_FACTOR: Final = 64
MAX_SLOW_STATEMENT_SECONDS: Final = 8.0  # also bounds how long a hung server goes unnoticed
SLOW_RESET_SECONDS: Final = 60.0
# A large message gets time to cross a link of this speed, in addition to the timeouts.
MIN_BYTES_PER_SECOND: Final = 100_000
LARGE_MESSAGE_BYTES: Final = 50_000


def clamp_timeout(seconds: float) -> float:
    """Return the nearest lock timeout that the server supports."""
    return max(MIN_LOCK_TIMEOUT_SECONDS, min(seconds, MAX_LOCK_TIMEOUT_SECONDS))


def to_milliseconds(seconds: float) -> int:
    """Convert a timeout, rounding up so that it does not become 0."""
    return math.ceil(seconds * 1000)


def statement_timeout(lock_timeout_seconds: float, slow_factor: int = 1) -> float:
    """Return the seconds for which the server lets one statement run."""
    seconds = max(lock_timeout_seconds, MIN_STATEMENT_TIMEOUT_SECONDS)
    return max(seconds, min(seconds * slow_factor, MAX_SLOW_STATEMENT_SECONDS))


@lru_cache(maxsize=16)
def timeout_settings(seconds: float, slow_factor: int) -> Values:
    """Return the values for SET_TIMEOUTS."""
    statement_ms = to_milliseconds(statement_timeout(seconds, slow_factor))
    idle_ms = to_milliseconds(statement_timeout(seconds)) * slow_factor
    return str(to_milliseconds(seconds)), str(statement_ms), str(idle_ms)

"""Decide whether a connection that has failed can succeed later, and describe the failure.

A server's rejection has a SQLSTATE, and its message may be translated. The errors of libpq itself
have no SQLSTATE, and PgBouncer gives all of its own the same one. Their messages are in English.
"""

import re
import sys
import time
from selectors import EVENT_READ, EVENT_WRITE, DefaultSelector
from typing import Final
lazy import ctypes

import psycopg
from psycopg.pq import PollingStatus
from psycopg.pq.abc import PGconn

from leases import suppress_errors

PERMANENT_SQLSTATES: Final = (  # codes, or classes of codes
    "22",  # data exception: a setting has an invalid value
    "28",  # invalid authorization specification
    "3D",  # invalid catalog name: the database does not exist
    "42",  # syntax error or access rule violation, such as an unknown setting
    "55P02",  # a setting cannot be changed for one session
)
TEMPORARY_SQLSTATES: Final = (
    "53",  # insufficient resources, such as too many connections
    "55",  # object not in prerequisite state: the database does not accept connections
    "57",  # operator intervention, such as a start or a shutdown
    "58",  # system error
)

QUOTED: Final = re.compile(r"""(?<= )("[^"]*"|'[^']*')""")
LIBPQ_MISCONFIGURATION: Final = re.compile(
    r"invalid (\S+ value|port number|SSL protocol)|could not (match|parse network)|service file"
    r"|definition of service|certificate|private key file|but SSL was required|weak sslmode"
    r"|channel binding (is )?required|authentication method requirement|socket path.* too long"
    r"|GSSAPI encryption required|may not be used with"
)
POOLER_MISCONFIGURATION: Final = re.compile(
    "authentication failed|no such (database|user)|unsupported startup|statement pooling"
    "|SSL required|login rejected|user not found"
)
FROM_SERVER: Final = ":  "  # follows the severity, as in "FATAL:  "
# These English messages need no second connection, which would add to the load of a full server.
UNAVAILABLE: Final = re.compile(
    "the database system is|too many|reserved|not currently accepting|no more connections"
    "|database NAME is disabled"
)
# The last resort. In every language, most permanent rejections quote a user, database or setting.
QUOTES_A_NAME: Final = re.compile(':  .*["«]')

# After several failures, psycopg lists them. Each has libpq's prefix, and can have a hint below it.
FAILED_HOST: Final = re.compile(r"^- host: (.*?), port: (.*?), hostaddr: (.*?): ", re.MULTILINE)
CAUSE_PREFIX: Final = re.compile(r"^connection (failed|is bad): (connection to .*? failed: )?")

VERBOSE_SQLSTATE: Final = re.compile(r":  ([0-9A-Z]{5}): ")
PQERRORS_VERBOSE: Final = 2
SQLSTATE_TIMEOUT_SECONDS: Final = 5.0
POLLED_EVENTS: Final[dict[int, int]] = {
    PollingStatus.READING: EVENT_READ,
    PollingStatus.WRITING: EVENT_WRITE,
}


def is_permanent(error: psycopg.Error, conninfo: str) -> bool:
    """Return whether connecting to `conninfo` failed for a reason that waiting will not fix."""
    if error.pgconn and error.pgconn.needs_password:
        return True
    message = QUOTED.sub("NAME", str(error))  # a host or a database can have any name
    if FROM_SERVER not in message:
        return bool(LIBPQ_MISCONFIGURATION.search(message))
    if POOLER_MISCONFIGURATION.search(message):  # a wrong password must not be sent again
        return True
    if UNAVAILABLE.search(message):
        return False
    sqlstate = _read_sqlstate(conninfo)
    if sqlstate.startswith(PERMANENT_SQLSTATES):
        return True
    return not sqlstate.startswith(TEMPORARY_SQLSTATES) and bool(QUOTES_A_NAME.search(str(error)))


def shorten_failures(message: str) -> str:
    """Reduce a list of failed connections to one cause for each host. Keep any other message."""
    _, *fields = FAILED_HOST.split(message)
    causes = []
    for start in range(0, len(fields), 4):
        *parameters, failure = fields[start : start + 4]
        host, port, address = ("" if each == "None" else each.strip("'") for each in parameters)
        cause = CAUSE_PREFIX.sub("", failure.partition("\n")[0])
        causes.append(f"{host or address or 'local socket'}{port and ':'}{port}: {cause}")
    # A host can have several addresses.
    return f"connection failed: {'; '.join(dict.fromkeys(causes))}" if causes else message


def _read_sqlstate(conninfo: str) -> str:
    """Connect again, and return the SQLSTATE of the rejection, or "" if that reveals none.

    libpq reports it only in a verbose message, which psycopg does not request.
    """
    pgconn = psycopg.pq.PGconn.connect_start(conninfo.encode())
    try:
        with suppress_errors(psycopg.Error, OSError, AttributeError):
            _request_verbose_errors(pgconn)
            if _wait_until_connected(pgconn):
                return "57P03"  # cannot_connect_now: the earlier rejection has proved temporary
        found = VERBOSE_SQLSTATE.findall(pgconn.error_message.decode(errors="replace"))
        return str(found[-1]) if found else ""
    finally:
        pgconn.finish()


def _request_verbose_errors(pgconn: PGconn) -> None:
    """Call the libpq that psycopg has loaded. Raise AttributeError if it cannot be reached."""
    module = sys.modules[type(pgconn).__module__]
    # Except on Windows, a library also provides the functions of those that it links to.
    libpq = module.impl.pq if psycopg.pq.__impl__ == "python" else ctypes.CDLL(module.__file__)
    libpq.PQsetErrorVerbosity(ctypes.c_void_p(pgconn.pgconn_ptr), PQERRORS_VERBOSE)


def _wait_until_connected(pgconn: PGconn) -> bool:
    deadline = time.monotonic() + SQLSTATE_TIMEOUT_SECONDS
    status: int = PollingStatus.WRITING
    while status in POLLED_EVENTS:
        with DefaultSelector() as selector:  # each step can use another socket
            selector.register(pgconn.socket, POLLED_EVENTS[status])
            if not selector.select(max(0, deadline - time.monotonic())):
                return False
        status = pgconn.connect_poll()
    return status == PollingStatus.OK

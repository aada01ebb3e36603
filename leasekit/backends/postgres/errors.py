"""Translate psycopg's exceptions to `ServerError` and its subclasses."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import psycopg

from leasekit.backends.postgres.connection import WRONG_SESSION_SQLSTATES
from leasekit.backends.postgres.driver import Refused, one_line
from leasekit.backends.postgres.rejections import POOLER_MISCONFIGURATION
from leasekit.errors import ServerBusy, ServerError, Unfit

TRANSIENT_SQLSTATES: Final = (  # codes, or classes of codes
    "08",  # connection exception
    "25006",  # read-only transaction
    "25P03",  # idle-in-transaction timeout
    "25P04",  # transaction timeout
    *WRONG_SESSION_SQLSTATES,  # after which the connection prepares no more statements
    "40",  # transaction rollback, such as a deadlock
    "53000",  # insufficient resources; the rest of the class is a configured limit
    "53100",  # disk full
    "53200",  # out of memory
    "53300",  # too many connections
    "55006",  # object in use
    "55P03",  # lock timeout
    "57",  # operator intervention, such as a shutdown or a statement timeout
    "58",  # system error, such as an I/O error
)
POOL_HINT: Final = (
    "its default_pool_size must exceed the number of transactions that your code keeps open at once"
)
HINTS: Final = {  # each is appended to a message that contains its key
    "permission denied for schema": "ask its owner to GRANT USAGE, CREATE ON SCHEMA",
    "permission denied for table": "ask its owner to GRANT SELECT, INSERT, UPDATE, DELETE",
    "permission denied for function": "ask its owner to GRANT EXECUTE ON FUNCTION",
    "must be owner of": "run `leases migrate` as the owner",
    "index row": "the name is too long",
    "unsupported startup parameter": "pgbouncer needs ignore_startup_parameters = options",
    "query_wait_timeout": f"pgbouncer had no free connection: {POOL_HINT}",
    "no response from": f"it may be hung, or pgbouncer has no free connection: {POOL_HINT}",
    "statement pooling": "pgbouncer needs pool_mode = transaction or session",
    "no equivalent in encoding": "use a database created with ENCODING 'UTF8'",
}


@contextmanager
def translate_errors() -> Iterator[None]:
    """Raise a `ServerError` in place of any psycopg exception from the block."""
    try:
        yield
    except psycopg.Error as error:
        raise to_server_error(error) from error


def to_server_error(error: psycopg.Error) -> ServerError:
    """Return the backend's exception for one of psycopg's."""
    message = describe_error(error)
    if _is_transient(error):
        return ServerBusy(message)
    if isinstance(error, (psycopg.DataError, psycopg.errors.ProgramLimitExceeded)):
        return Unfit(message)
    return ServerError(message)


def describe_error(error: psycopg.Error) -> str:
    """Return the error's message on one line, followed by any hint for fixing it."""
    message = one_line(error.diag.message_primary or error)
    hints = [hint for symptom, hint in HINTS.items() if symptom in message]
    return "; ".join([message, *hints])


def _is_transient(error: psycopg.Error) -> bool:
    match error.sqlstate:
        case None:
            return isinstance(error, psycopg.OperationalError) and not isinstance(error, Refused)
        case "08P01":  # protocol violation, which PgBouncer reports for each of its errors
            return not POOLER_MISCONFIGURATION.search(str(error))
        case "0A000":  # feature not supported: only a standby's refusal of READ WRITE will pass
            return error.diag.source_function == "call_bool_check_hook"
        case "55000":  # object not in prerequisite state: a pooler can relay a refused connection
            return error.diag.severity_nonlocalized == "FATAL"
        case sqlstate:
            return sqlstate.startswith(TRANSIENT_SQLSTATES)

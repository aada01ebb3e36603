"""Find the queue in Django's settings, and run the library's SQL on Django's connection."""

import os
from contextlib import suppress
from functools import cache
from typing import Any, Final
from urllib.parse import quote, unquote, urlencode, urlsplit

from django.conf import settings
from django.core import mail
from django.core.exceptions import SynchronousOnlyOperation
from django.db import DEFAULT_DB_ALIAS, DatabaseError, connections
lazy from psycopg.pq import Conninfo

from leasekit.backends.base import Parameters, Query, Row, Snapshot, clock
from leasekit.backends.sqlite import backend as sqlite
from leasekit.backends.urls import DB_VARIABLE
from leasekit.holds.default_database import temporary_databases
from leasekit.queue.worker.django_connections import is_for_test
lazy from leasekit.backends.postgres import dialect as postgres
lazy from leasekit.backends.postgres.urls import escape_option

IN_MEMORY: Final = ":memory:"  # in place of an address
UNREACHABLE: Final = (
    "the library's own connections cannot see a TestCase's transaction or a database in memory; "
    "call leasekit.django.testing.run_jobs, or else use TransactionTestCase and, on SQLite, set "
    "NAME in the TEST entry of DATABASES"
)
NOT_SWITCHED: Final = (
    "the test runner has not replaced the queue's database {0!r}; list it in the test's "
    "`databases` and, if a migration adds a job, set DEPENDENCIES in the TEST entries: to [] for "
    "that database, and to [{0!r}] for the default one"
)

original_names: Final[dict[str, object]] = {}  # the NAME of each alias, before a test replaces it

type Connection = Any  # an item of `connections`, whose stubs lack much of what each engine has


def queue_alias() -> str:
    """Return the alias of the database that has the queue."""
    return getattr(settings, "LEASES_DATABASE", DEFAULT_DB_ALIAS)


def queue_connection() -> Connection:
    """Return the calling thread's connection to that database."""
    alias = queue_alias()
    is_behind = alias != DEFAULT_DB_ALIAS and _is_replaced(DEFAULT_DB_ALIAS)
    if is_behind and is_testing() and not _is_replaced(alias):
        raise RuntimeError(NOT_SWITCHED.format(alias))
    return connections[alias]


def _is_replaced(alias: str) -> bool:
    name = connections.settings[alias]["NAME"]
    return bool(name != original_names.get(alias, name))


def queue_url() -> str:
    """Return the `db` of the queue, for functions such as `result`, `cancel` and `hold`.

    Call it at each use, because a test switches to another database.

    Returns:
        The path of Django's SQLite file, or a PostgreSQL URL that includes any password. Inside
        `run_jobs` and the functions of `leasekit.testing`, the path of their temporary queue.

    Raises:
        RuntimeError: No other connection would see a test's jobs, because they are in the
            transaction of a `TestCase` or in memory. A test that may not use the database gets the
            same exception as from a query.
    """
    if path := find_temporary_queue():
        return path
    connection = queue_connection()
    if is_testing():  # the runner blocks this call unless it has switched to a test database
        with suppress(SynchronousOnlyOperation, DatabaseError):
            connection.cursor().close()
    address = to_address(connection)
    if address == IN_MEMORY or any(map(is_for_test, connection.atomic_blocks)):
        raise RuntimeError(UNREACHABLE)
    return address


def is_testing() -> bool:
    """Return whether Django's test environment is set up, which creates the outbox."""
    return hasattr(mail, "outbox")


def find_temporary_queue() -> str | None:
    """Return the queue of the test helper that is running a job, if one is."""
    path = os.environ.get(DB_VARIABLE)
    return path if path in temporary_databases else None


def to_address(connection: Connection) -> str:
    """Return the path or the URL with which the library reaches the database of a connection."""
    if connection.vendor == "postgresql":
        return _to_server_url(connection)
    if connection.vendor != "sqlite":
        raise ValueError(f"the queue requires PostgreSQL or SQLite, not {connection.display_name}")
    name = os.fspath(connection.settings_dict["NAME"])
    if connection.is_in_memory_db():
        return IN_MEMORY
    return os.path.abspath(unquote(urlsplit(name).path) if name.startswith("file:") else name)


@cache
def _list_libpq_keywords() -> list[str]:
    return [option.keyword.decode() for option in Conninfo.get_defaults()]


def _to_server_url(connection: Connection) -> str:
    keywords = _list_libpq_keywords()
    parameters = connection.get_connection_params()
    query = {key: parameters[key] for key in keywords if parameters.get(key) is not None}
    if role := connection.settings_dict["OPTIONS"].get("assume_role"):
        options = query.get("options", os.environ.get("PGOPTIONS", ""))
        query["options"] = f"{options} -c role={escape_option(role)}".lstrip()
    return "postgresql://?" + urlencode(sorted(query.items()), quote_via=quote)


def execute(connection: Connection, template: str, parameters: Parameters) -> list[Row]:
    """Run one of the library's SQL templates in the connection's current transaction."""
    render_sql = sqlite.render_sql if connection.vendor == "sqlite" else postgres.render_sql
    with connection.cursor() as cursor:
        cursor.execute(render_sql(template), {**parameters, "now": clock()})
        return list(cursor.fetchall()) if cursor.description else []


def read(*queries: Query) -> Snapshot:
    """Like `Backend.read`, on Django's connection, which sees the caller's uncommitted jobs."""
    return Snapshot(clock(), [execute(queue_connection(), *query) for query in queries])

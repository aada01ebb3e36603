"""Create the library's tables for `migrate`, and empty them for `flush`."""

import sqlite3
from contextlib import closing

from django.core.management import CommandError
from django.db import DEFAULT_DB_ALIAS, connections, transaction

import leasekit.sql
from leasekit.backends.base import QUEUE_TABLE
from leasekit.backends.pool import close_handles
from leasekit.backends.urls import locate
from leasekit.django.database import (
    IN_MEMORY,
    Connection,
    execute,
    is_testing,
    original_names,
    queue_alias,
    to_address,
)
from leasekit.queue.api import add
from leasekit.records.events.sql import EVENT_TABLE
from leasekit.records.jobs.sql import RESET
from leasekit.records.schema import random_id
from leasekit.sql.adapters.base import ENGINES
from leases import LeasesError
lazy from leasekit.testing.schedule import temporary_database


def create_tables(using: str, **_: object) -> None:
    """Receive `pre_migrate`, so that a data migration can already add jobs."""
    connection = connections[using]
    if connection.vendor not in ENGINES:  # a system check reports it
        return
    if using == queue_alias():
        _create_queue(connection)
    elif (
        is_testing()
        and not connection.in_atomic_block
        and _has_server_database_of_queue(connection)
    ):
        twin = connections[queue_alias()]  # the runner migrates only one, and then does the same
        twin.close()
        twin.creation.set_as_test_mirror(connection.settings_dict)
        _create_queue(twin)
    if using in (queue_alias(), DEFAULT_DB_ALIAS):  # `fence` needs them beside the models
        leasekit.sql.create_tables(connection)


def _has_server_database_of_queue(connection: Connection) -> bool:
    def identify(each: Connection) -> tuple[object, ...]:
        options = each.settings_dict
        names = original_names.get(each.alias), options["TEST"]["NAME"]
        return each.vendor, options["HOST"], options["PORT"], names

    is_same = identify(connection) == identify(connections[queue_alias()])
    return is_same and connection.vendor == "postgresql"


def _create_queue(connection: Connection) -> None:
    if _is_sqlite_for_tests(connection) and not _has_queue(connection):
        _copy_empty_queue(connection)
    elif to_address(connection) != IN_MEMORY and not connection.in_atomic_block:
        try:
            add(db=to_address(connection))  # without a name, it creates or migrates the queue
        except LeasesError as error:
            raise CommandError(error) from error


def _is_sqlite_for_tests(connection: Connection) -> bool:
    is_test_file = connection.settings_dict["NAME"] == connection.settings_dict["TEST"]["NAME"]
    return connection.vendor == "sqlite" and bool(is_test_file or connection.is_in_memory_db())


def _has_queue(connection: Connection) -> bool:
    return QUEUE_TABLE in connection.introspection.table_names()


def _copy_empty_queue(connection: Connection) -> None:
    """Create the queue without opening the database, which can be in memory.

    The library would also switch a file to WAL mode, and `test --parallel` copies no WAL.
    """
    with temporary_database() as path:
        add(db=path)
        with closing(sqlite3.connect(path)) as source:
            _begin, *statements, _commit = source.iterdump()
    with transaction.atomic(connection.alias), connection.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)


def empty_tables(connection: Connection) -> None:
    """Remove all jobs, steps and events. The epochs stay, so a running worker is fenced off."""
    if not _has_queue(connection):
        return
    deletions = (f"DELETE FROM {table}" for table in (EVENT_TABLE, "leases_operation"))
    parameters = {"generation": random_id()}
    for statement in *RESET, *deletions:
        execute(connection, statement, parameters)
    if (address := to_address(connection)) != IN_MEMORY:
        close_handles(locate(address).address)  # or a test runner could not drop the database

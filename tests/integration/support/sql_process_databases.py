"""Empty application and lease databases, on SQLite and on PostgreSQL."""

import os
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cache
from typing import Any, Final, NamedTuple
from unittest import mock

import psycopg

from leasekit.postgres import fresh
from leasekit.sql import create_tables
from tests.integration.support.postgres import server
from tests.support.supervisor import TIMEOUT_SECONDS

SQLITE: Final = "sqlite"
POSTGRESQL: Final = "postgresql"


class Database(NamedTuple):
    """A database's address. The PostgreSQL server comes from libpq's environment variables."""

    engine: str
    name: str  # for SQLite, the path
    schema: str = "public"

    @property
    def url(self) -> str:
        """The value for `db=` and LEASES_DB."""
        if self.engine == SQLITE:
            return self.name
        return f"postgresql:///{self.name}?options=-csearch_path%3D{self.schema}"

    def connect(self) -> Any:
        if self.engine == SQLITE:
            return sqlite3.connect(self.name, timeout=TIMEOUT_SECONDS)
        return psycopg.connect(self.url)

    def execute(self, statement: str) -> list[tuple[Any, ...]]:
        """Run and commit one statement on a new connection, and return its rows, if any."""
        with closing(self.connect()) as connection, connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []


@contextmanager
def lease_database(engine: str) -> Iterator[Database]:
    """Yield an empty database, which is LEASES_DB inside the block."""
    with _empty_sqlite_file() if engine == SQLITE else _empty_schema() as database:
        with mock.patch.dict(os.environ, LEASES_DB=database.url):
            yield database


@contextmanager
def application_database(engine: str, *tables: str) -> Iterator[Database]:
    """Yield a database with the tables of `leasekit.sql`, and run the DDL in `tables`.

    In that DDL, `{serial}` is the type of a generated primary key.
    """
    with _empty_sqlite_file() if engine == SQLITE else _empty_server_database() as database:
        with closing(database.connect()) as connection:
            if engine == SQLITE:
                connection.execute("PRAGMA journal_mode = WAL")
            create_tables(connection)
            for table in tables:
                connection.execute(table.format(serial="INTEGER" if engine == SQLITE else "SERIAL"))
            connection.commit()
        yield database


@contextmanager
def _empty_sqlite_file() -> Iterator[Database]:
    with tempfile.TemporaryDirectory(prefix="leases-test-") as directory:
        yield Database(SQLITE, os.path.join(directory, "test.db"))


@contextmanager
def _empty_schema() -> Iterator[Database]:
    with mock.patch.dict(os.environ, server().environment), fresh() as (schema, _):
        yield Database(POSTGRESQL, "postgres", schema)


@contextmanager
def _empty_server_database() -> Iterator[Database]:
    """Use the schema `public`, because each driver selects any other in a different way."""
    with mock.patch.dict(os.environ, server().environment):
        database = _create_server_database()
        database.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        yield database


@cache
def _create_server_database() -> Database:
    database = Database(POSTGRESQL, "sql_process_application")
    server().ask(f"CREATE DATABASE {database.name} OWNER {server().environment['PGUSER']}")
    return database

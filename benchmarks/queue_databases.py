"""Temporary SQLite and PostgreSQL databases for bench_queue.py."""

import itertools
import sqlite3
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from benchmarks.queue_rounds import MissingRequirement, require_package
from tools import servers

# The test server's cache is smaller than PostgreSQL's default, which this setting restores.
DEFAULT_SHARED_BUFFERS: Final = "--shared_buffers=128MB"
LIST_NEW_TABLES: Final = """
SELECT relid::regclass::text FROM pg_stat_user_tables
WHERE last_analyze IS NULL AND pg_relation_size(relid) > 0
"""


class Database(Protocol):
    """A database that a benchmark has created."""

    @property
    def address(self) -> str:
        """The path or URL."""

    def bulk_load(self, *statements: str) -> None:
        """Run large inserts, and finish any background work that would disturb a measurement."""

    def analyze_new_tables(self) -> None:
        """Collect the planner statistics that the database would eventually collect by itself."""

    def execute(self, statement: str) -> list[tuple[Any, ...]]:
        """Run one statement on a new connection, and return its rows."""

    def size_in_bytes(self) -> int:
        """Return the size of all tables and indexes, without the WAL."""


DatabaseFactory = Callable[[], Database]  # returns a new, empty database


class SQLiteDatabase(NamedTuple):
    """A `Database` in a SQLite file."""

    address: str

    def bulk_load(self, *statements: str) -> None:
        """Run the statements in one transaction, and checkpoint the WAL."""
        with closing(sqlite3.connect(self.address)) as connection:
            with connection:
                for statement in statements:
                    connection.execute(statement)
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")

    def analyze_new_tables(self) -> None:
        """Do nothing, because SQLite does not collect statistics by itself."""

    def execute(self, statement: str) -> list[tuple[Any, ...]]:
        """Run one statement on a new connection, and return its rows."""
        with closing(sqlite3.connect(self.address, isolation_level=None)) as connection:
            return connection.execute(statement).fetchall()

    def size_in_bytes(self) -> int:
        """Return the size of the database's pages."""
        query = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
        return int(self.execute(query)[0][0])


class PostgresDatabase(NamedTuple):
    """A `Database` on a PostgreSQL server."""

    address: str

    def bulk_load(self, *statements: str) -> None:
        """Run the statements, and then vacuum, analyze and checkpoint."""
        for statement in statements:
            self.execute(statement)
        for (table,) in self.execute(LIST_NEW_TABLES):
            self.execute(f"VACUUM ANALYZE {table}")
        self.execute("CHECKPOINT")

    def analyze_new_tables(self) -> None:
        """Analyze the tables that have received their first rows, as autovacuum would."""
        for (table,) in self.execute(LIST_NEW_TABLES):
            self.execute(f"ANALYZE {table}")

    def execute(self, statement: str) -> list[tuple[Any, ...]]:
        """Run one statement on a new connection, and return its rows."""
        import psycopg  # optional

        with psycopg.connect(self.address, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def size_in_bytes(self) -> int:
        """Return the size of the database's files."""
        return int(self.execute("SELECT pg_database_size(current_database())")[0][0])


@contextmanager
def sqlite_databases() -> Iterator[DatabaseFactory]:
    """Yield a factory of SQLite databases, which are deleted when the block ends."""
    with tempfile.TemporaryDirectory(prefix="leases-bench-") as root:
        yield lambda: SQLiteDatabase(str(Path(tempfile.mkdtemp(dir=root), "queue.db")))


@contextmanager
def durable_postgres() -> Iterator[tuple[servers.Postgres, PostgresDatabase]]:
    """Yield a temporary server that syncs its commits, and its first database."""
    require_package("psycopg")
    with ExitStack() as stack:
        try:
            server = stack.enter_context(servers.postgres(1, DEFAULT_SHARED_BUFFERS))
        except servers.ServerError as error:
            raise MissingRequirement(str(error)) from error
        server_url = "postgresql://{PGUSER}@{PGHOST}:{PGPORT}".format_map(server.environment)
        admin = PostgresDatabase(f"{server_url}/{server.environment['PGDATABASE']}")
        for setting in ("fsync", "synchronous_commit"):
            ((value,),) = admin.execute(f"SHOW {setting}")
            if value != "on":
                raise SystemExit(f"PostgreSQL must run with {setting} = on, not {value}")
        yield server, admin


@contextmanager
def postgres_databases() -> Iterator[DatabaseFactory]:
    """Yield a factory of databases on such a server."""
    with durable_postgres() as (_, admin):
        server_url = admin.address.rpartition("/")[0]
        numbers = itertools.count()

        def create_database() -> Database:
            name = f"queue_{next(numbers)}"
            admin.execute(f"CREATE DATABASE {name}")
            return PostgresDatabase(f"{server_url}/{name}")

        yield create_database


BACKENDS: Final[dict[str, Callable[[], AbstractContextManager[DatabaseFactory]]]] = {
    "SQLite": sqlite_databases,
    "PostgreSQL": postgres_databases,
}

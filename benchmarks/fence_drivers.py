"""The application's side of bench_fence.py: one connection for each supported driver."""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from benchmarks.queue_databases import PostgresDatabase
from benchmarks.queue_rounds import require_package
from leases import is_connection_string

CREATE_ITEMS: Final = "CREATE TABLE item (value INTEGER NOT NULL)"
INSERT_ITEM: Final = "INSERT INTO item VALUES (1)"
COUNT_ITEMS: Final = "SELECT count(*) FROM item"


class ApplicationConnection(NamedTuple):
    """An open connection, and the driver's usual ways to use it."""

    connection: object  # what `fence` receives
    transaction: Callable[[], AbstractContextManager[object]]
    insert_item: Callable[[], object]


Connect = Callable[[str], AbstractContextManager[ApplicationConnection]]  # takes a path or URL


@contextmanager
def connect_directly(address: str) -> Iterator[ApplicationConnection]:
    """Connect with psycopg or `sqlite3`."""
    if is_connection_string(address):
        import psycopg  # optional

        with psycopg.connect(address) as server:
            yield ApplicationConnection(
                server, server.transaction, lambda: server.execute(INSERT_ITEM)
            )
    else:
        with closing(sqlite3.connect(address)) as file:
            yield ApplicationConnection(file, lambda: file, lambda: file.execute(INSERT_ITEM))


@contextmanager
def connect_sqlalchemy(address: str) -> Iterator[ApplicationConnection]:
    """Open a SQLAlchemy `Session`."""
    require_package("sqlalchemy")
    from sqlalchemy import create_engine, text
    from sqlalchemy.orm import Session

    if is_connection_string(address):
        engine = create_engine(address.replace("postgresql:", "postgresql+psycopg:", 1))
    else:
        engine = create_engine(f"sqlite:///{address}")
    insert = text(INSERT_ITEM)
    try:
        with Session(engine) as session:
            yield ApplicationConnection(session, session.begin, lambda: session.execute(insert))
    finally:
        engine.dispose()


@contextmanager
def connect_django(address: str) -> Iterator[ApplicationConnection]:
    """Connect Django's default database in the calling thread."""
    require_package("django")
    import django
    from django.conf import settings
    from django.db import connections, transaction
    from django.db.utils import ConnectionHandler

    if not settings.configured:
        settings.configure()
        django.setup()
    options: dict[str, object] = {"ENGINE": "django.db.backends.sqlite3", "NAME": address}
    if is_connection_string(address):
        url = urlsplit(address)
        options = {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": url.path.lstrip("/"),
            "USER": url.username,
            "HOST": url.hostname,
            "PORT": url.port,
        }
    # The settings can be configured only once, but each measurement has a new database.
    connection = connections["default"] = ConnectionHandler({"default": options})["default"]

    def insert_item() -> None:
        with connection.cursor() as cursor:
            cursor.execute(INSERT_ITEM)

    with closing(connection):
        yield ApplicationConnection(connection, transaction.atomic, insert_item)


def drivers_for(backend: str) -> dict[str, Connect]:
    """Return the drivers that can reach "SQLite" or "PostgreSQL", by their display names."""
    return {
        "`sqlite3`" if backend == "SQLite" else "psycopg": connect_directly,
        "SQLAlchemy": connect_sqlalchemy,
        "Django": connect_django,
    }


def create_items(address: str) -> None:
    """Create the application's table. On SQLite, also enable WAL mode."""
    if is_connection_string(address):
        PostgresDatabase(address).execute(CREATE_ITEMS)
    else:
        with closing(sqlite3.connect(address)) as connection:
            connection.execute("PRAGMA journal_mode = WAL")
            connection.execute(CREATE_ITEMS)


def count_items(address: str) -> int:
    """Return the number of committed rows in the application's table."""
    if is_connection_string(address):
        return int(PostgresDatabase(address).execute(COUNT_ITEMS)[0][0])
    with closing(sqlite3.connect(address)) as connection:
        return int(connection.execute(COUNT_ITEMS).fetchone()[0])

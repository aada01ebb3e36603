"""The same transaction, written for each driver as its users would write it.

Each function sends its inserts to the database before it reports BEFORE_COMMIT.
"""

import sqlite3
from contextlib import closing
from functools import cache
from typing import Final

import django
import psycopg
from django.conf import settings
from django.db import connection as django_connection
from django.db import models, transaction
from sqlalchemy import NullPool, create_engine
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from leasekit import Held
from tests.integration.drivers.sql_process_worker import Event, Script
from tests.integration.support.sql_process_databases import SQLITE, Database

# The only key is generated, so nothing hides a duplicate.
CREATE_ORDERS: Final = "CREATE TABLE orders (id {serial} PRIMARY KEY, item TEXT, worker TEXT)"
SQLITE_INSERT: Final = "INSERT INTO orders (item, worker) VALUES (:item, :worker)"
PSYCOPG_INSERT: Final = "INSERT INTO orders (item, worker) VALUES (%(item)s, %(worker)s)"
SQLITE_OPTIONS: Final = {"timeout": 0.05}  # the worker then reports LOCKED_OUT, and retries


def with_sqlite3(script: Script, held: Held) -> None:
    with closing(sqlite3.connect(script.database.name, **SQLITE_OPTIONS)) as connection:
        with connection:
            if script.should_write(connection, held):
                connection.executemany(SQLITE_INSERT, script.rows)
            script.report(Event.BEFORE_COMMIT)
        script.report(Event.AFTER_COMMIT)


# ---- psycopg


def with_psycopg(script: Script, held: Held) -> None:
    with psycopg.connect(dbname=script.database.name) as connection:
        with connection.transaction():
            if script.should_write(connection, held):
                connection.cursor().executemany(PSYCOPG_INSERT, script.rows)
            script.report(Event.BEFORE_COMMIT)
        script.report(Event.AFTER_COMMIT)


async def with_async_psycopg(script: Script, held: Held) -> None:
    async with await psycopg.AsyncConnection.connect(dbname=script.database.name) as connection:
        async with connection.transaction():
            if await script.should_write_async(connection, held):
                await connection.cursor().executemany(PSYCOPG_INSERT, script.rows)
            script.report(Event.BEFORE_COMMIT)
        script.report(Event.AFTER_COMMIT)


def with_psycopg_and_idle_timeout(script: Script, held: Held) -> None:
    with psycopg.connect(dbname=script.database.name) as connection:
        try:
            with connection.transaction():
                if script.should_write(connection, held):
                    connection.cursor().executemany(PSYCOPG_INSERT, script.rows)
                # Last, so that a slow machine cannot reach the timeout between earlier statements.
                connection.execute("SET LOCAL idle_in_transaction_session_timeout = '1s'")
                script.report(Event.BEFORE_COMMIT)
        except psycopg.errors.IdleInTransactionSessionTimeout, psycopg.OperationalError:
            script.report(Event.DISCONNECTED)
            raise
        script.report(Event.AFTER_COMMIT)


# ---- SQLAlchemy


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"

    id: Mapped[int] = mapped_column(primary_key=True)
    item: Mapped[str]
    worker: Mapped[str]


def with_session(script: Script, held: Held) -> None:
    database = script.database
    driver = "pysqlite" if database.engine == SQLITE else "psycopg"
    engine = create_engine(**_engine_options(database, driver))
    with Session(engine) as session:
        with session.begin():
            if script.should_write(session, held):
                session.add_all(Order(**row) for row in script.rows)
                session.flush()
            script.report(Event.BEFORE_COMMIT)
        script.report(Event.AFTER_COMMIT)


async def with_async_session(driver: str, script: Script, held: Held) -> None:
    engine = create_async_engine(**_engine_options(script.database, driver))
    async with AsyncSession(engine) as session:
        async with session.begin():
            if await script.should_write_async(session, held):
                session.add_all(Order(**row) for row in script.rows)
                await session.flush()
            script.report(Event.BEFORE_COMMIT)
        script.report(Event.AFTER_COMMIT)


def _engine_options(database: Database, driver: str) -> dict[str, object]:
    return {
        "url": f"{database.engine}+{driver}:///{database.name}",
        "connect_args": SQLITE_OPTIONS if database.engine == SQLITE else {},
        "poolclass": NullPool,  # each engine is used once
    }


# ---- Django


def with_django(script: Script, held: Held) -> None:
    model = _set_up_django(script.database)
    with closing(django_connection):
        with transaction.atomic():
            if script.should_write(django_connection, held):
                model.objects.bulk_create(model(**row) for row in script.rows)
            script.report(Event.BEFORE_COMMIT)
        script.report(Event.AFTER_COMMIT)


@cache
def _set_up_django(database: Database) -> type[models.Model]:
    """Configure Django, and return the model, which cannot be defined any earlier."""
    is_sqlite = database.engine == SQLITE
    default = {
        "ENGINE": f"django.db.backends.{'sqlite3' if is_sqlite else 'postgresql'}",
        "NAME": database.name,
        "OPTIONS": SQLITE_OPTIONS if is_sqlite else {},
    }
    settings.configure(DATABASES={"default": default}, LOGGING_CONFIG=None)
    django.setup()

    class DjangoOrder(models.Model):
        item = models.TextField()
        worker = models.TextField()

        class Meta:
            app_label = "shop"
            db_table = "orders"

    return DjangoOrder

"""Mixins that give a `SqlTestCase` the connections of one driver or framework."""

import asyncio

import psycopg
import sqlalchemy
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from tests.integration.support.applications import (
    AsyncApplication,
    DjangoApplication,
    PostgresApplicationMixin,
    SQLAlchemyApplication,
)


class WithEventLoop:
    def setUp(self):
        self.loop = asyncio.new_event_loop()
        self.addCleanup(self.loop.close)
        super().setUp()

    def close_later(self, close):
        self.addCleanup(lambda: self.loop.run_until_complete(close()))


class WithAsyncPsycopg(WithEventLoop):
    def connect(self, **options):
        connecting = psycopg.AsyncConnection.connect(options=self.options, **options)
        connection = self.loop.run_until_complete(connecting)
        self.close_later(connection.close)
        return AsyncApplication(connection, self.loop)


class WithSession:
    scheme = "sqlite"

    def engine_arguments(self):
        if not isinstance(self, PostgresApplicationMixin):
            return {"url": f"{self.scheme}:///{self.app_file}"}
        arguments = {"options": self.options}
        if self.scheme.endswith("asyncpg"):
            arguments = {"server_settings": {"search_path": self.app_schema}}
        return {"url": f"{self.scheme}://", "connect_args": arguments}

    def wrap(self, engine):
        return Session(engine)

    def connect(self, **options):
        engine = sqlalchemy.create_engine(**self.engine_arguments(), **options)
        self.addCleanup(engine.dispose)
        connection = self.wrap(engine)
        self.addCleanup(connection.close)
        return SQLAlchemyApplication(connection)


class WithAsyncSession(WithEventLoop, WithSession):
    def wrap(self, engine):
        return AsyncSession(engine)

    def connect(self, **options):
        engine = create_async_engine(**self.engine_arguments(), **options)
        self.close_later(engine.dispose)
        connection = self.wrap(engine)
        self.close_later(connection.close)
        return AsyncApplication(connection, self.loop)


class WithDjango:
    def database(self):
        if not isinstance(self, PostgresApplicationMixin):
            return {"ENGINE": "django.db.backends.sqlite3", "NAME": self.app_file}
        engine = "django.db.backends.postgresql"
        return {"ENGINE": engine, "NAME": "postgres", "OPTIONS": {"options": self.options}}

    def connect(self):
        app = DjangoApplication(**self.database())
        self.addCleanup(app.connection.close)
        return app

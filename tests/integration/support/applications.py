"""An `Application` for each driver and framework, with the application's data in any engine."""

import os
from contextlib import contextmanager
from itertools import count
from unittest import mock

import django
import psycopg
from django.conf import settings
from django.db import connections, transaction
from django.db.utils import ConnectionHandler
from sqlalchemy import text

from leasekit.postgres import fresh
from leasekit.sql import coroutines
from tests.integration.support.postgres import server
from tests.sql.support import Application

_alias_numbers = count()


class PsycopgApplication(Application):
    def begin(self):
        return self.connection.transaction()


class ImplicitPsycopgApplication(Application):
    """Lets psycopg begin each transaction, and ends it with `commit` or `rollback`."""

    @contextmanager
    def begin(self):
        try:
            yield
            self.connection.commit()
        finally:
            self.connection.rollback()


class SQLAlchemyApplication(Application):
    def begin(self):
        return self.connection.begin()

    def execute(self, statement):
        self.connection.execute(text(statement))


class DjangoApplication(Application):
    def __init__(self, **database):
        if not settings.configured:
            settings.configure()
            django.setup()
        self.alias = f"application{next(_alias_numbers)}"
        configured = ConnectionHandler({"default": database}).settings["default"]
        connections.settings[self.alias] = configured
        super().__init__(connections[self.alias])

    def begin(self):
        return transaction.atomic(using=self.alias)

    def execute(self, statement):
        with self.connection.cursor() as cursor:
            cursor.execute(statement)


class AsyncApplication(Application):
    """Runs each call of an asynchronous psycopg or SQLAlchemy connection to its end on `loop`."""

    functions = coroutines

    def __init__(self, connection, loop):
        super().__init__(connection)
        self.run = loop.run_until_complete
        self.is_psycopg = isinstance(connection, psycopg.AsyncConnection)

    def call(self, function, *arguments, **options):
        return self.run(super().call(function, *arguments, **options))

    @contextmanager
    def begin(self):
        block = self.connection.transaction() if self.is_psycopg else self.connection.begin()
        self.run(block.__aenter__())
        try:
            yield
        except BaseException as error:
            self.run(block.__aexit__(type(error), error, error.__traceback__))
            raise
        self.run(block.__aexit__(None, None, None))

    def end(self, method):
        self.run(getattr(self.connection, method)())

    def execute(self, statement):
        self.run(self.connection.execute(statement if self.is_psycopg else text(statement)))


class PostgresApplicationMixin:
    """Puts the application's tables of a `SqlTestCase` in a new schema, and uses psycopg."""

    def setUp(self):
        environment = mock.patch.dict(os.environ, server().environment)
        environment.start()
        self.addCleanup(environment.stop)
        self.app_schema = self.create_schema()
        self.options = f"-csearch_path={self.app_schema}"
        super().setUp()

    def address_of_application(self):
        return f"postgresql:///postgres?options=-csearch_path%3D{self.app_schema}"

    def create_schema(self):
        schemas = fresh()
        schema, _ = schemas.__enter__()
        self.addCleanup(schemas.__exit__, None, None, None)
        return schema

    def connect(self, **options):
        return PsycopgApplication(self.connect_psycopg(**options))

    def connect_psycopg(self, **options):
        connection = psycopg.connect(**{"options": self.options, **options})
        self.addCleanup(connection.close)
        return connection

    def committed(self, query):
        with psycopg.connect(options=self.options) as connection:
            return connection.execute(query).fetchall()

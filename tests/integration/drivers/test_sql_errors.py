"""Check what a job stores about the SQL errors of real drivers and frameworks.

python3 -m unittest tests.integration.drivers.test_sql_errors
"""

import asyncio
import io
import os
from contextlib import closing
from functools import partial
from unittest import mock

import asyncpg
import psycopg
import psycopg2
import sqlalchemy

from leasekit import GiveUp, add, history, status
from tests.integration.support.applications import DjangoApplication
from tests.integration.support.postgres import server
from tests.support.queues import QueueTestCase

PRIVATE = "diagnosis"
VALUE = f'{PRIVATE} (a).\n"b"]\n{PRIVATE}'
CREATE = """
CREATE TEMP TABLE account (
    name text PRIMARY KEY, other text REFERENCES account, age int CHECK (age > 0), data jsonb
)"""
# Each statement fails with VALUE as its parameter. The stored error must keep the other text.
FAILURES = {
    "INSERT INTO account (other) VALUES (%s)": "violates not-null constraint",
    "INSERT INTO account (name, age) VALUES (%s, 0)": "account_age_check",
    "INSERT INTO account SELECT %s::text FROM generate_series(1, 2)": "Key (name)=(***) already",
    "INSERT INTO account (name, other) VALUES ('a', %s)": "(***) is not present in table",
    "INSERT INTO account (name, age) VALUES ('a', %s)": "invalid input",
    "INSERT INTO account (name, data) VALUES ('a', %s)": "for type json",
    "INSERT INTO account (name, misspelled) VALUES (%s, 1)": '"misspelled"',
}


def execute_with_cursor(connection, statement):
    with closing(connection), connection.cursor() as cursor:
        cursor.execute(CREATE)
        cursor.execute(statement, [VALUE])


async def execute_with_asyncpg(statement):
    connection = await asyncpg.connect()
    try:
        await connection.execute(CREATE)
        await connection.execute(statement.replace("%s", "$1"), VALUE)
    finally:
        await connection.close()


def execute_with_sqlalchemy(url, statement):
    engine = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool)
    with engine.begin() as connection:
        connection.exec_driver_sql(CREATE)
        connection.exec_driver_sql(statement, (VALUE,))


def execute_with_django(statement):
    application = DjangoApplication(ENGINE="django.db.backends.postgresql", NAME="postgres")
    execute_with_cursor(application.connection, statement)


class SqlErrorTest(QueueTestCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.dict(os.environ, server().environment))

    def check(self, execute, statement, kept):
        def handler(held):
            try:
                execute(statement)
            except Exception as error:
                wrappers = {
                    "cause": GiveUp(f"cannot save: {error}"),
                    "repr": RuntimeError(repr(error)),
                    "group": ExceptionGroup("cannot save", [error]),
                }
                if held.payload:
                    raise wrappers[held.payload] from error
                raise

        for wrapper in None, "cause", "repr", "group":
            name = str(len(self.jobs())) if self.db.exists() else "first"
            add(name, payload=wrapper)
            self.work(handler, attempts=1)
            (job,) = status(name).jobs
            with self.subTest(statement, wrapper=wrapper):
                for text in job.reason, job.details.last_error.traceback:
                    self.assertNotIn(PRIVATE, text)
                    self.assertIn(kept, text)
                self.assertNotIn(PRIVATE, repr(list(history(name))))

    def check_failures(self, execute):
        for statement, kept in FAILURES.items():
            self.check(execute, statement, kept)

    def test_psycopg(self):
        self.check_failures(lambda statement: execute_with_cursor(psycopg.connect(), statement))

    def test_psycopg2(self):
        self.check_failures(lambda statement: execute_with_cursor(psycopg2.connect(""), statement))

    def test_asyncpg(self):
        self.check_failures(lambda statement: asyncio.run(execute_with_asyncpg(statement)))

    def test_django(self):
        self.check_failures(execute_with_django)

    def test_sqlalchemy(self):
        self.check_failures(partial(execute_with_sqlalchemy, "postgresql+psycopg://"))

    def test_sqlalchemy_on_sqlite(self):
        statement = "INSERT INTO account (name, age) VALUES (?, 0)"
        self.check(partial(execute_with_sqlalchemy, "sqlite://"), statement, statement)

    def test_copy(self):
        def copy(line):
            with closing(psycopg2.connect("")) as connection, connection.cursor() as cursor:
                cursor.execute(CREATE)
                cursor.copy_from(io.StringIO(line), "account")

        for line in PRIVATE, f"a\ta\t{PRIVATE}\t1":
            self.check(copy, line, "COPY account, line 1")

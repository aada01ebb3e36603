"""Test `leasekit.testing` with an application on PostgreSQL, and with real drivers and frameworks.

python3 -m unittest tests.faults.integration.test_explore
"""

import os
import sys
import time
from contextlib import closing
from unittest import mock

import psycopg
import sqlalchemy
from asgiref.sync import sync_to_async
from django.db import connections, transaction
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session

from leasekit import result, sql
from leasekit.sql import coroutines
from leasekit.testing import run_job
from tests.integration.support.applications import DjangoApplication, PostgresApplicationMixin
from tests.integration.support.backend import PostgresMixin
from tests.support.commands import CommandTest
from tests.testing import test_run_job, test_verdicts
from tests.testing.support import ExploreTestCase, GuideTestCase, PaymentsMixin

INSERT = "INSERT INTO payment VALUES (100)"
# Adds a test to the settings and tables of examples/django_shop.
DJANGO_SHOP_TEST = """
from pathlib import Path
from django.test import override_settings
import examples.django_shop.__main__
from examples.django_shop.models import Invoice
from examples.django_shop.tasks import confirm
from leasekit.testing import explore

def read_shop():
    emails = sum(path.read_text().count("Subject:") for path in Path("mail").glob("*"))
    return Invoice.objects.count(), emails

files = "django.core.mail.backends.filebased.EmailBackend"
with override_settings(EMAIL_BACKEND=files, EMAIL_FILE_PATH="mail"):
    summary = explore(
        confirm,
        payload={"order_id": Invoice.objects.get().order_id},
        setup=lambda: Invoice.objects.all().delete(),
        observe=read_shop,
        check=lambda state: state in [(1, 0), (1, 1)],
    )
print("has blocked:", summary.blocked > 0, "notes:", summary.notes)
"""


class NextAttemptTest(PostgresMixin, test_run_job.NextAttemptTest):
    pass


class ShopMixin(PostgresApplicationMixin, PaymentsMixin):
    """Puts the shop of `test_verdicts.DatabaseTest` on PostgreSQL."""

    def setUp(self):
        super().setUp()
        self.shop = {"setup": self.create_shop, "observe": self.read_payments}

    def connect(self):
        return closing(psycopg.connect(options=self.options))


class PsycopgTest(ShopMixin, test_verdicts.DatabaseTest):
    def test_connection_of_the_test_serves_setup_and_observe_but_no_worker(self):
        def observe():
            return connection.execute("SELECT amount FROM payment").fetchall()

        def handler(held):
            connection.execute(INSERT)

        connection = self.connect_psycopg(autocommit=True)
        self.assert_reports("Unfinished job: without", handler, setup=self.create_shop)
        self.assertEqual(observe(), [])

    def test_slow_successor_is_not_taken_for_a_blocked_one(self):
        def handler(held):
            with self.connect() as shop:
                shop.execute(INSERT)
                time.sleep(0.5 * (held.attempt - 1))
                shop.commit()

        message = self.assert_reports("Stale write", handler, **self.shop)
        self.assertIn("    shop.commit()", message)


class SQLAlchemyTest(ShopMixin, ExploreTestCase):
    def check_engine(self, driver):
        """The engine's pool has a connection whenever a worker is forked."""

        def handler(held):
            with Session(engine) as session, session.begin():
                sql.fence(session, held)
                if sql.record_once(session, held, "payment"):
                    session.execute(sqlalchemy.text(INSERT))

        def observe():
            with engine.connect() as connection:
                return connection.exec_driver_sql("SELECT amount FROM payment").all()

        url = f"postgresql+{driver}://"
        engine = sqlalchemy.create_engine(url, connect_args={"options": self.options})
        self.addCleanup(engine.dispose)
        summary = self.assert_passes(handler, setup=self.create_shop, observe=observe)
        self.assertEqual(summary.blocked, 3)

    def test_psycopg(self):
        self.check_engine("psycopg")

    def test_psycopg2(self):
        self.check_engine("psycopg2")

    def test_asyncpg(self):
        async def handler(held):
            async with engine.begin() as connection:
                await coroutines.fence(connection, held)
                if await coroutines.record_once(connection, held, "payment"):
                    await connection.exec_driver_sql(INSERT)

        settings = {"server_settings": {"search_path": self.app_schema}}
        engine = create_async_engine("postgresql+asyncpg://", connect_args=settings)
        self.assertEqual(self.assert_passes(handler, **self.shop).blocked, 3)


class DjangoTest(ShopMixin, ExploreTestCase):
    def configure(self, **options):
        self.django = DjangoApplication(
            ENGINE="django.db.backends.postgresql",
            NAME="postgres",
            OPTIONS={"options": self.options, **options},
        )
        self.addCleanup(self.django.connection.close)

    def pay(self, held):
        connection = connections[self.django.alias]
        with transaction.atomic(using=self.django.alias):
            sql.fence(connection, held)
            if sql.record_once(connection, held, "payment"):
                connection.cursor().execute(INSERT)

    def test_pool_that_the_test_has_used(self):
        self.configure(pool=True)
        self.addCleanup(self.django.connection.close_pool)
        self.django.execute("SELECT 1")
        self.assert_passes(self.pay, **self.shop)
        self.django.execute("SELECT 1")

    def test_coroutine_after_the_test_has_started_the_thread_for_queries(self):
        async def handler(held):
            await sync_to_async(self.pay)(held)

        self.configure()
        self.create_shop()
        run_job(handler)
        self.assert_passes(handler, **self.shop)

    def test_transaction_of_a_test_case_serves_run_job_but_is_refused_by_explore(self):
        self.configure()
        self.create_shop()
        with self.django.begin():
            message = self.assert_reports("Unfinished job: without", self.pay)
            self.assertIn("TransactionTestCase", message)
            run_job(lambda held: self.django.execute(INSERT))
        self.assertEqual(self.read_payments(), [(100,)])

    def test_database_in_memory_is_refused(self):
        django = DjangoApplication(ENGINE="django.db.backends.sqlite3", NAME=":memory:")
        message = self.assert_reports("Unfinished job", lambda held: django.execute("SELECT 1"))
        self.assertIn("in-memory database", message)


class DjangoExampleTest(PostgresMixin, CommandTest):
    def test_confirm(self):
        self.environment["PGOPTIONS"] = f"-csearch_path={self.schema}"
        process = self.start("-c", DJANGO_SHOP_TEST, program=(sys.executable, "-B"))
        stdout, stderr = process.communicate(timeout=300)
        self.assertEqual(stdout.splitlines()[-1], "has blocked: True notes: ()", stderr)


class FastAPIExampleTest(ExploreTestCase):
    def test_count_words(self):
        with mock.patch.dict(os.environ, LEASES_DB="/unused.db"):
            from examples.fastapi_service import count_words

        self.assert_passes(count_words, payload={"text": "a b"}, observe=lambda: result("job"))


class PytestGuideTest(GuideTestCase):
    def test_example_passes(self):
        self.environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
        self.assertIn("2 passed", self.run_tests("Write the tests", "pytest", "-W", "error"))

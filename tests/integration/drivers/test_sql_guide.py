"""Run the blocks of docs/guides/transactions.md that need a driver or PostgreSQL.

They require psycopg, SQLAlchemy, Alembic, asyncpg, aiosqlite and Django.
"""

import asyncio
import os
import re
import sqlite3
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, nullcontext
from functools import partial
from unittest import mock

import psycopg
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from sqlalchemy import MetaData, create_engine, text
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from leasekit import Cancelled, LeaseLost, add, cancel, forget, hold
from leasekit.sql import create_tables, fence, prune, seal
from tests.project.documentation import blocks_by_heading
from tests.support.commands import ROOT, TIMEOUT_SECONDS, CommandTest
from tools import servers

PAGE = "docs/guides/transactions.md"
PYTHON = blocks_by_heading(PAGE, "python")
SQL = blocks_by_heading(PAGE, "sql")
PAYMENTS = [("A-1", 100), ("A-2", 250), ("A-3", 75)]
CREATE_PAYMENT = "CREATE TABLE payment (invoice TEXT, amount INTEGER)"  # duplicates must show
INSERT_PAYMENT = "INSERT INTO payment VALUES ('unfenced', 1)"

# The guide's example, with the first argument and the block from a row of its table of drivers.
STORE_PAYMENTS = """
from leasekit.{module} import fence, record_once, seal

{define} store_payments({argument}, held, payments):
    {wait}seal({argument}, held)
    for invoice, amount in payments:
        {block}
            {wait}fence({argument}, held)
            if {wait}record_once({argument}, held, "payment/" + invoice):
                {insert}
"""
INSERTS = {
    "psycopg": 'connection.execute("INSERT INTO payment VALUES (%s, %s)", (invoice, amount))',
    "SQLAlchemy": "session.add(Payment(invoice=invoice, amount=amount))",
    "Django": "Payment.objects.create(invoice=invoice, amount=amount)",
}

# Django's settings are global, so its test runs in a project of its own.
DJANGO_MODELS = """
from django.db import models

class Payment(models.Model):
    id = models.AutoField(primary_key=True)
    invoice = models.TextField()
    amount = models.IntegerField()
"""
DJANGO_MIGRATION = """
from django.db import migrations
from leasekit.sql import DDL

class Migration(migrations.Migration):
    operations = [{}]
"""
DJANGO_TESTS = """
from django.db import connection, transaction
from django.test import TestCase, TransactionTestCase

from leasekit import LeaseLost, hold
from shop.models import Payment

class StoreTest(TransactionTestCase):
    def test_retry_stores_each_payment_once(self):
        payments = [("A-1", 100), ("A-2", 250)]
        with self.assertRaises(ConnectionError), hold("import", once=True) as held:
            store_payments(connection, held, payments[:1])
            raise ConnectionError
        with hold("import", once=True) as held:
            store_payments(connection, held, payments)
        self.assertCountEqual(Payment.objects.values_list("invoice", "amount"), payments)

    def test_write_after_a_rejection_is_refused(self):
        with hold("ended") as held:
            pass
        with self.assertRaises(transaction.TransactionManagementError), transaction.atomic():
            self.assertRaises(LeaseLost, fence, connection, held)
            Payment.objects.create(invoice="unfenced", amount=1)

class OpenTransactionTest(TestCase):
    def test_seal_is_refused(self):
        with hold("open", once=True) as held:
            self.assertRaisesRegex(ValueError, "seal commits", store_payments, connection, held, [])
"""


class Base(DeclarativeBase):
    pass


class Payment(Base):
    __tablename__ = "payment"
    invoice: Mapped[str] = mapped_column(primary_key=True)
    amount: Mapped[int]


def load(source, name):
    """Run a block, and return a function that it defines."""
    namespace = {"Payment": Payment}
    exec(source, namespace)
    return namespace[name]


def source_for_driver(driver):
    page = (ROOT / PAGE).read_text(encoding="utf-8")
    argument, block = re.search(rf"(?m)^\| {driver} \| `(\w+)` \| `(.+)` \|$", page).groups()
    if block.startswith("async"):
        form = {"module": "sql.coroutines", "define": "async def", "wait": "await "}
    else:
        form = {"module": "sql", "define": "def", "wait": ""}
    insert = INSERTS[driver.split()[0]]
    return STORE_PAYMENTS.format(argument=argument, block=block, insert=insert, **form)


def load_for_driver(driver):
    return load(source_for_driver(driver), "store_payments")


class CoverageTest(unittest.TestCase):
    def test_every_block_has_a_test(self):
        tested_here = {"Retry serialization failures", "With Alembic"}
        # tests/project/test_transactions_guide.py runs the blocks that import sqlite3.
        remaining = {heading for heading, block in PYTHON.items() if "import sqlite3" not in block}
        self.assertEqual(remaining, tested_here)
        self.assertEqual({*SQL}, {"Set up", "Wait for a paused worker"})


class SQLGuideTest(CommandTest):
    @classmethod
    def setUpClass(cls):
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        server = stack.enter_context(servers.postgres())
        stack.enter_context(mock.patch.dict(os.environ, server.environment))

    def setUp(self):
        super().setUp()
        self.postgres = self.open(psycopg.connect(autocommit=True))
        self.postgres.execute("DROP TABLE IF EXISTS payment, leases_fence, leases_operation")
        self.postgres.execute("DROP ROLE IF EXISTS worker; CREATE ROLE worker LOGIN")
        self.sqlite_path = self.folder / "application.db"
        self.sqlite = self.open(sqlite3.connect(self.sqlite_path))
        for connection in self.postgres, self.sqlite:
            connection.execute(CREATE_PAYMENT)
            create_tables(connection)

    def open(self, connection):
        self.addCleanup(connection.close)
        return connection

    def open_session(self, url):
        engine = create_engine(url)
        self.addCleanup(engine.dispose)
        return self.open(Session(engine))

    def take_payments(self, connection):
        """Return the committed payments, and delete them."""
        rows = connection.execute("DELETE FROM payment RETURNING *").fetchall()
        connection.commit()
        return sorted(rows)

    def check_import(self, store_payments, reader):
        """Cancel an import after its first payment, and run it again."""

        def cancel_after_first_payment():
            yield PAYMENTS[0]
            cancel("import", db=self.db)
            yield PAYMENTS[1]
            self.fail("the cancelled import continued")

        with self.assertRaises(Cancelled), hold("import", once=True, db=self.db) as held:
            store_payments(held, cancel_after_first_payment())
        self.assertEqual(reader.execute("SELECT * FROM payment").fetchall(), PAYMENTS[:1])
        with hold("import", once=True, db=self.db) as held:
            store_payments(held, PAYMENTS)
        self.assertEqual(self.take_payments(reader), PAYMENTS)
        forget("import", db=self.db)

    def test_psycopg_with_the_documented_privileges(self):
        self.postgres.execute(SQL["Set up"])
        self.postgres.execute("GRANT INSERT ON payment TO worker")
        connection = self.open(psycopg.connect(user="worker"))
        create_tables(connection)  # they exist, so this needs no privilege
        self.check_import(partial(load_for_driver("psycopg"), connection), self.postgres)
        self.assertEqual(prune(connection, before=0, db=self.db), len(PAYMENTS))

    def test_sqlalchemy(self):
        for url, reader in (
            ("postgresql+psycopg://", self.postgres),
            (f"sqlite:///{self.sqlite_path}", self.sqlite),
        ):
            with self.subTest(url):
                session = self.open_session(url)
                self.check_import(partial(load_for_driver("SQLAlchemy"), session), reader)

    def test_asyncio(self):
        def store_payments(url, held, payments):
            async def main():
                engine = create_async_engine(url)
                try:
                    async with AsyncSession(engine) as session:
                        await load_for_driver("SQLAlchemy with asyncio")(session, held, payments)
                finally:
                    await engine.dispose()

            asyncio.run(main())

        for url, reader in (
            ("postgresql+psycopg://", self.postgres),
            ("postgresql+asyncpg://", self.postgres),
            (f"sqlite+aiosqlite:///{self.sqlite_path}", self.sqlite),
        ):
            with self.subTest(url):
                self.check_import(partial(store_payments, url), reader)

    def test_django_with_the_documented_migration(self):
        (operation,) = re.findall(r"`(migrations\.RunSQL.*?)`", (ROOT / PAGE).read_text("utf-8"))
        for name, source in {
            "shop/__init__.py": "",
            "shop/models.py": DJANGO_MODELS,
            "shop/migrations/__init__.py": "",
            "shop/migrations/0001_leases.py": DJANGO_MIGRATION.format(operation),
            "shop/tests.py": source_for_driver("Django") + DJANGO_TESTS,
        }.items():
            (self.folder / name).parent.mkdir(exist_ok=True)
            (self.folder / name).write_text(source, encoding="utf-8")
        django = partial(self.leases, program=(sys.executable, "-B", "-m", "django"))
        self.environment["DJANGO_SETTINGS_MODULE"] = "settings"
        for engine, name in ("sqlite3", "shop.db"), ("postgresql", "postgres"):
            database = {"ENGINE": f"django.db.backends.{engine}", "NAME": name}
            settings = f"INSTALLED_APPS = ['shop']\nDATABASES = {{'default': {database}}}\n"
            (self.folder / "settings.py").write_text(settings, encoding="utf-8")
            self.environment["LEASES_DB"] = str(self.folder / f"{engine}-jobs.db")
            for arguments in (
                ["makemigrations", "shop"],
                ["migrate"],
                ["migrate", "shop", "zero"],
                ["test", "--noinput"],
            ):
                exit_status, _, stderr = django(*arguments)
                self.assertEqual(exit_status, 0, stderr)
            self.assertIn("Ran 3 tests", stderr)

    def test_alembic_proposes_to_drop_only_the_applications_table(self):
        options = {"include_name": load(PYTHON["With Alembic"], "include_name")}
        for url in "postgresql+psycopg://", f"sqlite:///{self.sqlite_path}":
            add(db=url)
            engine = create_engine(url)
            self.addCleanup(engine.dispose)
            with engine.begin() as connection:
                create_tables(connection)
                context = MigrationContext.configure(connection, opts=options)
                changes = compare_metadata(context, MetaData())
            self.assertEqual([table.name for _, table in changes], ["payment"])

    def test_serialization_failure_is_retried(self):
        store_payments = mock.Mock(wraps=load_for_driver("psycopg"))
        with_retries = load(PYTHON["Retry serialization failures"], "with_retries")
        connection, other = self.open(psycopg.connect()), self.open(psycopg.connect())
        connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        waiting = "SELECT 1 FROM pg_locks WHERE NOT granted"

        with ThreadPoolExecutor() as pool, hold("import", once=True, db=self.db) as held:
            with other.transaction():
                fence(other, held)
                stored = pool.submit(with_retries, store_payments, connection, held, PAYMENTS)
                self.wait_until(lambda: self.postgres.execute(waiting).fetchall(), "seal waits")
            stored.result(TIMEOUT_SECONDS)
        self.assertEqual(store_payments.call_count, 2)
        self.assertEqual(self.take_payments(self.postgres), PAYMENTS)

    def test_idle_timeout_unblocks_the_successor(self):
        self.postgres.execute(SQL["Set up"])
        self.postgres.execute(SQL["Wait for a paused worker"])
        stalled = self.open(psycopg.connect(user="worker"))
        setting = "idle_in_transaction_session_timeout"
        self.assertEqual(stalled.execute(f"SHOW {setting}").fetchall(), [("30s",)])
        with hold("import", db=self.db) as held:
            fence(stalled, held)
        stalled.execute(f"SET {setting} = '200ms'")  # so that the test need not wait 30 s

        self.postgres.execute(f"SET lock_timeout = '{TIMEOUT_SECONDS}s'")
        with hold("import", db=self.db) as held:
            seal(self.postgres, held)
        self.assertRaises(psycopg.Error, stalled.commit)

    def test_table_of_rejections(self):
        with hold("import", db=self.db) as ended:
            pass
        connection = self.open(psycopg.connect())
        session = self.open_session("postgresql+psycopg://")
        for target, block, refusal in (
            (self.sqlite, lambda: self.sqlite, None),
            (connection, connection.transaction, psycopg.errors.InFailedSqlTransaction),
            (connection, nullcontext, None),
            (session, session.begin, InvalidRequestError),
            (session, nullcontext, None),
        ):
            insert = text(INSERT_PAYMENT) if target is session else INSERT_PAYMENT
            with self.subTest(target=target, block=block):
                with self.assertRaises(refusal) if refusal else nullcontext(), block():
                    target.execute(insert)
                    self.assertRaises(LeaseLost, fence, target, ended)
                    target.execute(insert)
                target.commit()
                rows = self.take_payments(self.sqlite if target is self.sqlite else self.postgres)
                self.assertEqual(len(rows), 0 if refusal else 1)

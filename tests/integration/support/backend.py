"""Base classes that run tests of `hold`, the queue and the command on PostgreSQL."""

import os
import time
import unittest
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest import mock

import psycopg

from leasekit.backends.postgres import dialect
from leasekit.backends.postgres.settings import apply_settings
from leasekit.postgres import fresh
from tests.integration.support.postgres import server
from tests.records.support import SchemaTestCase
from tests.support.commands import ROOT
from tests.support.queues import QueueTestCase

SECRET = "s3cret"
CONNECTIONS = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'leases'"
FROM_CLIENTS: Final = "FROM pg_stat_activity WHERE application_name = 'leases'"
COUNT_LOCK_WAITERS: Final = f"SELECT count(*) {FROM_CLIENTS} AND wait_event_type = 'Lock'"
TERMINATE_CLIENTS: Final = f"SELECT pg_terminate_backend(pid) {FROM_CLIENTS}"


class PostgresMixin(unittest.TestCase):
    """Points LEASES_DB at a new schema on the shared server.

    Tests that are marked with `sqlite_only` are skipped.
    """

    def setUp(self) -> None:
        if hasattr(getattr(self, self._testMethodName), "is_sqlite_only"):
            self.skipTest("applies only to SQLite")
        stack = ExitStack()
        self.addCleanup(stack.close)
        stack.enter_context(mock.patch.dict(os.environ, server().environment))
        self.schema, _ = stack.enter_context(fresh())
        self.url = f"postgresql:///postgres?options=-csearch_path%3D{self.schema}"
        super().setUp()
        stack.enter_context(mock.patch.dict(os.environ, LEASES_DB=self.url))
        self.environment = {**os.environ, "PYTHONPATH": str(ROOT)}

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        """Run a query on a separate connection."""
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            return connection.execute(sql.encode()).fetchall()


class PostgresSchemaTestCase(PostgresMixin, SchemaTestCase):
    def execute(self, script: str) -> None:
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            connection.execute(script.encode())

    def restore(self, dumps: Path) -> str:
        script = (dumps / "postgres.sql").read_text("utf-8")
        self.execute(script)
        return script

    def tables(self) -> list[str]:
        query = "SELECT tablename FROM pg_tables WHERE schemaname = current_schema() ORDER BY 1"
        return [name for (name,) in self.query(query)]


class PostgresQueueTestCase(PostgresMixin, QueueTestCase):
    """Runs a queue test on PostgreSQL, and fast-forwards the server's clock too."""

    def setUp(self) -> None:
        super().setUp()
        self.frozen = ""
        clocks = [dialect.DIALECT[key] for key in ("now", "clock")]

        def render_with_offset(render, *arguments, **options) -> str:
            """Add the fake clock's offset to each clock expression."""
            rendered = render(*arguments, **options)
            for expression in clocks:
                rendered = rendered.replace(
                    expression, f"({self.frozen or expression} + {self.clock.offset_ns // 10**6})"
                )
            return rendered

        for target, render in (
            ("backends.postgres.session.render_sql", dialect.render_sql),
            ("backends.postgres.server_clock.render_sql", dialect.render_sql),
            ("backends.postgres.connection.apply_settings", apply_settings),
        ):
            patch = mock.patch(f"leasekit.{target}", partial(render_with_offset, render))
            patch.start()
            self.addCleanup(patch.stop)

    def freeze(self) -> None:
        """Stop the server's clock, except when it is fast-forwarded."""
        self.frozen = str(time.time_ns() // 1_000_000)

    def rows(self, sql: str, *values: str) -> list[tuple[Any, ...]]:
        for value in values:
            sql = sql.replace("?", f"'{value}'", 1)
        return self.query(sql)

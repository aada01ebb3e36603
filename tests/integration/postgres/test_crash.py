"""Chaos tests in which the server is killed and restarted.

Requires the `postgres` server of tools/servers.

    python3 -m unittest tests.integration.postgres.test_crash
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psycopg

from tests.integration.support import chaos
from tools import servers


class ServerCrashTest(chaos.OutageTestCase):
    """The server is killed, which drops every connection."""

    def setUp(self) -> None:
        super().setUp()
        context = servers.postgres()
        self.server = context.__enter__()
        self.addCleanup(context.__exit__, None, None, None)
        port = self.server.environment["PGPORT"]
        self.url = f"postgresql://leases@{servers.LOOPBACK}:{port}/postgres"
        self.environment["LEASES_DB"] = self.url

    @contextmanager
    def outage(self) -> Iterator[None]:
        self.server.kill()
        yield
        self.server.start()

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(self.url) as connection:
            return connection.execute(sql.encode()).fetchall()

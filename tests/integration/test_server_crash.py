"""Chaos tests in which the server is killed and restarted.

Requires the `postgres` server of examples/serve.py.

    python3 -m unittest tests.integration.test_server_crash
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psycopg
import serve

from tests.integration import chaos_support


class KilledTest(chaos_support.OutageTest):
    """It is gone at once, and its clients with it."""

    def setUp(self) -> None:
        super().setUp()
        started = serve.postgres()
        self.server = started.__enter__()
        self.addCleanup(started.__exit__, None, None, None)
        port = self.server.environment["PGPORT"]
        self.address = f"postgresql://leases@{serve.LOOPBACK}:{port}/postgres"
        self.environment["LEASES_DB"] = self.address

    @contextmanager
    def away(self) -> Iterator[None]:
        self.server.kill()
        yield
        self.server.start()

    def stored(self, sql: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(self.address) as plain:
            return plain.execute(sql.encode()).fetchall()

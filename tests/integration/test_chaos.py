"""Run many jobs while the workers, the server and the network fail.

python3 -m unittest tests.integration.test_chaos
"""

from __future__ import annotations

import os
import subprocess
from contextlib import ExitStack
from typing import Any
from unittest import mock

import psycopg
import serve

from tests.integration.postgres_support import losing_the_reply_to_commit
from tests.queue import test_queue_chaos
from tests.support.holds import ROOT


class ChaosTest(test_queue_chaos.ChaosTest):
    """Replies to COMMIT are lost, and the server is killed and started again."""

    def setUp(self) -> None:
        super().setUp()
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.server = stack.enter_context(serve.postgres())
        self.direct = {**os.environ, **self.server.environment}
        with psycopg.connect(**self.place()) as plain:
            variables, self.lose = stack.enter_context(losing_the_reply_to_commit(plain.info))
        stack.enter_context(mock.patch.dict(os.environ, self.server.environment))
        address = "postgresql:///postgres"
        stack.enter_context(mock.patch.dict(os.environ, variables, LEASES_DB=address))

    def place(self) -> dict[str, Any]:
        """Say where the server is, past the network that loses replies."""
        names = {"PGHOST": "host", "PGPORT": "port", "PGUSER": "user"}
        return {name: self.direct[variable] for variable, name in names.items()} | {
            "dbname": "postgres"
        }

    def rows(self, sql: str, *values: str) -> list[tuple[Any, ...]]:
        """Read the tables through a plain connection."""
        with psycopg.connect(**self.place()) as plain:
            return plain.execute(sql.encode()).fetchall()

    def end(self, worker: subprocess.Popen[str]) -> None:
        """Wait for its end. Where a reply is lost as it begins, one of an older release fails."""
        if str(ROOT) in str(worker.args):
            super().end(worker)
        else:
            worker.communicate(timeout=test_queue_chaos.SLOW)

    def disturb(self, event: int) -> None:
        """Lose a reply each time, and once the server."""
        for place, worker in enumerate(self.workers):
            if worker.poll() not in (None, 0):
                self.end(worker)
                self.workers[place] = self.start()
        self.lose.set()
        if event == test_queue_chaos.EVENTS // 2:
            self.server.kill()
            self.server.start()

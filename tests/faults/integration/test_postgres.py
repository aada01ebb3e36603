"""Run many jobs while the workers, the server and the network fail.

python3 -m unittest tests.faults.integration.test_postgres
"""

import os
from contextlib import ExitStack
from typing import Any
from unittest import mock

import psycopg

from tests.faults.stress.postgres import faulty_server
from tests.faults.stress.support import ServiceTestCase
from tests.integration.support.postgres import commit_reply_proxy
from tests.queue.worker import test_queue_chaos
from tools import servers


class ServiceTest(ServiceTestCase):
    """Concurrent workers are disrupted while replies and connections are lost, and in a crash."""

    def test_payloads_and_results_stay_correct(self) -> None:
        with faulty_server() as server:
            self.assert_round_passes(server=server)


class ChaosTest(test_queue_chaos.ChaosTest):
    """Replies to COMMIT are lost, and the server is killed and started again."""

    def setUp(self) -> None:
        super().setUp()
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.server = stack.enter_context(servers.postgres())
        self.direct = {**os.environ, **self.server.environment}
        with psycopg.connect(**self.direct_parameters()) as connection:
            variables, self.lose_reply = stack.enter_context(commit_reply_proxy(connection.info))
        stack.enter_context(mock.patch.dict(os.environ, self.server.environment))
        url = "postgresql:///postgres"
        stack.enter_context(mock.patch.dict(os.environ, variables, LEASES_DB=url))

    def direct_parameters(self) -> dict[str, Any]:
        """Return connection parameters that bypass the proxy."""
        names = {"PGHOST": "host", "PGPORT": "port", "PGUSER": "user"}
        return {name: self.direct[variable] for variable, name in names.items()} | {
            "dbname": "postgres"
        }

    def rows(self, sql: str, *values: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(**self.direct_parameters()) as connection:
            return connection.execute(sql.encode()).fetchall()

    def inject_database_fault(self, event: int) -> None:
        """Replace failed workers and drop a reply. Halfway through, also restart the server."""
        for worker in self.supervisor.current:
            if worker.has_crashed():
                self.wait_for_exit(worker)
                self.supervisor.replace(worker)
        self.lose_reply.set()
        if event == self.EVENTS // 2:
            self.server.kill()
            self.server.start()

"""Test that the `leases` command behaves the same on PostgreSQL as on SQLite.

python3 -m unittest tests.integration.postgres.test_commands
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

import psycopg

from leasekit.backends.urls import DB_VARIABLE
from tests.cli import (
    test_details,
    test_effect_command,
    test_payloads,
    test_repair_commands,
    test_stdout,
    test_work_concurrency,
)
from tests.cli.workers import EXIT_ON_SIGTERM, WorkerTestCase
from tests.integration.support.backend import SECRET, PostgresMixin


class PostgresWorkerTestCase(PostgresMixin, WorkerTestCase):
    def outage(self) -> AbstractContextManager[object]:
        return self.lock("LOCK TABLE leases_queue, lease, sink")

    @contextmanager
    def lock(self, statement: str) -> Iterator[None]:
        """Keep the locks that a statement takes during a block."""
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            connection.execute(statement.encode())
            yield


class AddTest(PostgresMixin, test_payloads.AddTest):
    pass


class StatusTest(PostgresMixin, test_payloads.StatusTest):
    pass


class DetailsTest(PostgresMixin, test_details.DetailsTest):
    pass


class EffectCommandTest(PostgresMixin, test_effect_command.EffectCommandTest):
    def test_password_reaches_the_command(self):
        url = f"{self.url}&password={SECRET}"
        self.environment[DB_VARIABLE] = url
        self.assertEqual(self.run_once('echo "$LEASE_STORE"'), (0, f"{url}\n", ""))


class UnknownJobTest(PostgresMixin, test_effect_command.UnknownJobTest):
    pass


class MorningAfterTest(PostgresMixin, test_repair_commands.MorningAfterTest):
    pass


class OutageTest(PostgresMixin, test_repair_commands.OutageTest):
    pass


class ResultTest(PostgresMixin, test_payloads.ResultTest):
    pass


class CommandFilesTest(PostgresMixin, test_payloads.CommandFilesTest):
    pass


class StdoutTest(PostgresMixin, test_stdout.StdoutTest):
    pass


class ConcurrencyTest(PostgresWorkerTestCase, test_work_concurrency.ConcurrencyTest):
    def test_cancel_stops_its_command_while_the_worker_waits_for_a_lock(self) -> None:
        self.add("a", "b", "c")
        worker = self.start_work("-j", "3", "--ttl", "3", prefix=EXIT_ON_SIGTERM)
        self.wait_for_commands("a", "b", "c")
        with self.lock("SELECT FROM leases_queue WHERE name = 'b' FOR UPDATE"):
            self.create("b.go")
            self.wait_until_reaped("b")
            self.run_in_process("cancel", "a")
            self.wait_until_reaped("a")
        self.create("go")
        self.assert_exits(worker, 0)
        self.assertEqual(self.having("stopped"), ["a"])
        self.assertEqual(self.states(), {"a": "cancelled", "b": "done", "c": "done"})


class ForeverTest(PostgresWorkerTestCase, test_work_concurrency.ForeverTest):
    pass


class GraceTest(PostgresWorkerTestCase, test_work_concurrency.GraceTest):
    pass


class TerminalTest(PostgresWorkerTestCase, test_work_concurrency.TerminalTest):
    pass

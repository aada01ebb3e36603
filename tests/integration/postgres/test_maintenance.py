"""Test `leases check`, `leases reconcile` and the SQLite-only subcommands on PostgreSQL.

python3 -m unittest tests.integration.postgres.test_maintenance
"""

import time
from unittest import mock

import psycopg

from leasekit.postgres import LeaseTable
from tests.cli.support import NO_DAMAGE
from tests.integration.support.backend import PostgresMixin
from tests.support.commands import CommandTest


class MaintenanceTest(PostgresMixin, CommandTest):
    def run_and_get_epoch(self) -> int:
        return int(self.leases("run", "a", "--", "sh", "-c", 'echo "$LEASE_EPOCH"')[1])

    def test_no_epoch_is_granted_twice_after_a_restore(self) -> None:
        lost = [self.run_and_get_epoch() for _ in range(3)]
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            connection.execute("UPDATE lease SET epoch = 1")
            connection.execute("UPDATE sink SET fence = 1")
        status, stdout, stderr = self.leases("reconcile")
        self.assertEqual((status, stderr), (0, ""))
        self.assertIn("Make a new backup", stdout)
        self.assertGreater(self.run_and_get_epoch(), max(lost))

    def test_low_level_claim_starts_above_the_floor(self) -> None:
        def claim(name: str) -> int:
            return table.claim(name, "A", now=0, ttl=1).epoch

        with LeaseTable(self.schema) as table:
            self.assertEqual(claim("before the schema has a sink"), 1)
            self.execute("CREATE TABLE sink (of_the_application text)")
            self.assertEqual(claim("beside another table"), 1)
            self.execute("DROP TABLE sink")
            earliest = time.time_ns() // 1_000_000
            self.assertEqual(self.run_in_process("reconcile")[0], 0)
            table.advance("low", 5)
            for name in "new", "low":
                self.assertGreater(claim(name), earliest)
                self.assertGreater(table.get(name).epoch, earliest)

    def execute(self, sql: str) -> None:
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            connection.execute(sql)

    def test_check_reports_lost_claims_until_reconciled(self) -> None:
        self.run_and_get_epoch()
        self.run_and_get_epoch()
        self.run_in_process("add", "job")
        self.run_in_process("work", "--attempts", "1", "false")
        self.assertEqual(self.run_in_process("check"), NO_DAMAGE)
        self.execute("UPDATE lease SET epoch = 1; DELETE FROM sink WHERE resource = 'job'")
        self.execute("DELETE FROM lease WHERE resource = 'job'")
        status, output, _ = self.run_in_process("check")
        self.assertEqual(status, 1)
        self.assertIn("'a': fence 2, lease epoch 1", output)
        self.assertIn("'job': attempt epoch 1", output)
        self.run_in_process("reconcile")
        self.assertEqual(self.run_in_process("check"), NO_DAMAGE)

    def test_check_creates_no_tables(self) -> None:
        tables = "SELECT tablename FROM pg_tables WHERE schemaname = current_schema()"
        self.assertEqual(self.run_in_process("check")[:2], (125, ""))
        self.assertEqual(self.query(tables), [])
        self.run_and_get_epoch()
        self.execute("DROP TABLE sink, leases_event, leases_retention")
        self.assertEqual(self.run_in_process("check"), NO_DAMAGE)
        self.assertEqual(self.query(tables), [("lease",)])

    def test_unreachable_server_is_not_reported_as_damaged(self) -> None:
        with mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", 0):
            result = self.run_in_process(
                "check", "--db", f"postgresql:///postgres?host={self.folder}"
            )
        self.assertEqual(result[:2], (125, ""))

    def test_salvage_requires_sqlite(self) -> None:
        status, _, errors = self.run_in_process("salvage", "new.db")
        self.assertEqual(status, 125)
        self.assertIn("only a SQLite database", errors)

    def test_backup_is_refused_with_a_pg_dump_hint(self) -> None:
        status, _, stderr = self.leases("backup", "copy.db")
        self.assertEqual((status, stderr.count("\n")), (125, 1))
        self.assertIn("pg_dump", stderr)
        self.assertEqual([*self.folder.iterdir()], [])

"""Test the migration of the queue on PostgreSQL.

python3 -m unittest tests.integration.postgres.test_migration
"""

from typing import Final
from unittest import mock

from tests.integration.support.backend import PostgresSchemaTestCase
from tests.integration.support.postgres import server
from tests.records import test_dumps, test_migration
from tests.support.commands import TIMEOUT_SECONDS

# Pauses this schema's migration after it has renamed and altered the old table.
PAUSE_MIGRATION: Final = """
CREATE FUNCTION pause() RETURNS event_trigger LANGUAGE plpgsql AS $$
BEGIN
    IF current_schema() = '{schema}' THEN PERFORM {pause}; END IF;
END $$;
CREATE EVENT TRIGGER {schema} ON ddl_command_end WHEN TAG IN ('CREATE INDEX')
EXECUTE FUNCTION pause()
"""
# Waits for as long as the table `gate` has a row, without waiting for a lock.
CREATE_GATE: Final = """
CREATE TABLE gate AS SELECT 1 AS closed;
CREATE FUNCTION wait_at_gate() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WHILE EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.05); END LOOP;
END $$
"""
FROM_CLIENTS: Final = "FROM pg_stat_activity WHERE application_name = 'leases'"
FROM_PAUSED_CLIENTS: Final = f"{FROM_CLIENTS} AND wait_event = 'PgSleep'"


class DumpTest(PostgresSchemaTestCase, test_dumps.DumpTest):
    pass


class RowsTest(PostgresSchemaTestCase, test_migration.RowsTest):
    pass


class AtomicityTest(PostgresSchemaTestCase, test_migration.AtomicityTest):
    pass


class ReadOnlyTest(PostgresSchemaTestCase, test_migration.ReadOnlyTest):
    def test_check_succeeds_during_the_migration(self) -> None:
        self.assertEqual(self.run_during_migration("check")[0], 0)

    def test_reconcile_succeeds_during_the_migration(self) -> None:
        self.assertEqual(self.run_during_migration("reconcile")[0], 0)


class NewerSchemaTest(PostgresSchemaTestCase, test_migration.NewerSchemaTest):
    pass


class UnknownStateTest(PostgresSchemaTestCase, test_migration.UnknownStateTest):
    pass


class SlowMigrationTest(PostgresSchemaTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.load_dump()

    def pause_migration(self, expression: str) -> None:
        trigger = PAUSE_MIGRATION.format(schema=self.schema, pause=expression)
        server().ask(f"SET search_path = {self.schema}; {trigger}")  # it requires a superuser
        self.addCleanup(server().ask, f"DROP EVENT TRIGGER {self.schema}")

    def close_gate(self) -> None:
        self.execute(CREATE_GATE)
        self.pause_migration("wait_at_gate()")
        self.addCleanup(self.execute, "DELETE FROM gate")

    def wait_for_rows(self, query: str) -> None:
        self.wait_until(lambda: self.query(query), f"{query!r} returns a row")

    def test_migration_outlasts_the_statement_timeout_of_a_worker(self) -> None:
        self.pause_migration("pg_sleep(1.5)")
        self.assertEqual(self.leases("work", "--queue", "empty", "true"), (0, "", ""))
        self.assertIn("leases_queue", self.tables())

    def test_migration_outlasts_the_response_timeout(self) -> None:
        self.pause_migration("pg_sleep(2.5)")
        with mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", 1.0):
            self.assert_succeeds("add", "new")

    def test_terminated_migration_leaves_the_old_queue_whole(self) -> None:
        self.close_gate()
        before = self.dump()
        process = self.start("add", "new")
        self.wait_for_rows(f"SELECT 1 {FROM_PAUSED_CLIENTS}")
        process.kill()
        process.wait(TIMEOUT_SECONDS)
        self.query(f"SELECT pg_terminate_backend(pid) {FROM_CLIENTS}")
        self.assertEqual(self.dump(), before)

    def test_commands_that_wait_for_the_migration_succeed(self) -> None:
        self.close_gate()
        processes = [self.start("add", "first")]
        self.wait_for_rows(f"SELECT 1 {FROM_PAUSED_CLIENTS}")
        processes += self.start("add", "second"), self.start("result", "done", "--wait", "1min")
        self.wait_for_rows(f"SELECT 1 {FROM_CLIENTS} AND wait_event_type = 'Lock' OFFSET 1")
        self.execute("DELETE FROM gate")
        outputs = [process.communicate(timeout=TIMEOUT_SECONDS) for process in processes]
        self.assertEqual(outputs, [("", ""), ("", ""), ("null\n", "")])


class PrivilegeTest(PostgresSchemaTestCase):
    """An application's role can use the tables, but does not own them."""

    queue_table = "leases_job"

    def setUp(self) -> None:
        super().setUp()
        self.load_dump()
        self.role = f"{self.schema}_role"
        self.execute(
            f"CREATE ROLE {self.role} LOGIN; GRANT USAGE ON SCHEMA {self.schema} TO {self.role};"
            "GRANT SELECT, INSERT, UPDATE, DELETE "
            f"ON lease, sink, {self.queue_table} TO {self.role}"
        )
        self.addCleanup(self.execute, f"DROP OWNED BY {self.role}; DROP ROLE {self.role}")
        self.environment["PGUSER"] = self.role

    def test_grants_survive(self) -> None:
        self.migrate()
        self.assert_succeeds("add", "--queue", "other", "new", "--payload", "7")
        copy = 'cp "$LEASE_PAYLOAD" "$LEASE_RESULT"'
        self.assert_succeeds("work", "--queue", "other", "sh", "-c", copy)
        self.assertEqual(self.assert_succeeds("result", "new"), "7\n")
        for argv in ("forget", "new"), ("status",), ("check",):
            self.assert_succeeds(*argv)

    def test_role_can_still_read_every_table_as_pg_dump_does(self) -> None:
        self.migrate()
        for table in self.tables():
            self.execute(f"SET ROLE {self.role}; LOCK TABLE {table} IN ACCESS SHARE MODE")

    def test_role_is_told_that_the_owner_must_migrate(self) -> None:
        before = self.dump()
        for argv in ("add", "new"), ("work", "true"):
            self.assert_fails_in_one_line(*argv, expected="migrate")
        self.assert_succeeds("status")
        self.assertEqual(self.dump(), before)


class SecondVersionPrivilegeTest(PrivilegeTest):
    release = "0.12.0"
    queue_table = "leases_queue"


class ThirdVersionPrivilegeTest(PrivilegeTest):
    release = "0.13.0"
    queue_table = (
        "leases_queue, leases_installation, leases_generation, leases_fence, leases_operation"
    )

"""Test the migration of the queue on PostgreSQL.

python3 -m unittest tests.integration.postgres.test_migration
"""

from typing import Final
from unittest import mock

import psycopg

import leasekit
from leasekit import sql
from tests.integration.support.backend import PostgresSchemaTestCase
from tests.integration.support.postgres import server
from tests.records import test_dumps, test_migration
from tests.records.support import QUEUE_COMMANDS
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
    pass


class RunningJobTest(PostgresSchemaTestCase, test_migration.RunningJobTest):
    def test_claim_that_is_in_progress_prevents_the_migration(self) -> None:
        self.load_stopped_dump()
        with psycopg.connect(options=f"-csearch_path={self.schema}") as worker:
            worker.execute("SELECT FROM leases_queue WHERE name = 'dead' FOR UPDATE")
            process = self.start("migrate")
            waiter = f"SELECT 1 {FROM_CLIENTS} AND wait_event_type = 'Lock'"
            self.wait_until(lambda: self.query(waiter), "the migration waits")
            worker.execute("UPDATE lease SET deadline = 9e12 WHERE resource = 'dead'")
        self.assertIn("job 'dead' has a lease", process.communicate(timeout=TIMEOUT_SECONDS)[1])

    def test_open_transaction_is_named_as_a_cause(self) -> None:
        self.load_stopped_dump()
        with (
            psycopg.connect(options=f"-csearch_path={self.schema}") as reader,
            mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", 0.2),
        ):
            reader.execute("SELECT FROM leases_queue")
            self.assert_fails_in_one_line("migrate", expected="end any open transaction")


class StrayCallTest(PostgresSchemaTestCase):
    """Only `leases migrate` and `add` without names migrate a server's queue."""

    release = "0.27.0"

    def setUp(self) -> None:
        super().setUp()
        self.load_stopped_dump()
        before = self.read_queue()
        self.addCleanup(lambda: self.assertEqual(self.read_queue(), before))

    def read_queue(self):
        return [self.dump()[f"leases_{name}"] for name in ("queue", "effect", "schema")]

    def test_commands_are_told_the_command(self) -> None:
        for command in QUEUE_COMMANDS:
            self.assert_fails_in_one_line(*command.split(), expected="`leases migrate`")

    def test_empty_batches_are_told_the_command(self) -> None:
        self.assertRaisesRegex(leasekit.LeasesError, "`leases migrate`", leasekit.add_many, {})
        with self.assertRaisesRegex(leasekit.LeasesError, "`leases migrate`"):
            leasekit.add(queue="mail")
        process = self.start("add")
        self.assertIn("`leases migrate`", process.communicate("", TIMEOUT_SECONDS)[1])

    def test_handle_and_transaction_are_told_the_command(self) -> None:
        with leasekit.connect() as db, self.assertRaisesRegex(leasekit.LeasesError, "migrate`"):
            leasekit.result("echo", db=db)
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            self.assertRaisesRegex(ValueError, "`leases migrate`", sql.add, connection, "a", "b")


class NewerSchemaTest(PostgresSchemaTestCase, test_migration.NewerSchemaTest):
    pass


class UnknownStateTest(PostgresSchemaTestCase, test_migration.UnknownStateTest):
    pass


class SlowMigrationTest(PostgresSchemaTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.load_stopped_dump()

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

    def test_migration_outlasts_the_response_timeout(self) -> None:
        self.pause_migration("pg_sleep(2.5)")
        with mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", 1.0):
            self.assert_succeeds("migrate")

    def test_terminated_migration_leaves_the_old_queue_whole(self) -> None:
        self.close_gate()
        before = self.dump()
        process = self.start("migrate")
        self.wait_for_rows(f"SELECT 1 {FROM_PAUSED_CLIENTS}")
        process.kill()
        process.wait(TIMEOUT_SECONDS)
        self.query(f"SELECT pg_terminate_backend(pid) {FROM_CLIENTS}")
        self.assertEqual(self.dump(), before)

    def test_migration_that_waits_for_another_succeeds(self) -> None:
        self.close_gate()
        processes = [self.start("migrate", "-q")]
        self.wait_for_rows(f"SELECT 1 {FROM_PAUSED_CLIENTS}")
        processes.append(self.start("migrate", "-q"))
        self.wait_for_rows(f"SELECT 1 {FROM_CLIENTS} AND wait_event_type = 'Lock'")
        self.execute("DELETE FROM gate")
        outputs = [process.communicate(timeout=TIMEOUT_SECONDS) for process in processes]
        self.assertEqual(outputs, [("", "")] * 2)


class PrivilegeTest(PostgresSchemaTestCase):
    """An application's role can use the tables, but does not own them."""

    queue_table = "leases_job"

    def setUp(self) -> None:
        super().setUp()
        self.load_stopped_dump()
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
        self.execute(f"REVOKE INSERT, UPDATE, DELETE ON {self.queue_table} FROM {self.role}")
        before = self.dump()
        self.assert_fails_in_one_line("migrate", expected="`leases migrate` as the owner")
        self.assertEqual(self.dump(), before)


class SecondVersionPrivilegeTest(PrivilegeTest):
    release = "0.12.0"
    queue_table = "leases_queue"


class ThirdVersionPrivilegeTest(PrivilegeTest):
    release = "0.13.0"
    queue_table = (
        "leases_queue, leases_installation, leases_generation, leases_fence, leases_operation"
    )


class FifthVersionPrivilegeTest(PrivilegeTest):
    release = "0.28.0"
    queue_table = "leases_queue"

    def setUp(self) -> None:
        super().setUp()
        tables = f"ALL TABLES IN SCHEMA {self.schema}"
        self.execute(f"GRANT SELECT, INSERT, UPDATE, DELETE ON {tables} TO {self.role}")


class FourthVersionPrivilegeTest(FifthVersionPrivilegeTest):
    release = "0.27.0"

    def test_tables_of_tasks_get_the_row_security_of_the_queue(self) -> None:
        self.execute("ALTER TABLE leases_queue ENABLE ROW LEVEL SECURITY")
        self.migrate()
        secured = """
            SELECT relname FROM pg_class
            WHERE relrowsecurity AND relnamespace = current_schema()::regnamespace ORDER BY 1
        """
        self.assertEqual(
            self.query(secured),
            [("leases_lock",), ("leases_queue",), ("leases_schedule",), ("leases_worker",)],
        )

    def test_rows_that_a_policy_hides_from_the_owner_are_converted(self) -> None:
        self.execute(f"GRANT CREATE ON SCHEMA {self.schema} TO {self.role}")  # an owner needs it
        for table in self.tables():
            self.execute(f"ALTER TABLE {table} OWNER TO {self.role}")
        self.addCleanup(self.execute, f"REASSIGN OWNED BY {self.role} TO CURRENT_USER")
        self.execute("ALTER TABLE leases_queue ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
        self.assert_succeeds("migrate")
        is_forced = "SELECT relforcerowsecurity FROM pg_class WHERE oid = 'leases_queue'::regclass"
        self.assertEqual(self.query(is_forced), [(True,)])
        self.execute("ALTER TABLE leases_queue DISABLE ROW LEVEL SECURITY")  # for this connection
        rows = self.query("SELECT attempt_state FROM leases_queue WHERE name = 'dead'")
        self.assertEqual(rows, [("counted",)])

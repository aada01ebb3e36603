"""Migrate queues that earlier releases wrote, and refuse those of later releases."""

import json
import sqlite3
import sys
from collections import Counter
from contextlib import closing
from datetime import UTC, datetime
from itertools import product
from pathlib import Path
from typing import Final
from unittest import mock

import leasekit
from leasekit import LeasesError, SchemaTooNew, sql
from leasekit.records import migrations
from leasekit.records.events.sql import TABLES as HISTORY_TABLES
from leasekit.records.schema import VERSION
from leasekit.tasks import Tasks
from tests.project.documentation import requires_leasekit_sql
from tests.records.support import QUEUE_COMMANDS, SchemaTestCase
from tests.support.commands import TIMEOUT_SECONDS, patched_leases
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

OLD_DUMPS: Final = "9fd2f36", "0.7.0", "0.12.0", "0.13.0", "0.27.0"
REPORTS: Final = "status", "result done"
CONVERTED_COLUMNS: Final = {("leases_queue", "owner"), ("leases_effect", "call_id")}
ADD_ON_REQUEST: Final = """
import sys
from leasekit import add
print("ready", flush=True)
sys.stdin.readline()
add()
add(sys.argv[1], payload=1)"""
DIE_BEFORE_COMMIT: Final = """
import os
from leasekit.records import migrations
def create_then_die(*arguments, create=migrations._create_other_tables, **options):
    create(*arguments, **options)
    os._exit(9)
migrations._create_other_tables = create_then_die"""


@slow
class RowsTest(SchemaTestCase):
    def each_release(self):
        for number, self.release in enumerate(OLD_DUMPS):
            if number:
                self.doCleanups()
                self.setUp()
            self.load_stopped_dump()
            yield "leases_queue" if "leases_queue" in self.tables() else "leases_job"

    def test_every_row_survives(self) -> None:
        def read(table, columns):
            return Counter(map(repr, self.query(f"SELECT {', '.join(columns)} FROM {table}")))

        for old_queue in self.each_release():
            before = {}
            for table in {*self.tables(), old_queue} - {"leases_job", "leases_schema"} | {
                old_queue
            }:
                new = "leases_queue" if table == old_queue else table
                kept = [
                    each for each in self.columns(table) if (new, each) not in CONVERTED_COLUMNS
                ]
                before[new] = kept, read(table, kept)
            self.migrate()
            for table, (columns, rows) in before.items():
                self.assertEqual(read(table, columns), rows, (self.release, table))

    def test_migrated_queue_has_the_columns_of_a_new_one_and_the_users_index(self) -> None:
        def list_columns():
            tables = "queue", "effect", "installation", "lock", "schedule"
            return [sorted(self.columns(f"leases_{table}")) for table in tables]

        self.migrate()
        expected = list_columns()
        self.doCleanups()
        self.setUp()
        for old_queue in self.each_release():
            self.execute(f"CREATE INDEX own ON {old_queue} (reason) WHERE reason <> '{{x}}'")
            self.migrate()
            self.assertEqual(list_columns(), expected, self.release)
            self.assertLessEqual({"own", "leases_queue_order"}, set(self.indexes()), self.release)

    def test_schedules_keep_the_users_index(self) -> None:
        self.release = "0.28.0"
        self.load_stopped_dump()
        self.execute("CREATE INDEX own ON leases_schedule (job)")
        self.migrate()
        self.execute("DROP INDEX own")
        self.assertEqual(self.query("SELECT queue, task FROM leases_schedule"), [("", "sweep")])

    def test_keep_removes_a_job_that_was_done_before_the_migration(self) -> None:
        self.release = "0.28.0"
        self.load_stopped_dump()
        self.execute("UPDATE leases_queue SET state = 'done' WHERE task = 'notify'")
        self.migrate()
        with leasekit.connect(self.address) as db:
            tasks = Tasks(db, keep=0)
            tasks.task(name="notify", queue="hooks")(lambda: None)
            tasks.work()
        self.assertEqual(self.query("SELECT name FROM leases_queue WHERE task = 'notify'"), [])

    def test_attempts_get_their_states(self) -> None:
        self.release = "0.27.0"
        self.load_stopped_dump()
        self.migrate()
        rows = self.query("""
            SELECT attempt_state, owner IS NULL FROM leases_queue
            WHERE name IN ('backoff', 'dead', 'uncounted') ORDER BY name""")
        self.assertEqual(rows, [("ended", True), ("counted", False), ("uncounted", True)])

    def test_reasons_get_their_kinds(self) -> None:
        held_up = "the lease database held it up, and its limit passed"
        reasons = {
            "its worker died": ("worker died", 0),
            "its worker died, says the handler": ("other", 0),
            held_up: ("held up", 0),
            f"{held_up} again; check whether the job locks that database": ("held up", 0),
            "blocked by a lock (wait 1): process 7 has it": ("blocked", 1),
            "blocked by a lock (wait 23): process 7 has it": ("blocked", 23),
            "blocked by a lock (wait 100): process 7 has it": ("blocked", 100),
            "blocked by a lock of the door": ("other", 0),
        }
        self.release = "0.27.0"
        self.load_stopped_dump()
        rows = ", ".join(f"('{reason}', 'open', 0, '{reason}', 'new')" for reason in reasons)
        self.execute(f"INSERT INTO leases_queue (name, state, due, reason, queue) VALUES {rows}")
        with mock.patch.object(migrations, "PAGE_SIZE", 2):
            self.migrate()
        rows = self.query(
            "SELECT reason, reason_kind, lock_waits FROM leases_queue WHERE queue = 'new'"
        )
        self.assertEqual({reason: tuple(rest) for reason, *rest in rows}, reasons)

    def test_every_binding_moves_to_its_column(self) -> None:
        self.release = "0.27.0"
        self.load_stopped_dump()
        before = self.query("SELECT call_id FROM leases_effect ORDER BY name, step")
        with mock.patch.object(migrations, "PAGE_SIZE", 2):
            self.migrate()
        after = self.query("SELECT call_id, binding FROM leases_effect ORDER BY name, step")
        self.assertEqual(
            [(call_id, binding is not None) for call_id, binding in after],
            [(each.partition(" ")[0], " " in each) for (each,) in before],
        )

    def test_damaged_binding_is_kept_and_does_not_prevent_the_migration(self) -> None:
        self.release = "0.27.0"
        self.load_stopped_dump()
        self.execute("UPDATE leases_effect SET call_id = 'id [[1,' WHERE name = 'sent'")
        self.migrate()
        rows = self.query("SELECT call_id, binding FROM leases_effect WHERE name = 'sent'")
        self.assertEqual(rows, [("id", "[[1,")])

    def test_null_that_an_operator_supplied_without_a_mark_can_be_corrected(self) -> None:
        self.release = "0.14.0"
        self.load_stopped_dump()
        self.execute("UPDATE leases_effect SET result = NULL WHERE name = 'resolved'")
        self.migrate()
        leasekit.resolve("resolved", "mail", attempt=1, done="found", db=self.address)
        (step,) = leasekit.status("resolved", db=self.address).jobs[0].details.steps
        self.assertEqual(step.result, "found")

    def test_version_that_is_not_recorded_follows_from_the_columns(self) -> None:
        self.release = "0.27.0"
        self.load_stopped_dump()
        for expected in "from schema version 4", "already has":
            self.execute("DELETE FROM leases_schema")
            status, _, stderr = self.run_in_process("migrate")
            self.assertEqual(status, 0, stderr)
            self.assertIn(expected, stderr)

    def test_installation_id_of_a_concurrent_migration_is_kept(self) -> None:
        self.load_stopped_dump()
        dumps = []

        def migrate() -> None:
            self.migrate()
            dumps.append(self.dump())

        with self.after_version_check(migrate):
            self.migrate()
        self.assertEqual([self.dump()], dumps)


@slow
class RunningJobTest(SchemaTestCase):
    release = "0.27.0"

    def extend_lease(self, name: str) -> None:
        deadline = datetime(2100, 1, 2, 3, 4, 5, tzinfo=UTC).timestamp() * 1000
        self.execute(f"UPDATE lease SET deadline = {deadline:.0f} WHERE resource = '{name}'")

    def test_unexpired_lease_of_a_job_prevents_the_migration(self) -> None:
        for number, (self.release, name) in enumerate(
            [
                ("0.7.0", "dead"),
                ("0.27.0", "dead"),
                ("0.27.0", "uncounted"),
                ("0.28.0", "dead"),
                ("0.28.0", "uncounted"),
            ]
        ):
            if number:
                self.doCleanups()
                self.setUp()
            self.load_stopped_dump()
            self.extend_lease(name)
            before = self.dump()
            expected = f"job {name!r} has a lease, which expires at 2100-01-02 03:04:05 UTC"
            self.assert_fails_in_one_line("migrate", expected=expected)
            self.assertRaisesRegex(LeasesError, expected, self.migrate)
            self.assertEqual(self.dump(), before)

    def test_running_step_of_a_hold_prevents_the_migration(self) -> None:
        for number, self.release in enumerate(["0.27.0", "0.28.0"]):
            if number:
                self.doCleanups()
                self.setUp()
            self.load_stopped_dump()
            self.execute("DELETE FROM leases_queue WHERE name = 'unknown'")  # which leaves a hold
            # A hold that has claimed its expired lease again keeps its fence.
            self.execute("UPDATE lease SET epoch = epoch + 1 WHERE resource = 'unknown'")
            self.extend_lease("unknown")
            before = self.dump()
            expected = "hold 'unknown' is running step 'mail' under a lease, which expires at 2100"
            self.assert_fails_in_one_line("migrate", expected=expected)
            self.assertEqual(self.dump(), before)
            self.execute("UPDATE leases_effect SET state = 'done' WHERE name = 'unknown'")
            self.assert_succeeds("migrate")

    def test_step_that_an_earlier_holder_has_left_open_does_not_prevent_it(self) -> None:
        self.load_stopped_dump()
        self.execute("DELETE FROM leases_queue WHERE name = 'unknown'")
        with leasekit.hold("unknown", db=self.address):
            self.assert_succeeds("migrate")

    def test_lease_is_checked_under_the_lock(self) -> None:
        self.load_stopped_dump()
        with self.after_version_check(lambda: self.extend_lease("dead")):
            self.assertRaisesRegex(LeasesError, "job 'dead'", self.migrate)

    def test_holds_and_completed_jobs_do_not_prevent_it(self) -> None:
        self.load_stopped_dump()
        self.extend_lease("done")
        with (
            leasekit.hold("other", db=self.address),
            leasekit.hold("dead", db=self.address),
            leasekit.hold("uncounted", db=self.address),
        ):
            self.migrate()
        self.assertEqual(self.query("SELECT version FROM leases_schema"), [(VERSION,)])

    def test_reconcile_ends_a_lease_that_prevents_it(self) -> None:
        self.load_stopped_dump()
        self.extend_lease("dead")
        self.assert_succeeds("reconcile")
        self.assert_succeeds("migrate")


@slow
class FirstUseTest(SchemaTestCase):
    """PostgreSQL has the opposite tests."""

    release = "0.27.0"

    def test_each_command_that_changes_the_queue_migrates_it(self) -> None:
        for command in {*QUEUE_COMMANDS} - {*REPORTS}:
            self.setUp()
            self.load_stopped_dump()
            self.assert_succeeds(*command.split())
            self.assertEqual(self.query("SELECT version FROM leases_schema"), [(VERSION,)], command)

    def test_run_once_sees_a_cancelled_job_during_the_migration(self) -> None:
        self.load_stopped_dump()
        with self.after_version_check(self.migrate):
            self.assertEqual(self.run_in_process("run", "--once", "cancelled", "true")[0], 75)

    def test_worker_that_looks_for_its_queue_migrates_it(self) -> None:
        self.load_stopped_dump()
        self.execute("UPDATE leases_queue SET queue = 'a,b' WHERE name = 'done'")
        self.assert_succeeds("work", "--queue", "a,b", "true")

    def test_reports_change_nothing_and_are_told_the_command(self) -> None:
        commands = *REPORTS, "status done", "status --check", "status --json", "status --queue a,b"
        for self.release in "0.7.0", "0.27.0", "0.28.0":
            self.setUp()
            self.load_stopped_dump()
            before = self.db.read_bytes()
            for command in commands:
                self.assert_fails_in_one_line(*command.split(), expected="`leases migrate`")
            for command in "log", "check", "retention":
                self.assert_succeeds(command)
            with leasekit.connect(self.address) as handle:
                for report, db in product([leasekit.status, leasekit.result], [self.db, handle]):
                    self.assertRaisesRegex(LeasesError, "`leases migrate`", report, "done", db=db)
            self.assertEqual(self.db.read_bytes(), before, self.release)

    @requires_leasekit_sql
    def test_add_in_a_transaction_is_told_the_command(self) -> None:
        self.release = "0.28.0"
        self.load_stopped_dump()
        before = self.dump()
        with closing(sqlite3.connect(self.db)) as connection:
            for names in ["a"], ["a", "b"], ["done"]:
                self.assertRaisesRegex(ValueError, "`leases migrate`", sql.add, connection, *names)
            connection.commit()
        self.assertEqual(self.dump(), before)


@slow
class AtomicityTest(SchemaTestCase):
    def test_failed_migration_leaves_the_old_queue_whole(self) -> None:
        self.load_stopped_dump()
        self.execute("CREATE TABLE leases_queue_order (blocks_the_index integer)")
        before = self.dump()
        self.assert_fails_in_one_line("migrate", expected="leases_queue_order")
        self.assertEqual(self.dump(), before)
        self.execute("DROP TABLE leases_queue_order")
        self.assert_succeeds("migrate")

    def test_killed_migration_leaves_the_old_queue_whole(self) -> None:
        self.release = "0.27.0"
        self.load_stopped_dump()
        before = self.dump()
        argv = "migrate", "--db", self.address
        self.assertEqual(self.leases(*argv, program=patched_leases(DIE_BEFORE_COMMIT))[0], 9)
        self.assertEqual(self.dump(), before)
        self.assert_succeeds(*argv)
        self.assert_succeeds("check")

    def test_processes_that_start_at_once_all_succeed(self) -> None:
        self.load_stopped_dump()
        old_names = self.query("SELECT name FROM leases_job")
        program = sys.executable, "-c", ADD_ON_REQUEST
        processes = [self.start(name, program=program) for name in "abc"]
        for process in processes:
            self.assertEqual(process.stdout.readline(), "ready\n")
        for process in processes:
            print(file=process.stdin, flush=True)
        for process in processes:
            self.assertEqual(process.communicate(timeout=TIMEOUT_SECONDS), ("", ""))
        names = self.query("SELECT name FROM leases_queue")
        self.assertCountEqual(names, [*old_names, ("a",), ("b",), ("c",)])

    def test_queue_that_was_created_during_the_wait_for_the_lock_is_kept(self) -> None:
        with self.after_version_check(lambda: leasekit.add("a", payload=1, db=self.address)):
            leasekit.add("b", payload=2, db=self.address)
        rows = self.query("SELECT name, payload FROM leases_queue ORDER BY number")
        self.assertEqual(rows, [("a", "1"), ("b", "2")])


class ReadOnlyTest(SchemaTestCase):
    def assert_repairs_keep_the_version(self, table: str) -> None:
        self.load_stopped_dump()
        tables, jobs = self.tables(), self.dump()[table]
        self.assertEqual(self.assert_succeeds("run", "other", "echo", "ran"), "ran\n")
        self.assert_succeeds("check")
        # The checks must also find damage in the old table.
        self.execute("DELETE FROM lease WHERE resource = 'dead'")
        status, stdout, _ = self.run_in_process("check")
        self.assertEqual(status, 1)
        self.assertIn("'dead'", stdout)
        self.assert_succeeds("reconcile")
        self.assert_succeeds("check")
        # `run` records its history, which is independent of the queue's version.
        self.assertEqual(set(self.tables()), {*tables, *HISTORY_TABLES})
        self.assertEqual(self.dump()[table], jobs)

    @slow
    def test_holds_and_repairs_do_not_migrate_the_first_version(self) -> None:
        self.assert_repairs_keep_the_version("leases_job")

    @slow
    def test_holds_and_repairs_do_not_migrate_the_fourth_version(self) -> None:
        self.release = "0.27.0"
        self.assert_repairs_keep_the_version("leases_queue")

    @slow
    def test_commands_do_not_change_a_new_queue(self) -> None:
        self.write_new_queue()
        jobs = self.dump()["leases_queue"]
        report = json.loads(self.assert_succeeds("status", "--json", "--done"))
        self.assertCountEqual([job["name"] for job in report["jobs"]], [job[1] for job in jobs])
        self.assertEqual(json.loads(self.assert_succeeds("result", "done")), {"out": "é"})
        self.assertEqual(self.run_in_process("run", "--once", "cancelled", "true")[0], 75)
        for command in "check", "reconcile", "migrate":
            self.assert_succeeds(command)
        self.assertEqual(self.dump()["leases_queue"], jobs)

    def assert_copies_are_equal(self, original: Path) -> None:
        before = self.dump()
        for subcommand in "salvage", "backup":
            self.assert_succeeds(subcommand, f"{subcommand}.db")
            self.assert_succeeds("check", "--db", f"{subcommand}.db")
        for path in original, self.folder / "salvage.db", self.folder / "backup.db":
            with mock.patch.object(self, "db", path):
                copy = self.dump()
            # `backup` takes leases, and records them in the history.
            added = {*HISTORY_TABLES, "leases_salvaged"}  # that one for the completed hold
            self.assertEqual({*copy, *added}, {*before, *added})
            for table in before.keys() - {"lease", "sink", "leases_event"}:
                self.assertEqual(copy[table], before[table], path.name)
            events = before.get("leases_event", [])
            self.assertEqual(copy.get("leases_event", [])[: len(events)], events)

    @slow
    @sqlite_only
    def test_backup_and_salvage_keep_an_old_queue_unmigrated(self) -> None:
        for self.release in "9fd2f36", "0.27.0":
            self.setUp()
            self.load_stopped_dump()
            self.assert_copies_are_equal(self.db)
            for copy in "salvage.db", "backup.db":
                self.assert_succeeds("add", "--db", copy, "new")

    @slow
    @sqlite_only
    def test_backup_and_salvage_keep_payloads_and_results(self) -> None:
        self.write_new_queue()
        leasekit.add("later", queue="other", priority=3, delay=600, db=self.address)
        self.assert_copies_are_equal(self.db)
        self.assertEqual(leasekit.result("done", db=self.folder / "salvage.db"), {"out": "é"})

    @sqlite_only
    def test_salvage_copies_the_jobs_if_the_version_is_unreadable(self) -> None:
        self.write_new_queue()
        ((page, size),) = self.query(
            "SELECT rootpage, page_size FROM sqlite_master, pragma_page_size "
            "WHERE name = 'leases_schema'"
        )
        with self.db.open("r+b") as file:
            file.seek((page - 1) * size)
            file.write(bytes(size))
        self.assert_succeeds("salvage", "new.db")
        self.assert_succeeds("add", "--db", "new.db", "new")
        self.assertEqual(leasekit.result("done", db=self.folder / "new.db"), {"out": "é"})


class NewerSchemaTest(SchemaTestCase):
    def raise_version(self) -> None:
        self.execute("UPDATE leases_schema SET version = version + 1")

    def assert_commands_are_refused(self, *commands: str) -> None:
        self.write_new_queue()
        self.raise_version()
        before = self.dump()
        for command in commands:
            with self.subTest(command):
                self.assert_fails_in_one_line(*command.split(), expected="schema version")
                self.assertEqual(self.dump(), before)

    @slow
    def test_commands_are_refused(self) -> None:
        self.assert_commands_are_refused(
            "migrate",
            "add new",
            "work echo ran",
            "result done",
            "status",
            "cancel waiting",
            "retry cancelled",
            "retry --all",
            "forget done",
            "forget --before 0",
            "check",
            "reconcile",
        )
        # This one takes its lease before it reads the queue.
        argv = "run", "--once", "waiting", "echo", "ran"
        self.assert_fails_in_one_line(*argv, expected="schema version")

    @sqlite_only
    def test_backup_and_salvage_are_refused(self) -> None:
        self.assert_commands_are_refused("backup copy.db", "salvage copy.db")
        self.assertFalse(self.db.with_name("copy.db").exists())

    def test_older_backup_that_was_restored_over_the_tables_is_refused(self) -> None:
        self.write_new_queue()
        self.execute("INSERT INTO leases_schema VALUES (4)")
        for command in "migrate", "check", "status", "add new":
            self.assert_fails_in_one_line(*command.split(), expected="into an empty database")

    def test_functions_raise_schema_too_new(self) -> None:
        self.write_new_queue()
        self.raise_version()
        for name in "add", "result", "status", "cancel", "retry", "forget":
            with self.subTest(name), self.assertRaises(SchemaTooNew):
                getattr(leasekit, name)("waiting", db=self.address)
        self.assertRaises(SchemaTooNew, leasekit.work, self.fail, db=self.address)

    def test_newer_queue_that_was_created_during_the_wait_for_the_lock_is_refused(self) -> None:
        def create_newer_queue() -> None:
            self.migrate()
            self.raise_version()

        with self.after_version_check(create_newer_queue):
            self.assertRaises(SchemaTooNew, leasekit.add, "a", db=self.address)
        self.assertEqual(self.dump()["leases_queue"], [])

    def test_running_worker_stops_at_its_next_claim(self) -> None:
        leasekit.add("a", "b", db=self.address)
        with self.assertRaises(SchemaTooNew):
            leasekit.work(lambda held: self.raise_version(), db=self.address)
        self.assertEqual(self.query("SELECT resource FROM lease"), [("a",)])
        self.assertEqual(self.query("SELECT name FROM leases_queue WHERE attempts > 0"), [("a",)])
        self.assertEqual(self.query("SELECT DISTINCT state FROM leases_queue"), [("open",)])

    def test_running_worker_does_not_record_its_last_job(self) -> None:
        leasekit.add("a", db=self.address)
        with self.assertRaises(SchemaTooNew):
            leasekit.work(lambda held: self.raise_version(), db=self.address)
        self.assertEqual(self.query("SELECT state FROM leases_queue"), [("open",)])


class UnknownStateTest(SchemaTestCase):
    def assert_unknown_state_is_supported(self, name: str) -> None:
        self.execute(f"UPDATE leases_queue SET state = 'unknown' WHERE name = '{name}'")
        self.assertRegex(self.assert_succeeds("status"), f"{name} +unknown")
        self.assertEqual(leasekit.status(db=self.address).counts["unknown"], 1)
        self.assertEqual(self.run_in_process("result", name)[0], 75)
        self.assertEqual(self.run_in_process("forget", name)[0], 2)
        self.assert_succeeds("check")
        with self.assertRaisesRegex(Exception, "(?i)check constraint"):
            self.execute("UPDATE leases_queue SET state = 'misspelled'")

    @slow
    def test_migrated_queue_allows_it(self) -> None:
        self.load_stopped_dump()
        self.migrate()
        self.assert_unknown_state_is_supported("backoff")

    @slow
    def test_new_queue_allows_it_and_no_worker_runs_the_job(self) -> None:
        self.write_new_queue()
        self.assert_unknown_state_is_supported("waiting")
        leasekit.work(self.fail, attempts=1, db=self.address)
        self.assertEqual(leasekit.status("waiting", db=self.address).jobs[0].state, "unknown")

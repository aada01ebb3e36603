"""Migrate queues that earlier releases wrote, and refuse those of later releases."""

import json
import sqlite3
import sys
from pathlib import Path
from typing import Final
from unittest import mock

import leasekit
from leasekit import SchemaTooNew
from leasekit.backends.urls import locate
from leasekit.records.events.sql import TABLES as HISTORY_TABLES
from leasekit.records.jobs import schema
from tests.records.support import SchemaTestCase
from tests.support.commands import TIMEOUT_SECONDS, patched_leases
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

ADD_ON_REQUEST: Final = """
import sys
from leasekit import add
print("ready", flush=True)
sys.stdin.readline()
add(sys.argv[1], payload=1)"""
DIE_BEFORE_COMMIT: Final = """
import os
from leasekit.backends.sqlite.backend import SQLiteTransaction
def change_then_die(transaction, statements, change=SQLiteTransaction.change_schema):
    change(transaction, statements)
    os._exit(9)
SQLiteTransaction.change_schema = change_then_die"""


@slow
class RowsTest(SchemaTestCase):
    def test_every_row_survives(self) -> None:
        for number, self.release in enumerate(("9fd2f36", "0.7.0", "0.12.0", "0.13.0")):
            if number:
                self.setUp()
            self.load_dump()
            before = self.dump()
            self.migrate()
            after = self.dump()
            old_jobs = before.pop("leases_queue", None) or before["leases_job"]
            self.assertEqual([job[: len(old_jobs[0])] for job in after["leases_queue"]], old_jobs)
            for table in before.keys() - {"leases_job", "leases_schema"}:
                self.assertEqual(after[table], before[table], self.release)

    def test_installation_id_of_a_concurrent_migration_is_kept(self) -> None:
        self.load_dump()
        dumps = []

        def migrate() -> None:
            self.migrate()
            dumps.append(self.dump())

        with self.after_version_check(migrate):
            self.migrate()
        self.assertEqual([self.dump()], dumps)


@slow
class AtomicityTest(SchemaTestCase):
    def test_failed_migration_leaves_the_old_queue_whole(self) -> None:
        self.load_dump()
        self.execute("CREATE TABLE leases_queue_order (blocks_the_index integer)")
        before = self.dump()
        self.assert_fails_in_one_line("add", "new", expected="leases_queue_order")
        self.assertEqual(self.dump(), before)
        self.execute("DROP TABLE leases_queue_order")
        self.assert_succeeds("add", "new")

    @sqlite_only
    def test_killed_migration_leaves_the_old_queue_whole(self) -> None:
        self.load_dump()
        before = self.dump()
        argv = "add", "--db", str(self.db), "new"
        self.assertEqual(self.leases(*argv, program=patched_leases(DIE_BEFORE_COMMIT))[0], 9)
        self.assertEqual(self.dump(), before)
        self.assert_succeeds(*argv)
        self.assert_succeeds("check")

    def test_processes_that_start_at_once_all_succeed(self) -> None:
        self.load_dump()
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
    def assert_commands_keep_the_queue(self, table: str, result: object) -> None:
        tables, jobs = self.tables(), self.dump()[table]
        report = json.loads(self.assert_succeeds("status", "--json", "--done"))
        self.assertCountEqual([job["name"] for job in report["jobs"]], [job[1] for job in jobs])
        self.assertIn("cancelled", self.assert_succeeds("status", "--queue", "default"))
        self.assertNotIn("cancelled", self.assert_succeeds("status", "--queue", "other"))
        self.assertEqual(json.loads(self.assert_succeeds("result", "done")), result)
        self.assertEqual(self.run_in_process("result", "cancelled")[0], 123)
        self.assertEqual(self.run_in_process("run", "--once", "cancelled", "true")[0], 75)
        self.assertEqual(self.assert_succeeds("run", "--once", "done", "echo", "ran"), "")
        self.assertEqual(self.assert_succeeds("run", "--once", "other", "echo", "ran"), "ran\n")
        self.assert_succeeds("check")
        self.assert_succeeds("reconcile")
        # `run` records its history, which is independent of the queue's version.
        self.assertEqual(set(self.tables()), {*tables, *HISTORY_TABLES})
        self.assertEqual(self.dump()[table], jobs)

    @slow
    def test_commands_do_not_migrate_an_old_queue(self) -> None:
        self.load_dump()
        self.assert_commands_keep_the_queue("leases_job", None)
        # The checks must also find damage in the old table.
        self.execute("DELETE FROM lease WHERE resource = 'dead'")
        status, stdout, _ = self.run_in_process("check")
        self.assertEqual(status, 1)
        self.assertIn("'dead'", stdout)
        self.assert_succeeds("reconcile")
        self.assert_succeeds("check")

    @slow
    def test_commands_do_not_change_a_new_queue(self) -> None:
        self.write_new_queue()
        self.assert_commands_keep_the_queue("leases_queue", {"out": "é"})

    def assert_copies_are_equal(self, original: Path) -> None:
        before = self.dump()
        for subcommand in "salvage", "backup":
            self.assert_succeeds(subcommand, f"{subcommand}.db")
            self.assert_succeeds("check", "--db", f"{subcommand}.db")
        for path in original, self.folder / "salvage.db", self.folder / "backup.db":
            with mock.patch.object(self, "db", path):
                copy = self.dump()
            # `backup` takes leases, and records them in the history.
            self.assertEqual({*copy, *HISTORY_TABLES}, {*before, *HISTORY_TABLES})
            for table in before.keys() - {"lease", "sink", "leases_event"}:
                self.assertEqual(copy[table], before[table], path.name)
            events = before.get("leases_event", [])
            self.assertEqual(copy.get("leases_event", [])[: len(events)], events)

    @slow
    @sqlite_only
    def test_backup_and_salvage_keep_an_old_queue_unmigrated(self) -> None:
        self.load_dump()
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

    def run_during_migration(self, *argv: str) -> tuple[int, str, str]:
        self.load_dump()
        with self.after_version_check(self.migrate):
            return self.run_in_process(*argv)

    @slow
    def test_status_succeeds_during_the_migration(self) -> None:
        status, stdout, _ = self.run_during_migration("status")
        self.assertEqual(status, 0)
        self.assertIn("z waiting", stdout)

    def test_error_of_a_query_is_not_taken_for_a_migration(self) -> None:
        self.write_new_queue()
        read = mock.Mock(side_effect=[sqlite3.OperationalError("disk I/O error"), "other rows"])
        with self.assertRaises(sqlite3.OperationalError):
            schema.read_any_version(locate(self.address), read)

    @slow
    def test_result_succeeds_during_the_migration(self) -> None:
        self.assertEqual(self.run_during_migration("result", "done"), (0, "null\n", ""))

    @slow
    def test_run_once_sees_a_cancelled_job_during_the_migration(self) -> None:
        self.assertEqual(self.run_during_migration("run", "--once", "cancelled", "true")[0], 75)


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
        self.load_dump()
        self.migrate()
        self.assert_unknown_state_is_supported("backoff")

    @slow
    def test_new_queue_allows_it_and_no_worker_runs_the_job(self) -> None:
        self.write_new_queue()
        self.assert_unknown_state_is_supported("waiting")
        leasekit.work(self.fail, attempts=1, db=self.address)
        self.assertEqual(leasekit.status("waiting", db=self.address).jobs[0].state, "unknown")

"""`leases check`, its recovery steps, and how other subcommands treat a damaged database."""

import re
import sqlite3
import sys
import time
from contextlib import closing
from unittest import mock

from leasekit.cli.commands import backup
from leasekit.cli.recovery import integrity
from leases import LARGEST, FencedSink, LeaseTable, take_over
from tests.cli.databases import PAGE_SIZE, DatabaseTestCase
from tests.cli.support import NO_DAMAGE
from tests.support.slow import slow
from tests.support.wal_files import remove_kept_files


class HealthyTest(DatabaseTestCase):
    @slow
    def test_passes_after_each_subcommand_and_changes_no_file(self):
        (self.folder / "plan").write_text("text")
        for command in (
            "add a b",
            "cancel b",
            "work --attempts 1 false",
            "cancel a",
            "retry a",
            "work true",
            "run c --once true",
            "forget a b c",
            "add a",
            "edit plan true",
            "backup copy.db",
            "reconcile",
        ):
            self.assertIn(self.run_in_process(*command.split())[0], (0, 123), command)
            before = self.files()
            self.assertEqual(self.run_in_process("check"), NO_DAMAGE, command)
            self.assertEqual(self.files(), before)
        self.assertEqual(self.run_in_process("check", "-q"), (0, "", ""))

    @slow
    def test_library_use_needs_no_sink_seal_or_write(self):
        with LeaseTable(self.db) as table:
            table.complete(table.claim("a", "A", now=0, ttl=1), "done", now=0)
            self.assertEqual(self.run_in_process("check"), NO_DAMAGE)
            take_over(table, FencedSink(table), "b", "A", now=0, ttl=1)
            table.claim("b", "B", now=1, ttl=1)
            with table.together():
                self.assertEqual(self.leases("check"), NO_DAMAGE)

    def test_fence_of_another_lease_is_not_damage(self):
        with FencedSink(self.db) as sink:
            sink.seal("document", 7)
            self.assertEqual(self.run_in_process("check"), NO_DAMAGE)
            self.populate()
            self.assertRegex(self.run_in_process("check")[1], r"^note: .*\n  'document': .*\nok: ")
            self.run_in_process("reconcile")
            sink.seal("document", 5000)
            self.assertEqual(self.run_in_process("check", "-q"), (0, "", ""))

    def test_completed_and_exhausted_resources_are_not_damage(self):
        self.populate()
        self.run_in_process("run", "done", "--once", "true")
        with FencedSink(self.db) as sink:
            sink.seal("done", 9)
            sink.seal("name0000", LARGEST)
        self.assertEqual(self.run_in_process("check")[0], 0)

    def test_application_functions_and_collations_do_not_prevent_the_check(self):
        for expression in "custom(x)", "x COLLATE custom":
            self.populate()
            self.execute(f"CREATE TABLE app (x); CREATE INDEX i ON app ({expression})")
            exit_status, stdout, _ = self.run_in_process("check")
            self.assertEqual(exit_status, 0)
            if sqlite3.sqlite_version_info < (3, 33):
                self.assertIn("requires SQLite 3.33", stdout)
            else:
                self.corrupt_index()
                self.assert_damaged("missing from index")
            self.db.unlink()

    def test_all_checks_read_one_snapshot(self):
        self.populate()

        def write(*_):
            self.execute("UPDATE sink SET fence = 9")

        with LeaseTable(self.db):
            with mock.patch.object(integrity, "_check_constraints", write):
                self.assertEqual(self.run_in_process("check"), NO_DAMAGE)
            self.assertEqual(self.run_in_process("check")[0], 1)  # the change is only in the WAL

    def test_unlocked_read_is_repeated_if_a_writer_appears(self):
        self.populate()
        remove_kept_files(self.db)  # beside a WAL, the first read takes locks too
        original = integrity._check_constraints

        def torn_read(*_):
            integrity._check_constraints = original
            self.populate(500)
            return ["torn read"]

        with mock.patch.object(integrity, "_check_constraints", torn_read):
            self.assertEqual(self.run_in_process("check"), NO_DAMAGE)


class UnavailableTest(DatabaseTestCase):
    def test_read_error_during_the_integrity_check_does_not_pass(self):
        self.populate()
        with self.failing_read(f"integrity_check({integrity.MAX_EXAMPLES})"):
            self.assert_refused("check", message="disk I/O error")

    def test_missing_database_is_not_created(self):
        self.assert_refused("check", message="no such database")
        self.assert_refused("salvage", "new.db", message="no such database")

    def test_unrelated_database_is_not_ok(self):
        self.execute("CREATE TABLE other (x)")
        self.assert_refused("check", message="no lease tables")

    def test_wal_of_an_empty_file_is_kept(self):
        self.db.touch()
        (self.folder / "jobs.db-wal").write_text("recent commits")
        self.assert_refused("check", message="no lease tables")
        self.assert_refused("salvage", "new.db", message="is empty")

    def test_locked_database_is_not_damaged(self):
        self.populate()
        with closing(sqlite3.connect(self.db)) as writer:
            writer.executescript("PRAGMA journal_mode = DELETE; BEGIN EXCLUSIVE; DELETE FROM sink")
            with mock.patch("leasekit.backends.sqlite.backend.BUSY_TIMEOUT_SECONDS", 0):
                self.assert_refused("check", message="locked")


class DamageTest(DatabaseTestCase):
    def setUp(self):
        super().setUp()
        self.populate()
        self.run_in_process("backup", "copy.db")

    def test_unreadable_file_is_reported(self):
        data = self.db.read_bytes()
        for damaged in data[:-PAGE_SIZE], b"x" + data[1:], data.replace(b"TABLE", b"TA\xffLE"):
            self.db.write_bytes(damaged)
            self.assert_damaged("integrity check failed")

    def test_constraint_violation_is_reported(self):
        self.execute("PRAGMA ignore_check_constraints = ON; UPDATE sink SET epoch = 9")
        self.assert_damaged("CHECK constraint failed in sink")

    def test_lost_claim_is_repaired_by_reconcile(self):
        self.execute("UPDATE sink SET fence = 2")
        self.assertNotIn("salvage", self.assert_damaged("'name0000': fence 2, lease epoch 1"))
        self.assert_refused("backup", "copy.db", message="damaged")
        self.run_in_process("reconcile")
        self.assertEqual(self.run_in_process("check"), NO_DAMAGE)

    @slow
    def test_lost_attempt_is_repaired_by_reconcile(self):
        self.run_in_process("add", "job")
        self.run_in_process("work", "--attempts", "1", "false")
        for script in "DELETE FROM sink", "DELETE FROM lease", "DELETE FROM lease;DELETE FROM sink":
            self.execute(script)
            self.assert_damaged("'job': attempt epoch 1")
            self.assert_refused("reconcile", "--margin", "0", message="margin", status=2)
            self.run_in_process("reconcile")
            self.assertEqual(self.run_in_process("check"), NO_DAMAGE)

    @slow
    def test_output_is_bounded_and_escaped(self):
        self.populate(200)
        self.run_in_process("run", "\x1b[2J\n\u00e9" + "x" * 5000, "true")
        self.execute("UPDATE sink SET fence = 2")
        self.environment["PYTHONIOENCODING"] = "ascii"
        output = self.leases("check")[1]
        self.assertIn(": 203\n  '\\x1b[2J\\n\\xe9x", output)
        self.assertLess(len(output), 1000)

    def test_sqlite_messages_are_escaped(self):
        self.execute("CREATE TABLE t (x); CREATE INDEX '\x1b' ON t (x); INSERT INTO t SELECT 'old'")
        self.replace_bytes("t", b"old", b"new")
        self.assert_damaged("index \\x1b")

    def test_backup_and_reconcile_do_not_touch_a_corrupt_file(self):
        self.corrupt_index()
        self.assert_refused("backup", "copy.db", message="leases check")
        self.assert_refused("reconcile", message="leases check")

    def test_emptied_database_does_not_replace_a_backup(self):
        self.db.write_bytes(b"")
        self.assert_refused("backup", "copy.db", message="no lease tables")

    def test_damage_during_a_backup_keeps_the_previous_one(self):
        before = self.files()["copy.db"]
        original = backup._copy

        def damage_and_copy(*arguments):
            self.execute("UPDATE sink SET fence = 9 WHERE resource = 'name0000'")
            original(*arguments)

        with mock.patch.object(backup, "_copy", damage_and_copy):
            self.assertEqual(self.run_in_process("backup", "copy.db")[0], 125)
        self.assertEqual(self.files()["copy.db"], before)

    def recover(self, omit):
        """Run the commands that `check` prints, except for one of the two alternatives."""
        started_ms = time.time_ns() // 1_000_000
        self.corrupt_index()
        commands = re.findall(r"(?m)^ {7}(.*)", self.assert_damaged("missing from index"))
        script = "\n".join(command for command in commands if omit not in command)
        script = f"cd /; BACKUP=copy.db\n{script}"
        script = f'leases() {{ "{sys.executable}" -m leasekit "$@"; }}\n{script}'
        self.assertEqual(self.leases(script, program=("sh", "-c"))[0], 0)
        self.assertEqual(self.run_in_process("check"), NO_DAMAGE)
        is_raised = f"SELECT epoch >= {started_ms} FROM lease WHERE owner='worker'"
        self.assertEqual(self.query(is_raised), [(True,)] * 3)

    @slow
    def test_printed_steps_work_with_a_backup(self):
        self.recover(omit="salvage")

    @slow
    def test_printed_steps_work_without_a_backup(self):
        self.recover(omit="BACKUP")

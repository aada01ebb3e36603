"""`leases backup` copies a database in use, and overwrites only an older backup."""

import os
import sqlite3
import unittest
from contextlib import closing

from leases import LeaseTable
from tests.support.commands import TIMEOUT_SECONDS, CommandTest, patched_leases
from tests.support.slow import slow
from tests.support.wal_files import list_files, remove_kept_files


class BackupTest(CommandTest):
    def setUp(self) -> None:
        super().setUp()
        self.run_in_process("run", "a", "--once", "true")
        self.copy = self.folder / "copy.db"

    @slow
    def test_backup_of_an_open_database_is_complete(self) -> None:
        self.db.chmod(0o640)
        with LeaseTable(self.db) as table:
            for name in "b", "c":
                table.claim(name, "B", now=0, ttl=1)
                self.assertEqual(self.leases("backup", "copy.db"), (0, "", ""))
                with closing(sqlite3.connect(self.copy)) as connection:
                    cursor = connection.execute(
                        "SELECT epoch FROM lease WHERE resource = ?", (name,)
                    )
                    self.assertEqual(cursor.fetchall(), [(1,)])
                remove_kept_files(self.copy)
        self.assertEqual(self.copy.stat().st_mode & 0o777, 0o640)
        self.assertEqual(list_files(self.folder), ["copy.db", "jobs.db"])

    @unittest.skipUnless(os.name == "posix", "requires POSIX")
    def test_replaced_backup_is_no_more_accessible_than_before_or_than_the_database(self) -> None:
        self.db.chmod(0o640)
        for before, after in (0o666, 0o640), (0o600, 0o600):
            self.copy.touch()
            self.copy.chmod(before)
            self.assertEqual(self.run_in_process("backup", str(self.copy))[0], 0)
            self.assertEqual(self.copy.stat().st_mode & 0o777, after)

    @unittest.skipUnless(os.name == "posix" and os.geteuid() == 0, "requires root")
    def test_backup_of_another_group_gives_that_group_no_access(self) -> None:
        self.db.chmod(0o640)
        self.copy.touch(0o640)
        os.chown(self.copy, -1, self.db.stat().st_gid + 1)
        self.assertEqual(self.run_in_process("backup", str(self.copy))[0], 0)
        self.assertEqual(self.copy.stat().st_mode & 0o777, 0o600)

    def test_only_a_previous_backup_is_overwritten(self) -> None:
        os.link(self.db, self.folder / "hard.db")
        (self.folder / "soft.db").symlink_to("jobs.db")
        (self.folder / "report.md").write_text("All is well.")
        rows = self.query("SELECT * FROM lease")
        with LeaseTable(self.folder / "other.db"):
            for name, expected in {
                "jobs.db": 2,
                "./hard.db": 2,
                "soft.db": 2,
                "jobs.db-wal": 2,
                "report.md": 125,
                "other.db": 125,
                "no folder/copy.db": 125,
            }.items():
                status, _, stderr = self.run_in_process("backup", name)
                self.assertEqual((status, stderr.count("\n")), (expected, 1), stderr)
        self.assertEqual(self.query("SELECT * FROM lease"), rows)
        self.assertEqual((self.folder / "report.md").read_text(), "All is well.")

    @slow
    def test_stale_backup_does_not_replace_a_newer_one(self) -> None:
        pause_after_copy = """
from leasekit.cli.commands import backup
def copy_then_pause(database, file, copy=backup._copy):
    copy(database, file)
    print("copied", flush=True)
    input()
backup._copy = copy_then_pause"""
        program = patched_leases(pause_after_copy)
        older = self.start("backup", "copy.db", program=program)
        self.assertEqual(older.stdout.readline(), "copied\n")
        status, _, stderr = self.run_in_process("backup", "copy.db")
        self.assertEqual(status, 75)
        self.assertRegex(stderr, "^leases: .*copy.db' is held by .*\n$")
        with closing(sqlite3.connect(self.db)) as connection, connection:
            connection.execute("UPDATE lease SET deadline = 0 WHERE result IS NULL")
        self.assertEqual(self.run_in_process("backup", "copy.db"), (0, "", ""))
        newer = self.copy.read_bytes()
        stderr = older.communicate("\n", TIMEOUT_SECONDS)[1]
        self.assertEqual((older.returncode, stderr.count("\n")), (76, 1))
        self.assertEqual(self.copy.read_bytes(), newer)

    def test_damaged_database_does_not_replace_the_last_backup(self) -> None:
        self.run_in_process("backup", "copy.db")
        before = self.copy.read_bytes()
        with closing(sqlite3.connect(self.db)) as connection:
            connection.execute("CREATE TABLE ballast (text)")
            connection.execute("INSERT INTO ballast VALUES (?)", ("heavy" * 10_000,))
            connection.commit()
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            (page_size,) = connection.execute("PRAGMA page_size").fetchone()
        with self.db.open("r+b") as file:
            file.seek(-2 * page_size, os.SEEK_END)
            file.write(b"\xff" * 2 * page_size)
        status, _, stderr = self.run_in_process("backup", "copy.db")
        self.assertEqual((status, stderr.count("\n")), (125, 1))
        self.assertEqual(self.copy.read_bytes(), before)

    def test_missing_database_is_not_created(self) -> None:
        self.db.unlink()
        for argv in ("backup", "copy.db"), ("reconcile",):
            status, _, stderr = self.run_in_process(*argv)
            self.assertEqual((status, self.db.exists()), (125, False))
            self.assertIn(str(self.db), stderr)

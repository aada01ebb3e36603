"""On a shared file system, work is refused, but reports, repairs and users' tests still run."""

import io
import os
import shutil
import sqlite3
import sys
import unittest
from contextlib import redirect_stderr
from unittest import mock

from leasekit import add, connect, status
from leasekit.testing import check_replay, run_job
from leases import LeaseTable
from tests.cli.support import NO_DAMAGE
from tests.support.commands import CommandTest
from tests.support.core import mounted_as

RISK = "is on nfs4.*LEASES_ONE_MOUNT=1"


@unittest.skipUnless(sys.platform == "linux", "only Linux reports the type of a file system")
class SharedMountTest(CommandTest):
    def setUp(self):
        super().setUp()
        add("job", db=self.db)
        self.environment["LEASES_ONE_MOUNT"] = ""
        mount = mounted_as("nfs4", self.folder)
        mount.__enter__()
        self.addCleanup(mount.__exit__, None, None, None)

    def test_work_is_refused(self):
        self.assertRaisesRegex(sqlite3.OperationalError, RISK, add, "other", db=self.db)
        code, _, errors = self.run_in_process("add", "other")
        self.assertEqual(code, 125)
        self.assertRegex(errors, RISK)

    def test_status_works(self):
        self.assertIn("job", self.run_in_process("status")[1])
        with connect(self.db) as db:
            self.assertEqual([job.name for job in status(db=db).jobs], ["job"])

    def test_readers_change_no_file_whose_locks_they_cannot_see(self):
        (view := self.folder / "view").mkdir()
        with mock.patch.dict(os.environ, LEASES_ONE_MOUNT="1"), LeaseTable(self.db) as table:
            table.advance("only in the WAL", 1)
            for file in self.folder.glob("jobs.db*"):
                shutil.copy(file, view)
        for file in view.iterdir():
            os.utime(file, (0, 0))
        for command in ["status"], ["check"], ["backup", "copy.db"], ["salvage", "new.db"]:
            self.assertEqual(self.run_in_process(*command, "--db", "view/jobs.db")[0], 0)
            self.assertEqual([file.stat().st_mtime for file in view.iterdir()], [0] * 3, command)
        self.db = self.folder / "copy.db"
        self.assertEqual(self.query("SELECT resource FROM lease"), [("only in the WAL",)])

    def test_temporary_databases_are_accepted(self):
        self.assertEqual(run_job(lambda held: 1), 1)
        check_replay(lambda held: None)
        self.assertRaisesRegex(sqlite3.OperationalError, RISK, add, "other", db=self.db)

    def test_check_notes_the_mount_on_standard_error(self):
        code, output, errors = self.run_in_process("check")
        self.assertEqual((code, output), NO_DAMAGE[:2])
        self.assertRegex(errors, f"^leases: note: .*{RISK}")
        self.assertEqual(self.run_in_process("check", "-q"), (0, "", ""))

    def test_salvage_warns_of_its_new_database_but_backup_does_not(self):
        self.assertEqual(self.run_in_process("backup", "copy.db"), (0, "", ""))
        code, _, errors = self.run_in_process("salvage", "-q", "new.db")
        self.assertEqual(code, 0)
        self.assertRegex(errors, RISK)


class HardLinkTest(CommandTest):
    def test_check_notes_a_second_name_on_standard_error(self):
        add("job", db=self.db)
        os.link(self.db, self.folder / "backup.db")
        code, output, errors = self.run_in_process("check")
        self.assertEqual((code, output), NO_DAMAGE[:2])
        self.assertIn("hard link", errors)
        with redirect_stderr(io.StringIO()):  # which has no encoding
            self.assertEqual(self.run_in_process("check")[0], 0)

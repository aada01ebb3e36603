"""Storage on which an epoch can be granted twice is reported, and never refused."""

import io
import logging
import os
import sys
import threading
import unittest
from contextlib import redirect_stderr
from unittest import mock

from leasekit import add, connect, status
from leasekit.backends import storage_risks
from leasekit.libc import file_system_type
from leasekit.testing import check_replay, explore, run_job
from tests.cli.support import NO_DAMAGE
from tests.support.commands import CommandTest
from tests.support.slow import slow

FUSE, NFS, LUSTRE, EXT4 = 0x65735546, 0x6969, 0x0BD00BD0, 0xEF53
RISK = "is on FUSE.*if another machine or mount also opens it.*named volume"


@unittest.skipUnless(sys.platform == "linux", "only Linux reports the type of a file system")
class SharedMountTest(CommandTest):
    def setUp(self):
        super().setUp()
        self.statfs = mock.Mock(return_value=FUSE)
        patch = mock.patch.multiple(
            storage_risks, file_system_type=self.statfs, _first_warning=threading.Lock()
        )
        patch.start()
        self.addCleanup(patch.stop)

    def assert_silent(self):
        return self.assertNoLogs("leasekit", logging.WARNING)

    def test_only_the_first_new_database_is_logged(self):
        with self.assertLogs("leasekit", logging.WARNING) as logs:
            add("job", db=self.db)
            add("job", db=self.folder / "second.db")
        (message,) = logs.output
        self.assertRegex(message, f"jobs.db' {RISK}")
        self.assertEqual(len(status(db=self.db).jobs), 1)

    def test_command_prints_the_warning_for_an_empty_file(self):
        self.db.touch()
        with self.assert_silent():
            code, output, errors = self.run_in_process("add", "job")
        self.assertEqual((code, output), (0, ""))
        self.assertRegex(errors, f"^leases: .*{RISK}.*\n$")

    def test_local_disk_and_existing_database_get_no_warning(self):
        with self.assert_silent():
            self.statfs.return_value = EXT4
            add("first", db=self.db)
            self.assertEqual(self.run_in_process("check"), NO_DAMAGE)
            self.statfs.return_value = FUSE
            add("second", db=self.db)

    def test_target_of_a_symbolic_link_decides(self):
        (shared := self.folder / "shared").mkdir()
        self.db.symlink_to(shared / "jobs.db")
        self.statfs.side_effect = lambda path: NFS if path == str(shared) else EXT4
        self.assertIn("is on NFS", self.run_in_process("add", "job")[2])

    def test_cluster_file_system_gets_the_warning(self):
        self.statfs.return_value = LUSTRE
        self.assertIn("is on Lustre", self.run_in_process("add", "job")[2])

    def test_9p_is_recognized_although_statfs_reports_the_servers_type(self):
        self.statfs.side_effect = file_system_type
        device = self.folder.stat().st_dev
        mounts = self.folder / "mountinfo"
        mounts.write_text(f"2 1 {os.major(device)}:{os.minor(device)} / /mnt rw - 9p host rw\n")
        with mock.patch("leasekit.mounts.MOUNTINFO", mounts):
            self.assertIn("is on 9p", self.run_in_process("add", "job")[2])

    def test_missing_or_forbidden_ctypes_is_ignored(self):
        self.statfs.side_effect = file_system_type
        forbidden = mock.Mock(**{"CDLL.side_effect": RuntimeError("an audit hook forbids it")})
        for name, ctypes in ("missing.db", None), ("forbidden.db", forbidden):
            self.environment["LEASES_DB"] = str(self.folder / name)
            with mock.patch.dict(sys.modules, ctypes=ctypes):
                self.assertEqual(self.run_in_process("add", "job"), (0, "", ""))
                self.assertEqual(self.run_in_process("check"), NO_DAMAGE)

    def test_handle_logs_on_the_callers_thread(self):
        """The caller can be a logging handler, whose lock another thread would wait for."""
        with self.assertLogs("leasekit") as logs, connect(self.db) as db:
            caller = threading.Thread(target=add, args=["job"], kwargs={"db": db})
            caller.start()
            caller.join()
        self.assertEqual([record.thread for record in logs.records], [caller.ident])

    def test_temporary_databases_get_no_warning(self):
        with self.assert_silent():
            run_job(lambda held: None)
            check_replay(lambda held: None)
        self.assertRegex(self.run_in_process("add", "job")[2], RISK)

    @slow
    def test_databases_of_explore_get_no_warning(self):
        def handler(held):
            held.output.write_text("done")

        with self.assert_silent():
            explore(handler, output="{name}.txt")

    def test_check_notes_the_mount_on_standard_error(self):
        add("job", db=self.db)
        code, output, errors = self.run_in_process("check")
        self.assertEqual((code, output), NO_DAMAGE[:2])
        self.assertRegex(errors, f"^leases: note: .*{RISK}")
        self.assertEqual(self.run_in_process("check", "-q"), (0, "", ""))

    def test_salvage_warns_of_its_new_database_but_backup_does_not(self):
        self.statfs.return_value = EXT4
        add("job", db=self.db)
        self.statfs.return_value = FUSE
        self.assertEqual(self.run_in_process("backup", "copy.db"), (0, "", ""))
        self.assertRegex(self.run_in_process("salvage", "-q", "new.db")[2], f"new.db' {RISK}")


class HardLinkTest(CommandTest):
    def test_check_notes_a_second_name_on_standard_error(self):
        add("job", db=self.db)
        os.link(self.db, self.folder / "backup.db")
        code, output, errors = self.run_in_process("check")
        self.assertEqual((code, output), NO_DAMAGE[:2])
        self.assertIn("hard link", errors)
        with redirect_stderr(io.StringIO()):  # which has no encoding
            self.assertEqual(self.run_in_process("check")[0], 0)

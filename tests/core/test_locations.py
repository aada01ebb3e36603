"""A database is refused if its other users would not share its locks, its WAL or its file."""

import os
import sqlite3
from unittest import mock

from leases import LeaseTable
from tests.core.helpers import KEEP_OPEN_SCRIPT, MultiprocessTestCase, requires_linux
from tests.support.core import DatabaseTest, mounted_as
from tests.support.slow import slow


@requires_linux
class SharedMountTest(DatabaseTest):
    def test_shared_file_system_is_refused_without_creating_a_file(self):
        for kind in "nfs4", "cifs", "9p", "virtiofs", "fuse", "fuse.sshfs", "lustre", "fakeowner":
            with self.subTest(kind), mounted_as(kind, self.folder):
                with self.assertRaisesRegex(sqlite3.OperationalError, f"{kind},.*LEASES_ONE_MOUNT"):
                    self.table()
        self.assertFalse(self.path.exists())

    def test_failure_to_read_the_mounts_is_not_remembered(self):
        with mounted_as("nfs", self.folder):
            with mock.patch("leases.MOUNTINFO", self.folder / "missing"):
                self.table().close()
            self.assertRaisesRegex(sqlite3.OperationalError, "on nfs", self.table)

    def test_local_file_system_is_accepted(self):
        for kind in "ext4", "fuseblk", "fuseblk.ntfs", "fuse.fuse-overlayfs":
            with mounted_as(kind, self.folder):
                self.assertTrue(self.table().advance(kind, 1))

    def test_one_mount_is_accepted_on_request(self):
        with mounted_as("nfs", self.folder), mock.patch.dict(os.environ, LEASES_ONE_MOUNT="1"):
            self.assert_usable(self.table())


@requires_linux
@slow
class SecondWalTest(MultiprocessTestCase):
    def assert_refused(self, path):
        files, descriptors = sorted(self.path.parent.iterdir()), os.listdir("/proc/self/fd")
        with self.assertRaisesRegex(sqlite3.OperationalError, "another name for this file"):
            LeaseTable(path, timeout=0)
        self.assertEqual(sorted(self.path.parent.iterdir()), files)
        self.assertLessEqual(len(os.listdir("/proc/self/fd")), len(descriptors) + 2)

    def test_deleted_or_replaced_file_is_refused_until_it_is_closed(self):
        backup = self.folder / "backup.db"
        LeaseTable(backup).close()
        with self.background_script(KEEP_OPEN_SCRIPT):
            self.path.unlink()
            self.assert_refused(self.path)
            backup.replace(self.path)
            self.assert_refused(self.path)
        self.assert_usable(self.table())

    def test_second_name_is_refused(self):
        second = self.path.with_name("second.db")
        with self.background_script(KEEP_OPEN_SCRIPT):
            self.path.rename(second)
            self.assert_refused(second)
            self.path.hardlink_to(second)
            second.with_name("second.db-shm").touch()  # as after a crash
            self.assert_refused(second)
            self.assert_usable(self.table())

    def test_rollback_journal_needs_no_shm_file(self):
        self.create_database("DELETE")
        self.connect().executescript("BEGIN; SELECT * FROM lease")
        self.assertEqual(self.table(timeout=0).get("q").epoch, 1)


class NameTest(DatabaseTest):
    def test_rest_of_a_line_in_an_env_file_creates_no_file(self):
        names = ["jobs.db\r", " jobs.db", "jobs.db # for cron", "jobs\tdb"]
        names += ['"jobs.db"', "'jobs.db'", "\ufeffjobs.db", "jobs.db ;queue", "jobs.db; queue"]
        if os.name == "posix":  # Windows ignores a trailing space, so this would be jobs.db
            names.append("jobs.db ")
        for name in names:
            with self.subTest(name), self.assertRaisesRegex(ValueError, "refusing to create"):
                LeaseTable(self.folder / name)
        self.assertEqual(list(self.folder.iterdir()), [])

    def test_existing_file_and_any_directory_are_accepted(self):
        (directory := self.folder / "build #7").mkdir()
        LeaseTable(directory / "my jobs#1.db").close()
        (directory / "my jobs#1.db").rename(directory / "jobs #1.db")
        LeaseTable(directory / "jobs #1.db").close()
        (directory / "jobs #1.db").rename(directory / "'jobs.db'")
        for name in "'jobs.db'", "Ada's and Bob's.db", "jobs;1.db":
            LeaseTable(directory / name).close()

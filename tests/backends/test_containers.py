"""Containers that share a SQLite database: bind mounts and identical worker IDs."""

import io
import os
import sqlite3
import sys
import unittest
from unittest import mock

import leases
from leasekit import Taken, hold
from leases import FencedSink, LeaseLost, LeaseTable
from tests.core.helpers import on_platform
from tests.support.commands import CommandTest
from tests.support.core import DatabaseTest, run_with_mounts
from tests.support.holds import HoldTestCase, clock_ahead, write_output
from tests.support.slow import slow

FILE_MOUNT_ERROR = "mounted as a single file.*; mount its directory instead .*leases.db"
# One container mounts only the database file, and another mounts its directory.
MOUNTS = """
mkdir file folder link && touch file/leases.db && ln -s ../folder/leases.db link &&
mount --bind leases.db file/leases.db && mount --bind . folder"""
CLAIM_PROGRAM = """
import os, sqlite3, sys
vars(os).pop("O_PATH", None)  # as in a Python that was built for an old C library
from leasekit import status
from leases import LeaseTable

for owner in sys.argv[1:]:
    try:
        status(db=f"{owner}/leases.db")
    except sqlite3.OperationalError as error:
        print(error)
    try:
        with LeaseTable(f"{owner}/leases.db") as table:
            print(owner, table.claim("job", owner, now=0, ttl=9) is not None)
    except sqlite3.OperationalError as error:
        print(owner, error)
"""
RUN_WITHOUT_O_PATH = """
import os, runpy
vars(os).pop("O_PATH", None)
runpy.run_module("leasekit", run_name="__main__")
"""


class MountTest(DatabaseTest):
    """If only the database file is mounted, each container gets its own WAL, which is unsafe."""

    @slow
    def test_file_mount_is_refused_and_directory_mount_is_shared(self):
        with LeaseTable(self.path) as table:
            table.claim("other", "A", now=0, ttl=1)
        command = sys.executable, "-c", CLAIM_PROGRAM, "file", "link", "folder"
        process = run_with_mounts(self, self.folder, MOUNTS, *command)
        self.assertRegex(
            process.stdout + process.stderr,
            f"^the .*{FILE_MOUNT_ERROR}.\nfile .*{FILE_MOUNT_ERROR}.\nlink True\nfolder False\n$",
        )
        self.assertEqual(os.listdir(self.folder / "file"), ["leases.db"])
        self.assertEqual(self.stored("SELECT owner FROM lease"), [("link",), ("A",)])

    def open_with_fdinfo(self, *contents):
        """Open the database, given the /proc fdinfo text or error for it and for its directory."""
        LeaseTable(self.path).close()
        files = [io.BytesIO(item.encode()) if isinstance(item, str) else item for item in contents]
        with (
            mock.patch.object(leases, "open", create=True, side_effect=files) as open_mock,
        ):
            LeaseTable(self.path).close()
        self.assertEqual(open_mock.call_count, len(contents))

    @unittest.skipUnless(sys.platform == "linux", "it requires Linux")
    def test_file_mount_is_detected_by_its_mount_id(self):
        fdinfo = "pos:\t0\nflags:\t0\nmnt_id:\t{}\nino:\t7\n"
        mount = fdinfo.format(47)
        other_mount = fdinfo.format(67)
        self.open_with_fdinfo(mount, mount)
        with self.assertRaisesRegex(sqlite3.OperationalError, FILE_MOUNT_ERROR):
            self.open_with_fdinfo(other_mount, mount)
        self.open_with_fdinfo(FileNotFoundError)  # no /proc
        self.open_with_fdinfo("flags:\t0\n", "flags:\t0\n")  # a kernel that reports no mount ID

    def test_mount_check_opens_no_file_on_other_systems(self):
        """Without O_PATH, closing the descriptor would drop SQLite's locks."""
        self.path.touch()
        with on_platform("darwin"), mock.patch("os.open") as open_file:
            self.assertFalse(leases.is_mounted(str(self.path)))
        open_file.assert_not_called()

    def test_mount_check_leaks_no_file_descriptor(self):
        def lowest_free_descriptor():
            descriptor = os.dup(1)
            os.close(descriptor)
            return descriptor

        LeaseTable(self.path).close()  # creates the database
        before = lowest_free_descriptor()
        LeaseTable(self.path).close()
        self.assertEqual(lowest_free_descriptor(), before)


@unittest.skipUnless(sys.platform == "linux", "it requires Linux")
class MissingConstantTest(CommandTest):
    @slow
    def test_output_is_published_by_a_python_without_o_path(self):
        program = sys.executable, "-c", RUN_WITHOUT_O_PATH
        argv = "run", "a", "--output", "out", "--stdout", "--", "echo", "new"
        self.assertEqual(self.leases(*argv, program=program), (0, "", ""))
        self.assertEqual((self.folder / "out").read_text(), "new\n")


class SameWorkerIdTest(HoldTestCase):
    """Two workers both have PID 1 and the host name "box"."""

    def setUp(self):
        super().setUp()
        patch = mock.patch("leasekit.holds.lease_client.worker_id", lambda: "box:1")
        patch.start()
        self.addCleanup(patch.stop)

    def test_workers_with_the_same_id_still_exclude_and_fence_each_other(self):
        with self.assertRaises(LeaseLost), hold("job", output=self.file) as first:
            write_output(first, "old")
            with self.assertRaisesRegex(Taken, "'job' is held by 'box:1'"), hold("job"):
                self.fail("acquired a lease that is already held")
            with clock_ahead(hours=1), hold("job", output=self.file) as second:
                write_output(second, "new")
                self.assertEqual(self.rows("SELECT DISTINCT owner FROM lease"), [("box:1",)])
            with FencedSink(self.db) as sink:
                self.assertEqual(sink.write("job", first.epoch, "old"), "stale")
        self.assertEqual(self.file.read_text(), "new")

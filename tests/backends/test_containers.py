"""What containers share: a database's folder or only its file, and names that may be the same.

python3 -m unittest tests.backends.test_containers
"""

from __future__ import annotations

import io
import os
import sqlite3
import sys
import unittest
from typing import Final
from unittest import mock

import leases
from leasekit import Taken, hold
from leases import FencedSink, LeaseLost, LeaseTable
from tests.support.core import DatabaseTest, run_with_mounts
from tests.support.holds import HoldTest, later, write

ALONE: Final = "mounted as a single file.*; mount its directory instead .*leases.db"
# The database as two containers see it: one has its file alone, the other its folder.
MOUNTS: Final = """
mkdir file folder link && touch file/leases.db && ln -s ../folder/leases.db link &&
mount --bind leases.db file/leases.db && mount --bind . folder"""
CLAIM: Final = """
import sqlite3, sys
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


class MountTest(DatabaseTest):
    """A file that is mounted alone has a log of its own in each container."""

    def test_c44_a_database_is_shared_by_its_folder_alone(self) -> None:
        with LeaseTable(self.path) as table:
            table.claim("other", "A", now=0, ttl=1)
        child = sys.executable, "-c", CLAIM, "file", "link", "folder"
        ended = run_with_mounts(self, self.folder, MOUNTS, *child)
        self.assertRegex(
            ended.stdout + ended.stderr,
            f"^the .*{ALONE}.\nfile .*{ALONE}.\nlink True\nfolder False\n$",
        )
        self.assertEqual(os.listdir(self.folder / "file"), ["leases.db"])
        self.assertEqual(self.stored("SELECT owner FROM lease"), [("link",), ("A",)])

    def open_where(self, *told: str | type[OSError]) -> None:
        """Open it where the system says this of the file, and of its folder."""
        LeaseTable(self.path).close()
        answers = [io.BytesIO(one.encode()) if isinstance(one, str) else one for one in told]
        with (
            mock.patch.object(os, "O_PATH", getattr(os, "O_PATH", os.O_RDONLY), create=True),
            mock.patch.object(leases, "open", create=True, side_effect=answers) as asked,
        ):
            LeaseTable(self.path).close()
        self.assertEqual(asked.call_count, 2)

    @unittest.skipIf(os.name == "nt", "Windows cannot open a directory")
    def test_a_file_is_alone_on_a_mount_of_another_number(self) -> None:
        one, other = (f"pos:\t0\nflags:\t0\nmnt_id:\t{number}\nino:\t7\n" for number in (47, 67))
        self.open_where(one, one)
        with self.assertRaisesRegex(sqlite3.OperationalError, ALONE):
            self.open_where(other, one)
        self.open_where(FileNotFoundError, FileNotFoundError)  # no /proc
        self.open_where("flags:\t0\n", "flags:\t0\n")  # one that says less

    def test_to_ask_for_mounts_leaves_nothing_open(self) -> None:
        numbers = []
        for _ in "made", "opened":
            LeaseTable(self.path).close()
            numbers.append(os.dup(1))
            os.close(numbers[-1])
        self.assertEqual(*numbers)


class SameNameTest(HoldTest):
    """Two workers that are both process 1 of a machine called box."""

    def setUp(self) -> None:
        super().setUp()
        named = mock.patch("leasekit.lease.keeper.worker_id", lambda: "box:1")
        named.start()
        self.addCleanup(named.stop)

    def test_c45_the_second_is_refused_and_the_overtaken_first_is_told(self) -> None:
        with self.assertRaises(LeaseLost), hold("job", output=self.file) as first:
            write(first, "old")
            with self.assertRaisesRegex(Taken, "'job' is held by 'box:1'"), hold("job"):
                self.fail("two hold it")
            with later(hours=1), hold("job", output=self.file) as second:
                write(second, "new")
                self.assertEqual(self.rows("SELECT DISTINCT owner FROM lease"), [("box:1",)])
            with FencedSink(self.db) as sink:
                self.assertEqual(sink.write("job", first.epoch, "old"), "stale")
        self.assertEqual(self.file.read_text(), "new")

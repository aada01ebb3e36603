"""A user who may only read an idle database leaves files that its owner cannot write."""

import os
import sqlite3
import threading
import unittest
from contextlib import contextmanager
from pathlib import Path

from leases import LeaseTable
from tests.support.core import DatabaseTest

OWNER, READER, GROUP = 61001, 61002, 61000  # which have no names


@contextmanager
def as_user(user):
    os.setegid(GROUP)
    os.seteuid(user)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)


@unittest.skipUnless(os.name == "posix" and os.geteuid() == 0, "switching users requires root")
class OtherUserTest(DatabaseTest):
    def setUp(self):
        super().setUp()
        self.shared = Path(self.path).resolve().with_name("shared.db")
        self.shared.parent.chmod(0o777)
        with as_user(OWNER):
            if not os.path.isdir(self.shared.parent):
                self.skipTest("other users cannot access the temporary directory")
            self.claim("first")
        self.shared.chmod(0o644)
        with as_user(READER), LeaseTable(self.shared) as table:
            self.assertEqual(len(list(table.rows())), 1)

    def claim(self, resource):
        with LeaseTable(self.shared) as table:
            return table.claim(resource, "worker", now=0, ttl=1)

    def test_error_names_the_files_whose_transfer_repairs_the_database(self):
        for suffix, mode, user, owner in (
            ("-shm", 0o644, READER, READER),
            ("-wal", 0o600, 0, "root"),
        ):
            file = Path(f"{self.shared}{suffix}")
            os.chown(file, user, -1)
            file.chmod(mode)
            with as_user(OWNER), self.assertRaises(sqlite3.OperationalError) as caught:
                self.claim("second")
            self.assertIn(f"{file} belongs to user {owner} ", str(caught.exception))
            # With several threads, the last close deletes the -shm file, which is only an index.
            if suffix == "-wal" or file.exists():
                os.chown(file, OWNER, -1)
        with as_user(OWNER):
            self.assertEqual(self.claim("second").epoch, 1)
            self.assertIsNone(self.claim("first"))

    def test_transfer_also_repairs_the_database_of_a_process_with_threads(self):
        finished = threading.Event()
        thread = threading.Thread(target=finished.wait)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(finished.set)
        self.test_error_names_the_files_whose_transfer_repairs_the_database()

    def test_files_are_not_blamed_if_the_database_itself_is_not_writable(self):
        with as_user(READER + 1), self.assertRaises(sqlite3.OperationalError) as caught:
            self.claim("second")
        self.assertNotIn("belongs", str(caught.exception))

"""Other users cannot read new files, and a forgotten payload is in none of them."""

import os
import stat
import time
import unittest
from pathlib import Path
from unittest import mock

import leases
from leasekit import add, add_many, connect, forget, work
from leasekit.tasks import Tasks
from tests.support.commands import CommandTest
from tests.support.slow import slow


class PrivateFilesTest(CommandTest):
    @slow
    @unittest.skipUnless(os.name == "posix", "it requires POSIX")
    def test_new_files_give_other_users_no_access(self):
        def read_modes(*names):
            return [stat.S_IMODE((self.folder / name).stat().st_mode) for name in names]

        self.addCleanup(os.umask, os.umask(0o002))
        with connect(self.db) as db:
            add("a", db=db)
            self.assertEqual(read_modes("jobs.db", "jobs.db-wal"), [0o640, 0o640])
        self.db.chmod(0o664)
        self.leases("work", "--log-dir", "logs", "true")
        self.leases("backup", "copy.db")
        self.assertEqual(read_modes("jobs.db", "copy.db", "logs/a.1.err"), [0o664, 0o660, 0o660])

    @unittest.skipUnless(os.name == "posix", "it requires POSIX")
    def test_new_database_is_private_where_only_root_can_call_mknod(self):
        self.addCleanup(os.umask, os.umask(0o022))
        with mock.patch("sys.platform", "darwin"):
            leases._create_private_file(str(self.db))
        self.assertEqual(stat.S_IMODE(self.db.stat().st_mode), 0o640)

    def count_copies(self):
        files = self.db, Path(f"{self.db}-wal")
        return sum(file.read_bytes().count(b"diagnosis") for file in files)

    def test_payload_that_keep_removes_is_in_neither_the_file_nor_its_wal(self):
        with connect(self.db) as db:  # which keeps the WAL
            tasks = Tasks(db, keep=0)
            tasks.task(name="echo")(lambda text: text).add("diagnosis " * 1000)
            self.assertGreater(self.count_copies(), 0)
            tasks.work()
            time.sleep(0.002)  # so that the job is older than `keep`
            tasks.work()
            self.assertEqual(self.count_copies(), 0)

    def test_forgotten_payload_is_in_neither_the_file_nor_its_wal(self):
        jobs = {f"job/{number}": "diagnosis " * (1 + number**2 % 700) for number in range(60)}
        with connect(self.db) as db:  # which keeps the WAL
            add_many(jobs, db=db)
            add("other", queue="other", db=db)
            work(lambda held: held.payload, db=db)
            self.assertGreater(self.count_copies(), 0)
            forget(*jobs, db=db)
            self.assertEqual(self.count_copies(), 0)

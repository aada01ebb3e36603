"""A backup of an open database contains every committed change."""

import os
import sqlite3
import unittest
from contextlib import closing
from pathlib import Path

from leases import LeaseRow, reconcile
from tests.core.helpers import (
    MultiprocessTestCase,
)
from tests.project.documentation import code_blocks
from tests.support.core import PROJECT_ROOT


class OnlineBackupTest(MultiprocessTestCase):
    def run_backup_example_from_manual(self):
        manual = PROJECT_ROOT / "docs" / "operations" / "backup-and-restore.md"
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        (program,) = code_blocks(manual, "python")
        exec(program, {})

    @unittest.skipIf(sqlite3.sqlite_version_info < (3, 27), "SQLite is too old for VACUUM INTO")
    def test_backup_of_an_open_database_has_all_completed_work(self):
        self.path = self.folder / "jobs.db"  # the name that the manual's example uses
        table = self.table()
        sink = self.sink()
        for number in range(50):
            lease = table.claim(f"{number}", "A", now=0, ttl=10)
            sink.write(f"{number}", 1, "done")
            self.assertTrue(table.complete(lease, "done", now=0))
        manual_backup = self.folder / "copy.db"  # likewise
        api_backup = self.folder / "copied.db"
        self.run_backup_example_from_manual()
        with closing(sqlite3.connect(api_backup)) as destination:
            self.connect().backup(destination)
        for backup in (manual_backup, api_backup):
            self.path = backup
            self.assertEqual(reconcile(self.table(), self.sink()), [])
            self.assertEqual({LeaseRow(*row).result for row in self.stored()}, {"done"})
            self.assertEqual(len(self.stored()), 50)

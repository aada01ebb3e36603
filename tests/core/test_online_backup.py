"""A backup of an open database contains every committed change."""

from __future__ import annotations

import os
import sqlite3
from contextlib import closing
from pathlib import Path

from leases import reconcile
from tests.core.helpers import (
    BesideTest,
)
from tests.project.documentation import code_blocks
from tests.support.core import HERE


class OnlineBackupTest(BesideTest):
    def do_as_the_manual_says(self) -> None:
        manual = HERE / "docs" / "operations" / "backup-and-restore.md"
        (self.folder / "jobs.db").symlink_to(self.path)
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        (program,) = code_blocks(manual, "python")
        exec(program, {})

    def test_c35_a_backup_in_use_has_all_that_was_finished(self) -> None:
        table, sink = self.table(), self.sink()
        for number in range(50):
            granted = table.claim(f"{number}", "A", now=0, ttl=10)
            sink.write(f"{number}", 1, "done")
            self.assertTrue(table.complete(granted, "done", now=0))
        copies = self.folder / "copy.db", self.folder / "copied.db"
        self.do_as_the_manual_says()
        with closing(sqlite3.connect(copies[1])) as copied:
            self.plain().backup(copied)
        for self.path in copies:
            self.assertEqual(reconcile(self.table(), self.sink()), [])
            self.assertEqual({row[4] for row in self.stored()}, {"done"})
            self.assertEqual(len(self.stored()), 50)

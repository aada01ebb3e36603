"""A fenced transaction in a SQLite file is durable before its work counts as complete."""

import errno
import os
import unittest
from unittest import mock

from leasekit import add
from tests.sql.support import SqlTestCase


class DurabilityTest(SqlTestCase):
    def setUp(self):
        super().setUp()
        with self.hold("tables", once=True) as held:  # creating them can sync the lease database
            self.app.write(held, "tables")

    def configure(self, journal_mode, synchronous):
        self.app.execute(f"PRAGMA journal_mode = {journal_mode}")
        self.app.execute(f"PRAGMA synchronous = {synchronous}")

    @unittest.skipUnless(os.name == "posix", "requires POSIX")
    def test_holder_makes_the_sync_that_the_commit_leaves_out(self):
        def note(descriptor):
            synced.append(os.fstat(descriptor).st_ino)

        for *settings, files in (
            ("DELETE", "FULL", ["."]),
            ("DELETE", "EXTRA", []),
            ("TRUNCATE", "NORMAL", ["app.db-journal"]),
            ("WAL", "NORMAL", ["app.db-wal"]),
            ("WAL", "FULL", []),
        ):
            synced = []
            self.configure(*settings)
            with mock.patch("os.fsync", note), self.assertNoLogs("leasekit", "WARNING"):
                with self.hold(str(settings), once=True) as held:
                    self.app.write(held, "first")
                    self.app.write(held, "second")
            self.assertEqual(synced, [(self.folder / name).stat().st_ino for name in files])

    def test_neither_a_job_nor_a_step_is_done_if_the_sync_fails(self):
        def handler(held):
            if held.name == "job":
                self.app.write(held, "row")
                held.effect("unrelated", str)
            else:
                held.effect("writes", lambda key: self.app.write(held, "row"))

        self.configure("WAL", "NORMAL")
        add("job", "step")
        with mock.patch("os.fsync", side_effect=OSError(errno.EIO, "I/O error")):
            self.assertEqual(self.work(handler, attempts=1), ["job", "step"])
        steps = dict(self.rows("SELECT step, state FROM leases_effect"))
        self.assertEqual(steps, {"unrelated": "done", "writes": "open"})

    def test_what_cannot_be_enforced_is_reported_once(self):
        unsupported = mock.patch("os.fsync", side_effect=OSError(errno.EINVAL, "unsupported"))
        for settings in ("MEMORY", "FULL"), ("WAL", "OFF"), ("WAL", "NORMAL"):
            self.configure(*settings)
            with unsupported, self.assertLogs("leasekit", "WARNING") as logs:
                for number in range(2):
                    with self.hold(f"{settings}/{number}", once=True) as held:
                        self.app.write(held, "row")
            self.assertEqual(len(logs.output), 1)
            self.assertIn("app.db", logs.output[0])

"""A failure to set up the output of a job does not count as an attempt."""

import errno
import os
import sqlite3
from contextlib import suppress
from unittest import mock

from leasekit import add, hold
from leasekit.backends.sqlite.lock_holder import explain_error
from tests.support.core import mounted_tmpfs
from tests.support.holds import run_empty_block, write_output
from tests.support.queues import QueueTestCase, succeed


class SetupFailureTest(QueueTestCase):
    def test_full_disk_stops_the_worker_without_counting_an_attempt(self):
        add("a", "b")
        full = OSError(errno.ENOSPC, "No space left on device")
        with mock.patch("os.mkdir", side_effect=full):
            with self.assertRaises(OSError) as raised:
                self.work(succeed, output=self.folder / "{name}.md", attempts=1)
        self.assertIs(raised.exception, full)
        self.assertEqual(self.jobs("attempts, owner, state"), [(0, None, "open")] * 2)
        self.assert_released("a", "b")
        self.clock.sleep(1)
        given_up = self.work(lambda held: write_output(held, ""), output=self.folder / "{name}.md")
        self.assertEqual((given_up, self.jobs()), ([], [("a", "done", 1), ("b", "done", 1)]))

    def test_error_mentions_a_full_disk_even_if_sqlite_does_not(self):
        with mounted_tmpfs(self, self.folder / "disk", "size=512k") as disk:
            add("a", db=disk / "jobs.db")
            with suppress(OSError), (disk / "fill").open("wb", buffering=0) as file:
                while file.write(bytes(4096)):
                    pass
            with self.assertRaisesRegex(sqlite3.OperationalError, "; the disk is full$") as raised:
                run_empty_block(hold("a", db=disk / "jobs.db"))
            # Explaining the error again must not repeat the hint.
            self.assertEqual(explain_error(raised.exception), str(raised.exception))

    def test_unwritable_directory_does_not_block_other_jobs(self):
        names = "closed/a", "closed/b", "bad", "closed/c", "closed/d", "good", "closed/e", "last"
        add(*names)
        makedirs = os.makedirs

        def restricted_makedirs(path, **options):
            if "closed" in path:
                raise PermissionError(errno.EACCES, "Permission denied", path)
            makedirs(path, **options)

        def handler(held):
            if held.name != "bad":
                write_output(held, "")

        with (
            mock.patch("os.makedirs", restricted_makedirs),
            self.assertLogs("leasekit", "WARNING") as logs,
        ):
            with self.assertRaisesRegex(PermissionError, "closed"):
                self.work(handler, output=self.folder / "{name}.md", attempts=1)
        self.assertIn("cannot set up the output of 'closed/a': PermissionError", logs.output[0])
        states = {"bad": ("given up", 1), "good": ("done", 1), "last": ("done", 1)}
        self.assertEqual(self.jobs(), [(name, *states.get(name, ("open", 0))) for name in names])

"""A failure of `os.stat` on a SQLite database is an outage, and never a missing file."""

import errno
import os
import sqlite3
import time
from unittest import mock

from leasekit import JobUnfinished, add, connect, result, status, work
from leasekit.backends.retry import is_transient
from leasekit.backends.sqlite.lock_holder import explain_error
from leasekit.backends.urls import locate
from tests.support.core import failing_stat
from tests.support.interrupts import time_out_by_signal
from tests.support.queues import QueueTestCase
from tests.support.slow import slow
from tests.support.wal_files import remove_kept_files


class StatErrorTest(QueueTestCase):
    def failing_directory(self, is_failing=lambda: True):
        directory = os.path.dirname(self.db)
        return failing_stat(lambda path: path.startswith(directory) and is_failing())

    def assert_outage(self, call, *arguments):
        with self.assertRaises(sqlite3.OperationalError) as raised:
            call(*arguments)
        self.assertTrue(is_transient(raised.exception), raised.exception)

    @slow
    def test_worker_outlives_the_fault_and_counts_no_attempt(self):
        add("a", "b")
        fault_ends = []

        def handler(held):
            fault_ends.append(time.monotonic() + 0.3)

        with self.failing_directory(lambda: fault_ends and time.monotonic() < fault_ends[0]):
            self.assertEqual(work(handler, attempts=1), [])
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1)])
        self.assertEqual(len(fault_ends), 2)

    def test_first_session_names_the_error_and_later_ones_report_an_outage(self):
        backend = locate()
        with self.failing_directory(), self.assertRaisesRegex(OSError, os.strerror(errno.EIO)):
            backend.session(0)
        backend.session(0).close()
        with self.failing_directory():
            self.assert_outage(backend.session, 0)

    def test_lost_permission_is_an_outage_only_for_a_writer(self):
        writer, reader = locate(), locate()
        writer.session(0).close()
        self.assertTrue(reader.exists())
        with mock.patch("os.access", return_value=False):
            self.assert_outage(writer.session, 0)
            self.assertRaises(PermissionError, reader.session, 0)

    def test_missing_directory_and_a_signal_handlers_error_are_no_outage(self):
        backend = locate()
        backend.session(0).close()
        with failing_stat(lambda path: True, errno.ENOENT):
            self.assertRaises(FileNotFoundError, backend.session, 0)
        with mock.patch("os.access", side_effect=time_out_by_signal):
            self.assertRaises(TimeoutError, backend.session, 0)

    def test_reader_reports_an_outage_once_it_has_found_the_file(self):
        add("a")
        remove_kept_files(self.db)  # beside a WAL, a read does not examine the file
        backend = locate()
        with failing_stat(lambda path: path == str(self.db)):
            self.assertRaises(OSError, backend.exists)
        self.assertTrue(backend.exists())
        with failing_stat(lambda path: path == str(self.db)):
            self.assert_outage(backend.exists)
            self.assert_outage(backend.read, ("SELECT 1", {}))

    def test_fault_that_begins_while_a_session_opens_is_an_outage(self):
        def fail_to_open(*_, **__):
            raise sqlite3.OperationalError("unable to open database file")

        backend = locate()
        backend.session(0).close()
        with mock.patch("sqlite3.connect", side_effect=fail_to_open) as connect_file:
            with self.failing_directory(lambda: connect_file.called):
                self.assert_outage(backend.session, 0)

    def test_handle_goes_on_reading_and_reports_an_outage_for_a_write(self):
        with connect() as database:
            add("a", db=database)
            with failing_stat(lambda path: path == str(self.db)):
                self.assertRaises(JobUnfinished, result, "a", db=database)
                self.assert_outage(lambda: add("b", db=database))
            add("b", db=database)
        self.assertEqual(self.jobs("name"), [("a",), ("b",)])

    def test_read_does_not_ignore_a_wal_that_it_cannot_see(self):
        self.session()  # keeps the next commit in the WAL
        add("a")
        with failing_stat(lambda path: path.endswith("-wal")):
            self.assert_outage(status)

    def test_error_is_explained_while_the_disk_cannot_be_examined(self):
        error = sqlite3.OperationalError(f"disk I/O error (database: {self.db})")
        with mock.patch("shutil.disk_usage", side_effect=PermissionError):
            self.assertEqual(explain_error(error), str(error))

"""Fixtures that populate and damage a SQLite database."""

import locale
import sqlite3
from contextlib import closing, contextmanager
from functools import partial
from unittest import mock

from leases import FencedSink, LeaseTable, take_over
from tests.support.commands import CommandTest
from tests.support.wal_files import read_files

PAGE_SIZE = 4096


class DatabaseTestCase(CommandTest):
    def populate(self, count=3):
        with LeaseTable(self.db) as table, FencedSink(table) as sink, table.together():
            for number in range(count):
                take_over(table, sink, f"name{number:04}", "worker", now=0, ttl=1)

    def execute(self, script):
        with closing(sqlite3.connect(self.db)) as connection:
            connection.create_function("custom", 1, str, deterministic=True)
            connection.create_collation("custom", locale.strcoll)
            connection.executescript(script)

    def files(self):
        return read_files(self.folder)

    def replace_bytes(self, btree, old, new):
        """Modify the root page of a table or index."""
        ((page,),) = self.query(f"SELECT rootpage FROM sqlite_master WHERE name = '{btree}'")
        data = bytearray(self.db.read_bytes())
        start = data.index(old, (page - 1) * PAGE_SIZE, page * PAGE_SIZE)
        data[start : start + len(new)] = new
        self.db.write_bytes(data)

    def corrupt_index(self):
        """Make an index disagree with its table, which quick_check does not detect."""
        self.replace_bytes("sqlite_autoindex_sink_1", b"name0002", b"name0009")

    @contextmanager
    def failing_read(self, ending):
        """Make the statements that end with `ending` fail as if the disk did."""

        class FailingConnection(sqlite3.Connection):
            def execute(self, statement, *parameters):
                if statement.endswith(ending):
                    error = sqlite3.OperationalError("disk I/O error")
                    error.sqlite_errorcode = sqlite3.SQLITE_IOERR_READ
                    raise error
                return super().execute(statement, *parameters)

        with mock.patch("sqlite3.connect", partial(sqlite3.connect, factory=FailingConnection)):
            yield

    def assert_damaged(self, expected):
        before = self.files()
        status, output, stderr = self.run_in_process("check", "-q")
        self.assertEqual((status, stderr), (1, ""))
        self.assertIn(expected, output)
        self.assertEqual(self.files(), before)
        return output

    def assert_refused(self, *argv, message, status=125):
        before = self.files()
        actual_status, stdout, stderr = self.run_in_process(*argv)
        self.assertEqual((actual_status, stdout), (status, ""))
        self.assertIn(message, stderr)
        self.assertEqual(self.files(), before)

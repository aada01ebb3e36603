"""Recovery tells a damaged file from failing storage by SQLite's result code."""

import sqlite3
import unittest
from contextlib import closing

from leasekit.cli.recovery.integrity import is_corruption, is_storage_error


class ErrorCodeTest(unittest.TestCase):
    def error_of(self, script: str) -> sqlite3.Error:
        with (
            closing(sqlite3.connect(":memory:")) as connection,
            self.assertRaises(sqlite3.Error) as caught,
        ):
            connection.executescript(script)
        return caught.exception

    def test_full_database_is_a_storage_error(self) -> None:
        error = self.error_of("PRAGMA max_page_count = 1; CREATE TABLE t (a)")
        self.assertEqual((is_storage_error(error), is_corruption(error)), (True, False))

    def test_extended_code_counts_as_its_primary_code(self) -> None:
        error = sqlite3.OperationalError()
        error.sqlite_errorcode = sqlite3.SQLITE_IOERR_READ
        self.assertTrue(is_storage_error(error))
        error.sqlite_errorcode = sqlite3.SQLITE_CORRUPT_INDEX
        self.assertTrue(is_corruption(error))

    def test_message_that_the_file_supplies_decides_nothing(self) -> None:
        error = self.error_of(
            "CREATE TABLE t (a); "
            "CREATE TRIGGER r BEFORE INSERT ON t BEGIN SELECT RAISE(ABORT, 'disk I/O error'); END; "
            "INSERT INTO t VALUES (1)"
        )
        self.assertEqual(str(error), "disk I/O error")
        self.assertFalse(is_storage_error(error))

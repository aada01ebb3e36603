"""SQLite's result code classifies an error, whatever the database's path is."""

import sqlite3

import leases
from leases import LeaseTable
from tests.support.core import DatabaseTest


class ResultCodeTest(DatabaseTest):
    def test_path_does_not_make_an_error_temporary(self):
        with (
            LeaseTable(self.folder / "database is locked, or is full.db") as table,
            self.assertRaises(sqlite3.Error) as caught,
            table.together() as connection,
        ):
            connection.execute("SELECT * FROM missing")
        self.assertEqual(leases.result_code(caught.exception), sqlite3.SQLITE_ERROR)
        self.assertTrue(leases._is_permanent(caught.exception))

    def test_commit_during_an_unfinished_write_is_not_an_outage(self):
        with (
            self.assertRaisesRegex(sqlite3.OperationalError, "in progress") as caught,
            self.table(timeout=0).together() as connection,
        ):
            connection.execute("CREATE TABLE item (number)")
            cursor = connection.execute("INSERT INTO item VALUES (1), (2) RETURNING number")
        cursor.close()
        self.assertEqual(caught.exception.sqlite_errorcode, sqlite3.SQLITE_BUSY)
        self.assertNotIn(leases.result_code(caught.exception), leases.OUTAGE_CODES)

"""Imitate the errors that SQLite reports."""

import sqlite3


def coded_error(code: int, message: str) -> sqlite3.OperationalError:
    error = sqlite3.OperationalError(message)
    error.sqlite_errorcode = code
    return error

"""The mark of the tests that a subclass for PostgreSQL skips."""


def sqlite_only(test):
    """Mark a test method that needs a database file, or a feature of SQLite."""
    test.is_sqlite_only = True
    return test

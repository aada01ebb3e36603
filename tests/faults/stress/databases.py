"""Direct access to the SQLite file of a round. `postgres` has the counterpart for a server."""

import shutil
import sqlite3
import tempfile
from contextlib import closing, contextmanager
from pathlib import Path

from tests.faults.stress.verifier import check_file


@contextmanager
def copy_of_files(config):
    """Yield a copy of the database. Opening the original could recover or checkpoint it."""
    with tempfile.TemporaryDirectory(dir=config.directory) as scratch:
        for path in Path(config.directory).glob(f"{config.database.name}*"):
            shutil.copy(path, scratch)
        yield Path(scratch, config.database.name)


class SQLiteDatabase:
    """The database of a service round. Paused workers lock it, so it needs no faults of its own."""

    url = None
    faults = ()

    def __init__(self, config):
        self._config = config

    def try_query(self, sql):
        """Return the rows of a query while the workers run, or None if the file is locked."""
        try:
            with closing(sqlite3.connect(self._config.database, timeout=0)) as connection:
                return connection.execute(sql).fetchall()
        except sqlite3.OperationalError as error:
            if "database is locked" not in str(error):
                raise
            return None

    @contextmanager
    def inspect(self, violations):
        """Yield a function that queries the final state, and add any damage to `violations`."""
        with copy_of_files(self._config) as copy, closing(sqlite3.connect(copy)) as connection:
            try:
                violations.extend(check_file(connection, self._config.journal_mode))
            except sqlite3.DatabaseError as error:
                violations.append(f"corrupt database: {error}")

            def query(sql):
                try:
                    return connection.execute(sql).fetchall()
                except sqlite3.DatabaseError as error:
                    violations.append(f"corrupt database: {error}")
                    return []

            yield query

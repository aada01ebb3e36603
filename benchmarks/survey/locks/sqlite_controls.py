"""Controls for the SQLite file tests in `sqlite_scenarios.py`: one must fail and one must pass.

They differ only in how long a connection stays open. A file read or a fork can invalidate SQLite's
file locks only while a connection is open.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

from . import Lock


class KeptOpen(Lock):
    """A lock stored as a table row and accessed through one persistent connection."""

    title = "control: persistent SQLite connection"
    on_file = True
    stopped = False
    promise = "None. This control is expected to fail the SQLite file tests."
    page = "locks/sqlite_controls.py"

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.connection = self.opened()

    def opened(self) -> sqlite3.Connection:
        """Open the file as most do."""
        connection = sqlite3.connect(self.place / "held.db")
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute("CREATE TABLE IF NOT EXISTS held (name TEXT PRIMARY KEY, result TEXT)")
        return connection

    def run(self, sql: str) -> bool:
        """Run a statement; True if it changed the row."""
        with self.connection:
            return self.connection.execute(sql, (self.name,)).rowcount == 1

    def take(self) -> bool:
        return self.run("INSERT OR IGNORE INTO held (name) VALUES (?)")

    def release(self) -> bool:
        return self.run("DELETE FROM held WHERE name = ?")

    def held(self) -> bool:
        return self.run("UPDATE held SET name = name WHERE name = ?")

    def finish(self) -> bool:
        return self.run("UPDATE held SET result = 'done' WHERE name = ?")

    def close(self) -> None:
        self.connection.close()


class OpenedAnew(KeptOpen):
    """`KeptOpen` with a new connection for each call."""

    title = "control: one SQLite connection per call"
    promise = "None. This control is expected to pass the SQLite file tests."

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.close()

    def run(self, sql: str) -> bool:
        with closing(self.opened()) as self.connection:
            return super().run(sql)

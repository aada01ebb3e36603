"""The -wal and -shm files of a closed database.

SQLite usually deletes them when the last connection closes. Apple's build keeps both, and empties
the WAL. With any other build, these helpers hide nothing.
"""

import os
import sqlite3
import tempfile
from contextlib import closing
from functools import cache
from pathlib import Path


@cache
def sqlite_keeps_wal_files() -> bool:
    with tempfile.TemporaryDirectory(prefix="leases-test-") as directory:
        with closing(sqlite3.connect(Path(directory, "probe.db"))) as connection:
            connection.executescript("PRAGMA journal_mode = WAL; CREATE TABLE item (value)")
        return Path(directory, "probe.db-wal").exists()


def _is_kept(path: Path) -> bool:
    is_empty_wal = path.name.endswith("-wal") and not path.stat().st_size
    return (is_empty_wal or path.name.endswith("-shm")) and sqlite_keeps_wal_files()


def list_files(folder: Path) -> list[str]:
    """Return the sorted names in a folder, without the files that this build of SQLite keeps."""
    return sorted(name for name in os.listdir(folder) if not _is_kept(folder / name))


def read_files(folder: Path) -> dict[str, bytes]:
    """Return the content of each file of `list_files`, by name."""
    return {name: (folder / name).read_bytes() for name in list_files(folder)}


def remove_kept_files(database: Path) -> None:
    """Delete the files that this build of SQLite keeps beside a closed database."""
    for path in Path(f"{database}-wal"), Path(f"{database}-shm"):
        if path.exists() and _is_kept(path):
            path.unlink()

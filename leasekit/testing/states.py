"""Read the state that a job has left, and make the states of different schedules comparable."""

import copy
import os
import sqlite3
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from leasekit.backends.sqlite.backend import SIDECAR_SUFFIXES, connect, is_database
from leasekit.holds.files.listing import is_staging_name

# The tables of SQLite and of this project differ after a takeover, even for a correct handler.
LIST_TABLES: Final = """
SELECT name FROM sqlite_master WHERE type = 'table'
AND name NOT GLOB 'sqlite_*' AND name NOT GLOB 'leases_*' AND name NOT IN ('lease', 'sink')
"""


def read_files() -> dict[str, str | bytes]:
    """Return the files below the working directory, except databases and unpublished output."""
    return {name: _decode(Path(name).read_bytes()) for name in _list_files()}


def read_write_times() -> dict[str, int]:
    """Return when each of those files was last written, unless it is empty, like a lock file."""
    return {name: os.stat(name).st_mtime_ns for name in _list_files() if os.path.getsize(name)}


def read_databases() -> dict[tuple[str, str], list[str]]:
    """Return the rows of each table of the databases that `read_files` leaves out, as text."""
    tables = {}
    for file in filter(is_database, _list_published()):
        with suppress(sqlite3.Error), connect(os.path.abspath(file)) as connection:
            connection.text_factory = _decode
            for (table,) in connection.execute(LIST_TABLES).fetchall():
                quoted = table.replace('"', '""')
                with suppress(sqlite3.Error):  # a virtual table can need an extension
                    rows = connection.execute(f'SELECT * FROM "{quoted}"')
                    tables[file, table] = list(map(repr, rows))
    return tables


def _list_published() -> set[str]:
    return {
        path.as_posix()
        for path in Path().rglob("*")
        if path.is_file() and not any(map(is_staging_name, path.parts))
    }


def _list_files() -> list[str]:
    names = _list_published()
    databases = filter(is_database, names)
    return sorted(names - {name + end for name in databases for end in ("", *SIDECAR_SUFFIXES)})


def _decode(data: bytes) -> str | bytes:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def snapshot(state: object, replacements: Mapping[str, str]) -> object:
    """Return a deep copy of `state`, in which text that varies between schedules is replaced."""
    if isinstance(state, str):
        for old, new in replacements.items():
            state = state.replace(old, new)
        return state
    if isinstance(state, Mapping):
        return {snapshot(k, replacements): snapshot(v, replacements) for k, v in state.items()}
    for container in list, tuple, set:
        if isinstance(state, container):
            return container(snapshot(item, replacements) for item in state)
    try:
        return copy.deepcopy(state)
    except TypeError:  # such as a sqlite3.Row, which cannot change
        return state

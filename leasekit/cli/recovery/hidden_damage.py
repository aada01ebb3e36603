"""Recognize damage that SQLite reads without an error, because its pages have no checksums."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from leasekit.cli.recovery.sqlite_pages import GET_ROOT_PAGE, NULL_TYPE, PageReader
from leasekit.jobs.schema import OLD_VERSION, VERSION, VERSION_TABLE

HAS_KNOWN_VERSION: Final = f"""
SELECT count(*) = 0 OR count(*) = 1 AND max(version) > {OLD_VERSION} AND max(version) <= {VERSION}
FROM {VERSION_TABLE}
"""


def has_erased_text(values: Iterable[object]) -> bool:
    """Return whether a row of one of our tables ends on a zeroed page. We store no NUL."""
    return any(isinstance(value, str) and "\0" in value for value in values)


def has_misplaced_version(source: sqlite3.Connection, read_pages: Callable[[], PageReader]) -> bool:
    """Return whether the table of the queue's version has the rows of another table.

    The version is the rowid, so a query takes any row for one. Only the stored record differs: it
    has NULL in place of the rowid, and no more fields than the table has columns.
    """
    with suppress(sqlite3.DatabaseError):
        if source.execute(HAS_KNOWN_VERSION).fetchone()[0]:
            return False  # `read_pages` copies the whole file
    columns = source.execute(f"PRAGMA table_info({VERSION_TABLE})").fetchall()
    return any(
        types[:1] != [NULL_TYPE] or len(types) > len(columns)
        for (root_page,) in source.execute(GET_ROOT_PAGE, (VERSION_TABLE,)).fetchall()
        for types in read_pages().list_serial_types(root_page)
    )

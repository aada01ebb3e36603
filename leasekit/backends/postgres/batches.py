"""Turn a compare-and-swap into SQL that is the same for any batch, so that it can be prepared."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from typing import Any, Final

from leasekit.backends.base import RowUpdate, Values
from leasekit.backends.postgres.dialect import remove_index_hints
from leasekit.postgres.prepared import MARK

# If a compare-and-swap misses a row, a division by zero aborts the transaction before the COMMIT
# in the same round trip.
REQUIRE_CHANGES: Final = f"""{MARK}
WITH changed AS ({{}} RETURNING 1) SELECT 1 / (count(*) = %s)::integer FROM changed
"""
# An array escapes its text a second time, which for so much text costs more than it saves.
MAX_ARRAY_CHARACTERS: Final = 100_000


def to_statements(update: RowUpdate, rows: Sequence[Values]) -> list[tuple[str, Values]]:
    """Return statements that fail unless they change all the rows, with their values."""
    columns = list(zip(*rows, strict=True))
    if len(rows) == 1 or any(map(_is_too_long, columns)):
        return [(_for_one_row(update.one), (*row, 1)) for row in rows]
    types = tuple("bigint" if isinstance(value, int) else "text" for value in rows[0])
    return [(_for_arrays(update.many, types), (*map(_to_array, columns), len(rows)))]


def _is_too_long(column: Sequence[Any]) -> bool:
    is_text = not isinstance(column[0], int)
    return is_text and sum(map(len, filter(None, column))) > MAX_ARRAY_CHARACTERS


@cache
def _for_one_row(template: str) -> str:
    return REQUIRE_CHANGES.format(remove_index_hints(template).replace("?", "%s"))


@cache
def _for_arrays(template: str, types: tuple[str, ...]) -> str:
    columns = ", ".join(f"unnest(%s::{name}[])" for name in types)
    return REQUIRE_CHANGES.format(remove_index_hints(template).format(rows=f"SELECT {columns}"))


def _to_array(column: Sequence[Any]) -> str:
    """Return the text form of an array of integers, or of strings and NULLs."""
    if isinstance(column[0], int):
        return "{" + ",".join(map(str, column)) + "}"
    items = [
        "NULL" if text is None else '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
        for text in column
    ]
    return "{" + ",".join(items) + "}"

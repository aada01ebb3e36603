"""Turn a compare-and-swap into SQL that is the same for any batch, so that it can be prepared."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from typing import Any, Final

from leasekit.backends.base import RowUpdate, Values
from leasekit.backends.server.dialect import remove_index_hints
from leasekit.postgres.prepared import MARK

# If a compare-and-swap misses a row, a division by zero aborts the transaction before the COMMIT
# in the same round trip.
REQUIRE_CHANGES: Final = f"""{MARK}
WITH changed AS ({{}} RETURNING 1) SELECT 1 / (count(*) = %s)::integer FROM changed
"""


def to_statement(update: RowUpdate, rows: Sequence[Values]) -> tuple[str, Values]:
    """Return a statement that fails unless it changes all the rows, and its values."""
    if len(rows) == 1:
        return _for_one_row(update.one), (*rows[0], 1)
    types = tuple("bigint" if isinstance(value, int) else "text" for value in rows[0])
    arrays = map(_to_array, zip(*rows, strict=True))
    return _for_arrays(update.many, types), (*arrays, len(rows))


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

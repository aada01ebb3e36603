"""Translate the backends' SQL templates for PostgreSQL.

A compare-and-swap becomes SQL that is the same for any batch, so that it can be prepared.
"""

import re
from collections.abc import Sequence
from functools import cache
from typing import Any, Final

from leasekit.backends.base import Dialect, RowUpdate, Values
from leasekit.backends.postgres.base import LOCK_FOR_CREATE
from leasekit.backends.postgres.prepared import MARK
from leasekit.backends.postgres.settings import CLOCK, MILLISECONDS

# Without the limit, the planner would expect 100 names, and read a whole table to find one.
_NAMES: Final = """(
    SELECT * FROM ROWS FROM (
        json_array_elements_text(%(names)s::json), json_array_elements_text(%(values)s::json),
        json_array_elements_text(%(numbers)s::json)
    ) AS list (name, value, number) LIMIT %(count)s
) AS added"""
_TABLES: Final = "SELECT tablename AS name FROM pg_tables WHERE schemaname = current_schema()"
_COLUMNS: Final = """
SELECT attname AS name, relname AS table_name FROM pg_attribute JOIN pg_class ON oid = attrelid
WHERE pg_table_is_visible(oid)
"""

DIALECT: Final = Dialect(
    parameter_format="%({})s",
    serial="bigint GENERATED ALWAYS AS IDENTITY",
    integer="bigint",
    text='text COLLATE "C"',  # job names are compared with the lease table's, which use "C"
    now=MILLISECONDS.format("statement_timestamp"),
    clock=CLOCK,
    ascii_length="octet_length",  # which does not read the value
    greatest="greatest",
    position="strpos",
    binary_collation='COLLATE "C"',
    tables=f'({_TABLES}) AS "all"',
    columns=f'({_COLUMNS}) AS "all"',
    can_write=" AND ".join(
        f"has_table_privilege(name::text, '{action}')" for action in ("SELECT", "INSERT", "DELETE")
    ),
    can_create="has_schema_privilege(current_schema(), 'CREATE')",
    for_update="FOR UPDATE",
    skip_locked="FOR UPDATE SKIP LOCKED",
    lock_schema=LOCK_FOR_CREATE,
    schema="",
    frequent=MARK,
    each_name="added.name",
    each_value="added.value",
    each_number="added.number",
    from_names=f"FROM {_NAMES}",
    in_names=f"IN (SELECT added.name FROM {_NAMES})",
)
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
    return [(_for_arrays(update.many, types), (*map(_to_array, columns), len(rows), len(rows)))]


def _is_too_long(column: Sequence[Any]) -> bool:
    is_text = not isinstance(column[0], int)
    return is_text and sum(map(len, filter(None, column))) > MAX_ARRAY_CHARACTERS


@cache
def _for_one_row(template: str) -> str:
    return REQUIRE_CHANGES.format(remove_index_hints(template).replace("?", "%s"))


@cache
def _for_arrays(template: str, types: tuple[str, ...]) -> str:
    columns = ", ".join(f"unnest(%s::{name}[])" for name in types)
    # The planner expects few rows from a limit that it cannot evaluate. It would otherwise read a
    # table of some thousand jobs to find each batch.
    rows = f"SELECT {columns} LIMIT (SELECT %s)"
    return REQUIRE_CHANGES.format(remove_index_hints(template).format(rows=rows))


def _to_array(column: Sequence[Any]) -> str:
    """Return the text form of an array of integers, or of strings and NULLs."""
    if isinstance(column[0], int):
        return "{" + ",".join(map(str, column)) + "}"
    items = {
        text: "NULL" if text is None else '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
        for text in set(column)  # most columns repeat one or two values
    }
    return "{" + ",".join(map(items.__getitem__, column)) + "}"


@cache
def render_sql(template: str) -> str:
    """Return the SQL for a template, with psycopg's placeholders for its parameters."""
    return remove_index_hints(template).format_map(DIALECT)


@cache
def remove_index_hints(statement: str) -> str:
    """Remove SQLite's `INDEXED BY` clauses."""
    return re.sub(r"INDEXED BY \w+", "", statement)

"""Translate the backends' SQL templates for PostgreSQL."""

from __future__ import annotations

import re
from functools import cache
from typing import Final

from leasekit.backends.base import Dialect
from leasekit.postgres.base import LOCK_FOR_CREATE
from leasekit.postgres.prepared import MARK
from leasekit.postgres.settings import CLOCK, MILLISECONDS

# Without the limit, the planner would expect 100 names, and read a whole table to find one.
_NAMES: Final = """(
    SELECT * FROM ROWS FROM (
        json_array_elements_text(%(names)s::json), json_array_elements_text(%(values)s::json),
        json_array_elements_text(%(numbers)s::json)
    ) AS list (name, value, number) LIMIT %(count)s
) AS added"""
_TABLES: Final = "SELECT tablename AS name FROM pg_tables WHERE schemaname = current_schema()"

DIALECT: Final = Dialect(
    parameter_format="%({})s",
    serial="bigint GENERATED ALWAYS AS IDENTITY",
    integer="bigint",
    text='text COLLATE "C"',  # job names are compared with the lease table's, which use "C"
    now=MILLISECONDS.format("statement_timestamp"),
    clock=CLOCK,
    ascii_length="octet_length",  # which does not read the value
    tables=f'({_TABLES}) AS "all"',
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
READ_CLOCK: Final = "SELECT {clock}"


@cache
def render_sql(template: str) -> str:
    """Return the SQL for a template, with psycopg's placeholders for its parameters."""
    return remove_index_hints(template).format_map(DIALECT)


@cache
def remove_index_hints(statement: str) -> str:
    """Remove SQLite's `INDEXED BY` clauses."""
    return re.sub(r"INDEXED BY \w+", "", statement)

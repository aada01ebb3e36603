"""Choose the schema of the tables when the URL names none.

The choice follows the server's search path. Releases before 0.17.0 ignored that path and always
used `public`, so tables in `public` count even if the path does not reach them. Choosing another
schema beside them would let two workers hold the same name.
"""

from __future__ import annotations

from typing import Final

from leasekit.errors import ServerError
from leasekit.postgres.connection import COMMIT, ConnectionManager, Statement
from leases import LeaseRow

OLD_SCHEMA: Final = "public"
BEGIN_READ: Final = "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY;"
# NULL selects the path with which the session began. Behind a pooler, the current one may have been
# set by another client.
SET_PATH: Final = "SELECT set_config('search_path', %(path)s, true)"
# An application can have a table of its own that is named `lease`, so the columns are compared.
LIST_SCHEMAS: Final = f"""
SELECT nspname, position IS NOT NULL, ARRAY(
    SELECT attname::text FROM pg_catalog.pg_attribute
    WHERE attrelid = (
        SELECT oid FROM pg_catalog.pg_class WHERE relname = 'lease' AND relnamespace = schema.oid
    ) AND attnum > 0 AND NOT attisdropped
    ORDER BY attnum
)
FROM pg_catalog.pg_namespace AS schema, array_position(current_schemas(false), nspname) AS position
WHERE (position IS NOT NULL OR nspname = '{OLD_SCHEMA}') AND NOT starts_with(nspname, 'pg_')
ORDER BY position
"""
URL_ADVICE: Final = "name the schema in the URL: ?options=-csearch_path%3DNAME"


def choose_schema(manager: ConnectionManager, path: str | None, timeout_seconds: float) -> str:
    """Return the schema that has the tables, or else the one in which to create them.

    `path` replaces the search path of the role and the database. Raise ServerError if there is no
    such schema, or if the choice is ambiguous.
    """
    queries: list[Statement] = [(SET_PATH, {"path": path}), (LIST_SCHEMAS, {}), (COMMIT, {})]
    try:
        ((effective_path,),), rows = manager.begin(
            BEGIN_READ, timeout_seconds, queries, needs_writable=False
        )
    finally:
        manager.rollback()
    with_tables = [name for name, _, columns in rows if tuple(columns) == LeaseRow._fields]
    if OLD_SCHEMA in with_tables[1:]:
        raise ServerError(
            f"both schema {with_tables[0]!r}, which search_path selects, and schema {OLD_SCHEMA!r} "
            f"have lease tables; {URL_ADVICE}"
        )
    candidates = with_tables or [name for name, is_in_path, _ in rows if is_in_path]
    if not candidates:
        raise ServerError(
            f"search_path is {effective_path!r}, but no such schema exists that this role can use; "
            f"create one or GRANT USAGE on it, or {URL_ADVICE}"
        )
    return str(candidates[0])

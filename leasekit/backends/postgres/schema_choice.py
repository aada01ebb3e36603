"""Choose the schema of the tables when the URL names none.

The choice follows the server's search path. Tables in `public` count even if the path does not
reach them, because choosing another schema beside them would let two workers hold the same name.
"""

from typing import Final, NamedTuple

from leasekit.backends.base import Row
from leasekit.backends.postgres.base import LOCK_FOR_CREATE
from leasekit.backends.postgres.connection import COMMIT, ConnectionManager, Statement
from leasekit.backends.postgres.tables import CREATE_LEASE
from leasekit.backends.postgres.urls import IDENTIFIER, parse_schema
from leasekit.errors import ServerError
from leases import LeaseRow

OLD_SCHEMA: Final = "public"
BEGIN_READ: Final = "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY;"
# NULL selects the path with which the session began. Behind a pooler, the current one may have been
# set by another client.
SET_PATH: Final = "SELECT set_config('search_path', %(path)s, true)"
# An application can have a table of its own that is named `lease`, so the columns are compared.
LIST_SCHEMAS: Final = """
SELECT nspname, position IS NOT NULL, ARRAY(
    SELECT attname::text FROM pg_catalog.pg_attribute
    WHERE attrelid = (
        SELECT oid FROM pg_catalog.pg_class WHERE relname = 'lease' AND relnamespace = schema.oid
    ) AND attnum > 0 AND NOT attisdropped
    ORDER BY attnum
)
FROM pg_catalog.pg_namespace AS schema, array_position(current_schemas(false), nspname) AS position
WHERE (position IS NOT NULL OR {others}) AND NOT starts_with(nspname, 'pg_')
ORDER BY position, nspname
"""
LIST_CANDIDATES: Final = LIST_SCHEMAS.format(others=f"nspname = '{OLD_SCHEMA}'")
LIST_ALL: Final = LIST_SCHEMAS.format(others="TRUE")
URL_ADVICE: Final = "name the schema in the URL: ?options=-csearch_path%3DNAME"


class SchemaChoice(NamedTuple):
    """The schema of a backend."""

    name: str
    is_guess: bool  # it has no tables yet, and another role's path could lead to another schema


def choose_schema(
    manager: ConnectionManager, path: str | None, timeout_seconds: float
) -> SchemaChoice:
    """Return the schema that has the tables, or else the one in which to create them.

    `path` replaces the search path of the role and the database. Raise ServerError if there is no
    such schema, or if the choice is ambiguous.
    """
    queries: list[Statement] = [(SET_PATH, {"path": path}), (LIST_CANDIDATES, {}), (COMMIT, {})]
    try:
        ((effective_path,),), rows = manager.begin(
            BEGIN_READ, timeout_seconds, queries, needs_writable=False
        )
    finally:
        manager.rollback()
    with_tables = _list_with_tables(rows)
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
    before, user, _ = effective_path.partition("$user")
    named = [parse_schema(match[0]) for match in IDENTIFIER.finditer(before)]
    is_named = not user or candidates[0] in named
    return SchemaChoice(candidates[0], is_guess=not (is_named or with_tables))


def create_first_table(manager: ConnectionManager, timeout_seconds: float) -> None:
    """Create the lease table in a guessed schema. Raise ServerError if another schema has one."""

    def create() -> None:
        manager.execute(LOCK_FOR_CREATE)  # two roles can start at the same time
        with_tables = _list_with_tables(manager.execute(LIST_ALL).fetchall())
        if with_tables and manager.schema not in with_tables:
            raise ServerError(
                f"refusing to create lease tables in schema {manager.schema!r}, because schema "
                f"{with_tables[0]!r} has some, and workers of the two would not exclude each "
                f"other; {URL_ADVICE}"
            )
        if not with_tables:
            manager.execute(CREATE_LEASE.format(schema=manager.quoted_schema))

    manager.run(create, timeout_seconds)


def _list_with_tables(rows: list[Row]) -> list[str]:
    return [name for name, _, columns in rows if tuple(columns) == LeaseRow._fields]

"""Refuse PostgreSQL tables in which row-level security would hide every row without an error.

Turning `row_security` off would also refuse a role that a policy admits. The condition of a policy
is not examined.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal

from leasekit.backends.base import QUEUE_TABLE, Query, Row, Session
from leasekit.errors import ServerError

POLICY_COMMANDS: Final = {"SELECT": "r", "UPDATE": "w", "DELETE": "d"}  # see pg_policy.polcmd
READ_TABLES: Final = "lease", QUEUE_TABLE, "leases_effect"  # which give a name its state
WORK_TABLES: Final = *READ_TABLES, "leases_generation", "leases_installation"  # and its steps
UPDATED_TABLES: Final = "lease", QUEUE_TABLE, "sink"  # by each claim
LIST_HIDDEN_TABLES: Final = """
SELECT relname::text, current_user::text, {command}::text FROM pg_catalog.pg_class AS class
WHERE relnamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = current_schema())
AND relname = ANY(string_to_array({names}, ' ')::name[]) AND row_security_active(class.oid)
AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_policy, unnest(polroles) AS role
    WHERE polrelid = class.oid AND polpermissive AND polqual IS NOT NULL
    AND polcmd::text IN ('*', {code})
    AND CASE role WHEN 0 THEN TRUE ELSE pg_has_role(role, 'USAGE') END
)
ORDER BY relname
"""

Command = Literal["SELECT", "UPDATE", "DELETE"]


def check_row_security(session: Session, *, deletes: bool = False) -> None:
    """Raise ServerError if this role's work would silently miss jobs or their steps."""
    if session.backend.is_server:
        queries = [list_hidden("SELECT", WORK_TABLES), list_hidden("UPDATE", UPDATED_TABLES)]
        if deletes:
            queries.append(list_hidden("DELETE", [QUEUE_TABLE, "leases_effect"]))
        for rows in session.read(*queries).results:
            refuse_hidden(rows)


def list_hidden(command: Command, tables: Sequence[str]) -> Query:
    """Return the query for those of the tables in which `command` would find no row."""
    code = POLICY_COMMANDS[command]
    return LIST_HIDDEN_TABLES, {"names": " ".join(tables), "command": command, "code": code}


def refuse_hidden(rows: Sequence[Row]) -> None:
    """Raise ServerError if that query has returned a row."""
    if rows:
        _, role, command = rows[0]
        tables = ", ".join(name for name, *_ in rows)
        raise ServerError(
            f"row-level security hides all rows of {tables} from role {role!r}, which no policy "
            f"admits for {command}; CREATE POLICY for that role, or DISABLE ROW LEVEL SECURITY"
        )

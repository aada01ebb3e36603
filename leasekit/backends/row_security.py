"""Refuse PostgreSQL tables in which row-level security would hide every row without an error.

Turning `row_security` off would also refuse a role that a policy admits. This module instead
evaluates the policies that apply to the role. One that reads a column may be meant to hide rows,
so it causes only a warning, and only if the role sees no job at all.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from typing import Final, Literal

from leasekit.backends.base import QUEUE_TABLE, Query, Row, Session, Snapshot
from leasekit.errors import ServerError
from leasekit.events.logger import get_logger

POLICY_COMMANDS: Final = {"SELECT": "r", "UPDATE": "w", "DELETE": "d"}  # see pg_policy.polcmd
READ_TABLES: Final = "lease", QUEUE_TABLE, "leases_effect"  # which give a name its state
WORK_TABLES: Final = *READ_TABLES, "leases_generation", "leases_installation"  # and its steps
UPDATED_TABLES: Final = "lease", QUEUE_TABLE, "sink"  # by each claim
# The last column is an SQL expression. It is false if the role sees no row, and null if in doubt.
LIST_SECURED_TABLES: Final = f"""
SELECT relname::text, current_user::text, {{command}}::text, (
    SELECT concat_ws(
        ' AND ',
        '(' || coalesce(string_agg(admits, ' OR ') FILTER (WHERE polpermissive), 'FALSE') || ')',
        string_agg(admits, ' AND ') FILTER (WHERE NOT polpermissive)
    )
    FROM pg_catalog.pg_policy, LATERAL (
        SELECT CASE
            WHEN strpos(polqual::text, ':varno') = 0  -- it reads no column
            THEN '(' || pg_get_expr(polqual, polrelid) || ') IS TRUE'
            WHEN relname = '{QUEUE_TABLE}' AND has_table_privilege(class.oid, 'SELECT')
            THEN '(EXISTS (SELECT FROM {QUEUE_TABLE}) OR NULL)'
            ELSE 'TRUE'
        END AS admits
    ) AS policy
    WHERE polrelid = class.oid AND polqual IS NOT NULL AND polcmd::text IN ('*', {{code}})
    AND EXISTS (
        SELECT FROM unnest(polroles) AS role
        WHERE CASE role WHEN 0 THEN TRUE ELSE pg_has_role(role, 'USAGE') END
    )
)
FROM pg_catalog.pg_class AS class
WHERE relnamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = current_schema())
AND relname = ANY(string_to_array({{names}}, ' ')::name[]) AND row_security_active(class.oid)
ORDER BY relname
"""
TEMPLATE_ESCAPES: Final = str.maketrans({"{": "{{", "}": "}}", "%": "%%"})

Command = Literal["SELECT", "UPDATE", "DELETE"]


def check_row_security(session: Session, *, deletes: bool = False) -> None:
    """Raise ServerError if this role's work would silently miss jobs or their steps."""
    if session.backend.is_server:
        queries = [list_secured("SELECT", WORK_TABLES), list_secured("UPDATE", UPDATED_TABLES)]
        if deletes:
            queries.append(list_secured("DELETE", [QUEUE_TABLE, "leases_effect"]))
        for tables in session.read(*queries).results:
            refuse_hidden(tables, session.read)


def list_secured(command: Command, tables: Sequence[str]) -> Query:
    """Return the query for those of the tables in which policies restrict `command`."""
    code = POLICY_COMMANDS[command]
    return LIST_SECURED_TABLES, {"names": " ".join(tables), "command": command, "code": code}


def refuse_hidden(tables: Sequence[Row], read: Callable[[Query], Snapshot]) -> None:
    """Raise ServerError if the command would find no row in a table that this query has listed."""
    if not tables:
        return
    _, role, command, _ = tables[0]
    conditions = ", ".join(condition for *_, condition in tables).translate(TEMPLATE_ESCAPES)
    (verdicts,) = read((f"SELECT {conditions}", {})).results[0]
    if hidden := [row[0] for row, admits in zip(tables, verdicts, strict=True) if admits is False]:
        raise ServerError(
            f"row-level security hides all rows of {', '.join(hidden)} from role {role!r}, which "
            f"no policy admits for {command}; CREATE POLICY for that role, meet the condition of "
            "its policies, or DISABLE ROW LEVEL SECURITY"
        )
    if None in verdicts:
        _warn_of_invisible_jobs(role)


@cache  # once for each role
def _warn_of_invisible_jobs(role: str) -> None:
    get_logger().warning(
        "role %r sees no job, and row-level security filters %s; if jobs are missing, check the "
        "condition of its policies",
        role,
        QUEUE_TABLE,
    )

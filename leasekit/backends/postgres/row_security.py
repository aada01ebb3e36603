"""Keep row-level security from hiding a PostgreSQL queue without an error.

Turning `row_security` off would also refuse a role that a policy admits. This module refuses a
role that has no policy, and warns if a policy's condition may hide jobs. It does not evaluate the
condition, which can depend on the privileges, the transaction and the row. There is no warning if
the role has a policy with `USING (true)`, or sees a job under `FOR ALL` policies that read no
column.
"""

from collections.abc import Callable, Sequence
from functools import cache
from typing import Final, Literal
lazy import logging

from leasekit.backends.base import QUEUE_TABLE, Query, Row, Session, Snapshot
from leasekit.backends.retry import is_transient
from leasekit.errors import ServerError

POLICY_COMMANDS: Final = {"SELECT": "r", "UPDATE": "w", "DELETE": "d"}  # see pg_policy.polcmd
READ_TABLES: Final = "lease", QUEUE_TABLE, "leases_effect"  # which give a name its state
WORK_TABLES: Final = *READ_TABLES, "leases_generation", "leases_installation"  # and its steps
UPDATED_TABLES: Final = "lease", QUEUE_TABLE, "sink"  # by each claim
# The last column says which rows the role's policies admit. `:varno` marks the use of a column.
LIST_SECURED_TABLES: Final = """
SELECT relname::text, current_user::text, {command}::text, (
    SELECT CASE
        WHEN bool_or(applies AND polpermissive) IS NOT TRUE THEN 'none'
        WHEN bool_or(applies AND polpermissive AND is_true)
            AND NOT bool_or(applies AND NOT polpermissive AND NOT is_true) THEN 'all'
        WHEN bool_and(polcmd = '*' AND strpos(polqual::text, ':varno') = 0)
            AND has_table_privilege(class.oid, 'SELECT') THEN 'all or none'
        ELSE 'some'
    END
    FROM pg_catalog.pg_policy, LATERAL (
        SELECT polcmd::text IN ('*', {code}), pg_get_expr(polqual, polrelid) = 'true'
    ) AS policy (applies, is_true)
    WHERE polrelid = class.oid AND polqual IS NOT NULL AND EXISTS (
        SELECT FROM unnest(polroles) AS role
        WHERE CASE role WHEN 0 THEN TRUE ELSE pg_has_role(role, 'USAGE') END
    )
)
FROM pg_catalog.pg_class AS class
WHERE relnamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = current_schema())
AND relname = ANY(string_to_array({names}, ' ')::name[]) AND row_security_active(class.oid)
ORDER BY relname
"""
FIND_ANY_JOB: Final = f"SELECT 1 FROM {QUEUE_TABLE} LIMIT 1"

Command = Literal["SELECT", "UPDATE", "DELETE"]


def check_row_security(session: Session, *, deletes: bool = False) -> None:
    """Raise ServerError if this role's work would silently miss jobs or their steps."""
    if session.backend.is_server:
        queries = [list_secured("SELECT", WORK_TABLES), list_secured("UPDATE", UPDATED_TABLES)]
        if deletes:
            queries.append(list_secured("DELETE", [QUEUE_TABLE, "leases_effect"]))
        for tables in session.read(*queries).results:
            check_policies(tables, session.read)


def list_secured(command: Command, tables: Sequence[str]) -> Query:
    """Return the query for those of the tables in which policies restrict `command`."""
    code = POLICY_COMMANDS[command]
    return LIST_SECURED_TABLES, {"names": " ".join(tables), "command": command, "code": code}


def check_policies(tables: Sequence[Row], read: Callable[[Query], Snapshot]) -> None:
    """Raise ServerError if that query has found a table without a policy, or warn of a doubt."""
    for name, role, command, admitted in tables:
        if admitted == "none":
            hidden = ", ".join(table for table, *_, rows in tables if rows == "none")
            raise ServerError(
                f"row-level security hides all rows of {hidden} from role {role!r}, which no "
                f"policy admits for {command}; CREATE POLICY for that role, or DISABLE ROW LEVEL "
                "SECURITY"
            )
        if name != QUEUE_TABLE or admitted == "all":
            continue
        if admitted == "some" or not _sees_a_job(read):
            _warn_of_condition(role)


def _sees_a_job(read: Callable[[Query], Snapshot]) -> bool:
    try:
        return bool(read((FIND_ANY_JOB, {})).results[0])
    except ServerError as error:  # a condition can fail, and the caller may not need the queue
        if is_transient(error):
            raise
        return False


@cache  # once for each role
def _warn_of_condition(role: str) -> None:
    logging.getLogger("leasekit").warning(
        "row-level security may hide jobs from role %r, or keep it from claiming them; check the "
        "conditions of the policies on %s, or give the role one with USING (true)",
        role,
        QUEUE_TABLE,
    )

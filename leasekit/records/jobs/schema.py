"""Create and migrate the queue's tables, and read a queue without migrating it.

    Version   Written by        Jobs are in      Version is recorded in
    1         before 0.12.0     leases_job       nothing
    2         0.12.0            leases_queue     leases_schema
    3         0.13.0            leases_queue     leases_schema
    4         0.14.0 or later   leases_queue     leases_schema

Releases before 0.12.0 check no version, and would run jobs without their payloads. Version 2
therefore keeps a table named `leases_job` that has none of their columns. Each of their queue
statements fails on it, even on a connection that was opened before the migration, and they cannot
create a second queue.

Version 3 adds the tables of `leasekit.records.jobs.operations`. It excludes 0.12.0, whose `forget`
would keep a name's operation IDs, so that the next job of that name would skip its steps.

Version 4 adds the table of `leasekit.holds.effects`. It excludes 0.13.0, which would complete or
forget a job that has an open intent.
"""

import os
from collections.abc import Callable, Collection
from typing import Final
from weakref import WeakSet

from leasekit.backends.base import (
    OLD_QUEUE_TABLE,
    QUEUE_TABLE,
    Backend,
    Parameters,
    Row,
    Session,
    copy_grants,
)
from leasekit.backends.retry import DATABASE_ERRORS, retry_briefly
from leasekit.errors import SchemaTooNew

NO_QUEUE: Final = 0
OLD_VERSION: Final = 1
VERSION_WITHOUT_OPERATIONS: Final = 2
VERSION_WITHOUT_EFFECTS: Final = 3
VERSION: Final = 4
VERSION_TABLE: Final = "leases_schema"
GENERATION_TABLE: Final = "leases_generation"
EFFECT_TABLE: Final = "leases_effect"
HAS_JOB_IN_QUEUE: Final = "SELECT 1 FROM leases_queue AS job WHERE queue = {queue} LIMIT 1"
DEFAULT_QUEUE: Final = "default"
# A job's `owner` while its attempt is running but not counted. Otherwise that column names the
# worker until the outcome is recorded, and is then NULL, which is all that version 0.20.0 tests.
UNCOUNTED_OWNER: Final = ""

LIST_TABLES: Final = f"""
SELECT name FROM {{tables}} WHERE name IN (
    'lease', 'sink', '{OLD_QUEUE_TABLE}', '{QUEUE_TABLE}', '{VERSION_TABLE}', '{GENERATION_TABLE}',
    '{EFFECT_TABLE}'
)
"""
GET_VERSION: Final = "SELECT max(version) FROM leases_schema"

# For a list after IN, SQLite would build a temporary index on every update.
_STATE_CHECK: Final = """CHECK (
    state = 'open' OR state = 'done' OR state = 'given up' OR state = 'cancelled'
    OR state = 'unknown'
)"""
_OLD_COLUMNS: Final = "number, name, state, due, attempts, epoch, owner, place, reason"
# The JSON columns come last, because SQLite reads a row only as far as a query needs.
_NEW_COLUMNS: Final = (
    f"queue {{text}} NOT NULL DEFAULT '{DEFAULT_QUEUE}'",
    "priority {integer} NOT NULL DEFAULT 0",
    "ready_at {integer} NOT NULL DEFAULT 0",
    "result_error {text}",
    "result {text}",
    "payload {text}",
)
_CREATE_QUEUE: Final = f"""
CREATE TABLE leases_queue (
    number {{serial}} PRIMARY KEY,
    name {{text}} NOT NULL UNIQUE,
    state {{text}} NOT NULL {_STATE_CHECK},
    due {{integer}} NOT NULL,
    attempts {{integer}} NOT NULL DEFAULT 0 CHECK (attempts >= 0),
    epoch {{integer}} NOT NULL DEFAULT 0,
    owner {{text}},
    place {{text}},
    reason {{text}},
    {", ".join(_NEW_COLUMNS)}
)
"""
# SQLite cannot change a CHECK constraint, so it copies the rows.
_MIGRATE_SQLITE: Final = (
    _CREATE_QUEUE,
    f"INSERT INTO leases_queue ({_OLD_COLUMNS}) SELECT {_OLD_COLUMNS} FROM leases_job",
    "DROP TABLE leases_job",
)
# Renaming keeps the table's owner and privileges.
_MIGRATE_POSTGRES: Final = (
    "ALTER TABLE leases_job RENAME TO leases_queue",
    "DROP INDEX IF EXISTS leases_job_due",
    "ALTER TABLE leases_queue DROP CONSTRAINT leases_job_state_check",
    f"ALTER TABLE leases_queue ADD {_STATE_CHECK}, ADD {', ADD '.join(_NEW_COLUMNS)}",
)
_COMPLETE_VERSION_2: Final = (
    """
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, due DESC, priority DESC, ready_at, number)
""",
    "CREATE TABLE leases_job (moved_to_leases_queue {integer})",
    "CREATE TABLE leases_schema (version {integer} PRIMARY KEY)",
)
_ADD_VERSION_3: Final = (
    """
CREATE TABLE leases_installation (
    only_row {integer} PRIMARY KEY CHECK (only_row = 1),
    id {text} NOT NULL
)
""",
    "CREATE TABLE leases_generation (name {text} NOT NULL PRIMARY KEY, generation {text} NOT NULL)",
)
_ADD_VERSION_4: Final = (
    """
CREATE TABLE leases_effect (
    name {text} NOT NULL,
    step {text} NOT NULL,
    operation_id {text} NOT NULL,
    state {text} NOT NULL CHECK (
        state = 'open' OR state = 'cleared' OR state = 'done' OR state = 'forgotten'
    ),
    attempt {integer} NOT NULL CHECK (attempt >= 1),
    first_open_attempt {integer} NOT NULL,
    may_repeat {integer} NOT NULL,
    was_reported {integer} NOT NULL,
    was_resolved {integer} NOT NULL,
    epoch {integer} NOT NULL,
    call_id {text} NOT NULL,
    result_error {text},
    result {text},
    PRIMARY KEY (name, step)
)
""",
    "CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open'",
    "DELETE FROM leases_schema",
    f"INSERT INTO leases_schema VALUES ({VERSION})",
)
CREATE_INSTALLATION_ID: Final = """
INSERT INTO leases_installation VALUES (1, {id}) ON CONFLICT (only_row) DO NOTHING
"""
# For any other role this fails first, with a message whose hint says that the owner must migrate.
_REQUIRE_OWNER: Final = "COMMENT ON TABLE leases_schema IS 'The version of the job queue'"
# A role that could use or dump the queue before a migration needs no further GRANT.
_GRANT_VERSION_2: Final = "GRANT SELECT ON leases_schema, leases_job TO PUBLIC"

_OLD_QUEUE_AS_NEW: Final = f"""(
SELECT {_OLD_COLUMNS}, '{DEFAULT_QUEUE}' AS queue, 0 AS priority, 0 AS ready_at,
    NULL AS result_error, NULL AS result, NULL AS payload
FROM leases_job
)"""

_migrated_sessions: Final[WeakSet[Session]] = WeakSet()

Reader = Backend | Session


def migrate_once(session: Session) -> None:
    """Create or migrate the queue atomically. The caller's statements notice a later version."""
    if session in _migrated_sessions:
        return
    if read_version(session) != VERSION:
        # Another process may have done it in the meantime, so look again under the lock.
        with session.transaction(("{lock_schema}", {}), (LIST_TABLES, {})) as transaction:
            tables = {name for (name,) in transaction.results[-1]}
            if EFFECT_TABLE not in tables:
                is_server = session.backend.is_server
                transaction.change_schema(_list_statements(tables, is_server=is_server))
                transaction.execute(CREATE_INSTALLATION_ID, {"id": random_id()})
        read_version(session)  # that process may belong to a later release
    _migrated_sessions.add(session)


def _list_statements(tables: Collection[str], *, is_server: bool) -> list[str]:
    """Return the statements that bring a database with these tables to the current version."""
    statements: list[str] = []
    if VERSION_TABLE not in tables:
        if OLD_QUEUE_TABLE in tables:
            statements += _MIGRATE_POSTGRES if is_server else _MIGRATE_SQLITE
        else:
            statements.append(_CREATE_QUEUE)
        statements += _COMPLETE_VERSION_2
        if is_server:
            statements.append(_GRANT_VERSION_2)
    if is_server:
        statements.append(_REQUIRE_OWNER)
    new_tables = [EFFECT_TABLE]
    if GENERATION_TABLE not in tables:
        statements += _ADD_VERSION_3
        new_tables += "leases_installation", GENERATION_TABLE
    statements += _ADD_VERSION_4
    if is_server:
        statements.append(copy_grants(QUEUE_TABLE, new_tables))
    return statements


def random_id() -> str:
    """Return a new installation ID or generation: 128 random bits in hexadecimal."""
    return os.urandom(16).hex()


def read_version(reader: Reader) -> int:
    """Return the version of the queue, or NO_QUEUE. Raise SchemaTooNew if it is unsupported."""
    tables = {name for (name,) in reader.read((LIST_TABLES, {})).results[0]}
    return version_of(tables, lambda: reader.read((GET_VERSION, {})).results[0][0][0])


def version_of(tables: Collection[str], get_recorded: Callable[[], int | None]) -> int:
    """Like `read_version`, given the result of LIST_TABLES and a way to run GET_VERSION."""
    if VERSION_TABLE in tables:
        check_version(get_recorded())
        if EFFECT_TABLE in tables:
            return VERSION
        return VERSION_WITHOUT_EFFECTS if GENERATION_TABLE in tables else VERSION_WITHOUT_OPERATIONS
    return OLD_VERSION if OLD_QUEUE_TABLE in tables else NO_QUEUE


def check_version(recorded: int | None) -> None:
    """Raise SchemaTooNew for a later version. `leases salvage` can leave none recorded."""
    if recorded is not None and recorded > VERSION:
        raise SchemaTooNew(
            f"the queue has schema version {recorded}, but this release supports only up to "
            f"{VERSION}; upgrade leases"
        )


def read_any_version[Result](reader: Reader, read: Callable[[int], Result]) -> Result:
    """Call `read` with the queue's version, and again if a migration made it fail."""
    version = read_version(reader)
    try:
        return read(version)
    except DATABASE_ERRORS:
        if version != OLD_VERSION or read_version(reader) == OLD_VERSION:
            raise
    return read(VERSION)


def select_jobs(reader: Reader, template: str, parameters: Parameters) -> list[Row]:
    """Run one read-only query on a queue of any version. Without a queue, it has no rows."""

    def select(version: int) -> list[Row]:
        if version == NO_QUEUE:
            return []
        return reader.read((for_version(template, version), parameters)).results[0]

    return read_any_version(reader, select)


def check_single_queue(backend: Backend, queue: str | None) -> None:
    """Raise ValueError for what looks like a list of queues, unless it is one that has jobs."""

    def has_jobs() -> bool:
        return backend.exists() and bool(select_jobs(backend, HAS_JOB_IN_QUEUE, {"queue": queue}))

    if queue and "," in queue and not retry_briefly(has_jobs):
        raise ValueError(
            f"no job is in a queue named {queue!r}, and a comma does not separate queues; for a "
            "worker, repeat --queue, or pass a mapping of queues to handlers"
        )


def for_version(template: str, version: int) -> str:
    """Adapt a read-only query from `leasekit.records.jobs.sql` to the queue's version."""
    if version == OLD_VERSION:
        return template.replace("FROM leases_queue AS job", f"FROM {_OLD_QUEUE_AS_NEW} AS job")
    return template

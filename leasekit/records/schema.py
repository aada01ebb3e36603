"""The queue's tables, in their current version. `leasekit.records.migrations` creates them.

docs/reference/schemas.md explains the columns that users can query. The others have comments here.
"""

import os
from collections.abc import Mapping
from typing import Final

from leasekit.errors import SchemaTooNew

VERSION: Final = 6
VERSION_TABLE: Final = "leases_schema"
GENERATION_TABLE: Final = "leases_generation"
EFFECT_TABLE: Final = "leases_effect"
LOCK_TABLE: Final = "leases_lock"
SCHEDULE_TABLE: Final = "leases_schedule"
WORKER_TABLE: Final = "leases_worker"
DEFAULT_QUEUE: Final = "default"

GET_VERSION: Final = "SELECT max(version) FROM leases_schema"
SET_VERSION: Final = "DELETE FROM leases_schema", f"INSERT INTO leases_schema VALUES ({VERSION})"
CREATE_INSTALLATION_ID: Final = """
INSERT INTO leases_installation (only_row, id) VALUES (1, {id}) ON CONFLICT (only_row) DO NOTHING
"""

# For a list after IN, SQLite would build a temporary index on every update.
STATE_CHECK: Final = """CHECK (
    state = 'open' OR state = 'done' OR state = 'given up' OR state = 'cancelled'
    OR state = 'unknown'
)"""
# The JSON columns come last, because SQLite reads a row only as far as a query needs. A migrated
# table has another order, so every statement names its columns. An integer must be NOT NULL; see
# `RowUpdate`.
QUEUE_COLUMNS: Final = {
    "number": "{serial} PRIMARY KEY",
    "name": "{text} NOT NULL UNIQUE",
    "state": f"{{text}} NOT NULL {STATE_CHECK}",
    "due": "{integer} NOT NULL",
    "attempts": "{integer} NOT NULL DEFAULT 0 CHECK (attempts >= 0)",
    "epoch": "{integer} NOT NULL DEFAULT 0",
    "attempt_state": """{text} NOT NULL DEFAULT 'ended' CHECK (
        attempt_state = 'ended' OR attempt_state = 'counted' OR attempt_state = 'uncounted'
    )""",
    "owner": "{text}",
    "place": "{text}",  # the staging directory of the latest attempt
    # What `reason` means for the next attempt, which never depends on its wording.
    "reason_kind": """{text} NOT NULL DEFAULT 'other' CHECK (
        reason_kind = 'other' OR reason_kind = 'worker died' OR reason_kind = 'held up'
        OR reason_kind = 'blocked'
    )""",
    "lock_waits": "{integer} NOT NULL DEFAULT 0",  # the attempts in a row that were blocked
    "reason": "{text}",
    "error_type": "{text}",
    "queue": f"{{text}} NOT NULL DEFAULT '{DEFAULT_QUEUE}'",
    "priority": "{integer} NOT NULL DEFAULT 0",
    "ready_at": "{integer} NOT NULL DEFAULT 0",
    # Which searches read the job: empty for a plain job, 'tasks' for a task's, 'unserved by
    # DIGESTS' once a worker without its task has moved it, 'waiting for LOCK' once a worker has
    # found its lock held, 'absorbed by JOB' while it follows a unique job, and 'done by TASK' once
    # it is done, if `keep` applies to it.
    "lane": "{text} NOT NULL DEFAULT ''",
    "task": "{text}",
    "lock_name": "{text}",
    "origin": "{text}",
    "added_at": "{integer} NOT NULL DEFAULT 0",
    "started_at": "{integer} NOT NULL DEFAULT 0",
    "finished_at": "{integer} NOT NULL DEFAULT 0",
    "unique_key": "{text}",  # for a unique task, a digest of the queue, the task and the arguments
    "parent": "{text}",
    "parent_generation": "{text}",  # from which, with `parent`, the job has its name
    # The profiles of the workers whose function could not take the job's arguments. A profile is a
    # digest of a worker's queues, tasks and parameters.
    "left_by": "{text}",
    # The workers whose attempts ended before their handlers did, and digests of their holds for
    # which the job has waited, separated by tabs.
    "earlier_owners": "{text}",
    # JSON with `done`, `total`, `note` and an `epoch`. It applies while that is the job's epoch.
    "progress": "{text}",
    "result_error": "{text}",
    "result": "{text}",
    "payload": "{text}",
}
INSTALLATION_COLUMNS: Final = {
    "only_row": "{integer} PRIMARY KEY CHECK (only_row = 1)",
    "id": "{text} NOT NULL",
    # The latest time in the name of a task's job that has been removed. After a lost reply,
    # `Task.add` tries again only if its name has a later one.
    "last_removed": "{text} NOT NULL DEFAULT ''",
}
LOCK_COLUMNS: Final = {
    "name": "{text} NOT NULL PRIMARY KEY",
    "job": "{text} NOT NULL",
    "epoch": "{integer} NOT NULL",
    "ttl_ms": "{integer} NOT NULL DEFAULT 0",  # of that job's lease
    "kept_until": "{integer} NOT NULL DEFAULT 0",  # until when it stays taken without a lease
    "profile": "{text} NOT NULL DEFAULT ''",  # of that job's worker
    "next_profile": "{text}",  # of the worker that has reserved the lock
    "patience_ms": "{integer} NOT NULL DEFAULT 0",  # for which the free lock waits for that worker
}
SCHEDULE_COLUMNS: Final = {  # `leasekit.records.tasks.schedules` describes them
    "queue": "{text} NOT NULL DEFAULT ''",
    "task": "{text} NOT NULL",
    "last_time": "{integer} NOT NULL",
    "skipped_time": "{integer} NOT NULL DEFAULT 0",
    "named_until": "{integer} NOT NULL DEFAULT 0",
    "job": "{text}",
    "versions": "{text} NOT NULL",  # JSON: the time after which each version has runs
    "created_at": "{integer} NOT NULL DEFAULT 0",
    "expression": "{text} NOT NULL DEFAULT ''",
    "timezone": "{text}",
    "next_time": "{integer} NOT NULL DEFAULT 0",
    "skipped_by": "{text}",
    "skipped_since": "{integer} NOT NULL DEFAULT 0",
}
SCHEDULE_KEY: Final = "PRIMARY KEY (queue, task)"
WORKER_COLUMNS: Final = {
    "token": "{text} NOT NULL PRIMARY KEY",  # random, because a process's workers share `owner`
    "owner": "{text} NOT NULL",
    "version": "{text} NOT NULL",
    "slots": "{integer} NOT NULL",
    "started_at": "{integer} NOT NULL",
    "seen_at": "{integer} NOT NULL",
    "is_draining": "{integer} NOT NULL",
    "queues": "{text} NOT NULL",  # a JSON array of names
    "tasks": "{text}",  # the same, or null if the worker runs plain jobs
}


def _create_table(table: str, columns: Mapping[str, str], *constraints: str) -> str:
    lines = [f"{name} {definition}" for name, definition in columns.items()]
    return f"CREATE TABLE {table} (\n    {',\n    '.join([*lines, *constraints])}\n)"


CREATE_QUEUE: Final = _create_table("leases_queue", QUEUE_COLUMNS)
CREATE_SCHEDULE: Final = _create_table(SCHEDULE_TABLE, SCHEDULE_COLUMNS, SCHEDULE_KEY)
CREATE_QUEUE_INDEXES: Final = (
    """
CREATE INDEX leases_queue_order
ON leases_queue (state, queue, lane, due DESC, priority DESC, ready_at, number)
""",
    """
CREATE INDEX leases_queue_unique ON leases_queue (unique_key)
WHERE unique_key IS NOT NULL AND due = 0
""",
)
# The statements that create the other objects, by the table that shows whether they exist.
CREATE_OTHERS: Final = {
    VERSION_TABLE: (
        "CREATE TABLE leases_job (moved_to_leases_queue {integer})",  # see `migrations`
        "CREATE TABLE leases_schema (version {integer} PRIMARY KEY)",
    ),
    GENERATION_TABLE: (
        _create_table("leases_installation", INSTALLATION_COLUMNS),
        """
CREATE TABLE leases_generation (name {text} NOT NULL PRIMARY KEY, generation {text} NOT NULL)
""",
    ),
    EFFECT_TABLE: (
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
    binding {text},
    result_error {text},
    result {text},
    PRIMARY KEY (name, step)
)
""",
        "CREATE INDEX leases_effect_open ON leases_effect (name) WHERE state = 'open'",
    ),
    LOCK_TABLE: (_create_table(LOCK_TABLE, LOCK_COLUMNS), CREATE_SCHEDULE),
    WORKER_TABLE: (_create_table(WORKER_TABLE, WORKER_COLUMNS),),
}


def random_id() -> str:
    """Return a new installation ID or generation: 128 random bits in hexadecimal."""
    return os.urandom(16).hex()


def check_version(recorded: int | None) -> None:
    """Raise SchemaTooNew for a later version. `leases salvage` can leave none recorded."""
    if recorded is not None and recorded > VERSION:
        raise SchemaTooNew(
            f"the queue has schema version {recorded}, but this release supports only up to "
            f"{VERSION}; upgrade leases"
        )

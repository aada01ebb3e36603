"""The SQL for jobs. `leasekit.backends.base.Dialect` explains the placeholders.

A job's lease records which worker runs it, and the lease's result records its completion. The
`leases_queue` table, which `leasekit.records.schema` defines, stores the rest. The statements
that change a lease or a sink row are in `leasekit.records.leases.statements`.
"""

from functools import cache
from typing import Final

from leasekit.backends.base import FILE_SCHEME, GroupInsert, Query, RowUpdate
from leasekit.records.events.model import NO_EPOCH
from leasekit.records.events.sql import INSERT_EVENT
from leasekit.records.generated_names import GENERATION
from leasekit.records.jobs.transitions import OpenIntent
from leasekit.records.leases import statements
from leasekit.records.leases.grants import FROM_NAME
from leasekit.records.leases.statements import (
    FROM_FORGOTTEN,
    FROM_OPEN_INTENTS,
    FROM_RESET,
    IS_IN_USE,
)
from leasekit.records.schema import VERSION


@cache
def fill_in(template: str, placeholder: str, text: object) -> str:
    """Replace a placeholder with SQL, and leave the others."""
    return template.replace(f"{{{placeholder}}}", str(text))


HAS_LEASES: Final = "SELECT 1 FROM {tables} WHERE name = 'lease'"
# False if the queue has another version, as after a later release has migrated it.
_IS_SUPPORTED_IN_SCHEMA: Final = (
    f"NOT EXISTS (SELECT 1 FROM {{schema}}leases_schema WHERE version <> {VERSION})"
)
IS_SUPPORTED: Final = _IS_SUPPORTED_IN_SCHEMA.format(schema="")

# ---- Intents that keep a name from finishing; see `leasekit.holds.effects`

HAS_NO_CALL: Final = "(first_open_attempt > attempt)"  # as `Effect.lacks_call`, for an open step
INTENTS_OF: Final = f"{FROM_OPEN_INTENTS} AND intent.name ="  # an expression follows
# An OpenIntent.
_OPEN_INTENT_OF: Final = f"""
SELECT coalesce(max(CASE WHEN {HAS_NO_CALL} THEN {OpenIntent.OWED.value} WHEN EXISTS (
    SELECT 1 FROM leases_effect AS later WHERE later.name = intent.name
    AND later.epoch > intent.epoch AND later.may_repeat = 0 AND later.state <> 'cleared'
) THEN {OpenIntent.BYPASSED.value} ELSE {OpenIntent.NEW.value} + was_reported END), 0)
{INTENTS_OF}"""
HAS_EARLIER_INTENT: Final = f"SELECT 1 {INTENTS_OF} {{name}} AND intent.epoch < {{epoch}} LIMIT 1"
GET_OPEN_INTENT: Final = f"{_OPEN_INTENT_OF} {{name}}"
_LIST_INTENTS: Final = "SELECT intent.name, step, operation_id, attempt, intent.result_error"
LIST_OPEN_INTENTS: Final = f"{_LIST_INTENTS} {FROM_OPEN_INTENTS} ORDER BY intent.name, step"
LIST_OPEN_INTENTS_IN: Final = f"{_LIST_INTENTS} {FROM_OPEN_INTENTS} AND intent.name IN"  # a list
LIST_OPEN_INTENTS_OF_NAME: Final = f"{_LIST_INTENTS} {INTENTS_OF} {{name}} ORDER BY step"

# ---- Reading one job

# In the order in which `rows.parse_job` reads them.
JOB_COLUMNS: Final = """
name, state, due, attempts, epoch, attempt_state, owner, place, reason, reason_kind, lock_waits,
error_type, ready_at, task, lock_name, origin, queue, unique_key
"""
LEASE_AND_SINK_COLUMNS: Final = """
lease.owner, lease.epoch, deadline, lease.result, fence, sink.epoch, seq, value
"""
LOCK_JOB: Final = f"SELECT {JOB_COLUMNS} FROM leases_queue WHERE name = {{name}} {{for_update}}"
GET_LEASE_AND_SINK: Final = f"SELECT {LEASE_AND_SINK_COLUMNS}, ({GET_OPEN_INTENT}) {FROM_NAME}"
GET_CLOSED_STATE: Final = """
SELECT state FROM leases_queue AS job WHERE name = {name} AND state NOT IN ('open', 'done')
"""
IS_LATEST_ATTEMPT: Final = "SELECT 1 FROM leases_queue WHERE name = {name} AND epoch = {epoch}"
HAS_FENCE_TABLE: Final = "SELECT 1 FROM sqlite_master WHERE name = 'leases_fence'"
HAS_JOB_IN_QUEUE: Final = "SELECT 1 FROM leases_queue WHERE queue = {queue} LIMIT 1"
LIST_OPEN_QUEUES: Final = "SELECT DISTINCT queue FROM leases_queue WHERE state = 'open' ORDER BY 1"
GET_INPUT: Final = "SELECT queue, payload FROM leases_queue WHERE name = {name}"
RESULT_COLUMNS: Final = """
CASE WHEN lease.result IS NULL THEN state ELSE 'done' END, reason, job.result, result_error,
job.epoch
"""
FROM_JOB_AND_LEASE: Final = "FROM leases_queue AS job LEFT JOIN lease ON lease.resource = name"
GET_RESULT: Final = f"SELECT {RESULT_COLUMNS} {FROM_JOB_AND_LEASE} WHERE name = {{name}}"
GET_RESULT_IF_SUPPORTED: Final = f"{{frequent}} {GET_RESULT} AND {IS_SUPPORTED}"
SET_REASON: Final = """
UPDATE leases_queue SET reason = {reason}, reason_kind = {reason_kind}, lock_waits = {lock_waits},
error_type = {error_type}
WHERE name = {name} AND epoch = {epoch} AND attempt_state <> 'ended' AND state || '' = 'open'
"""
_SET_PROGRESS: Final = """
UPDATE leases_queue SET progress = {progress} WHERE name = {name} AND epoch = {epoch}
"""
SET_PROGRESS: Final = f"{_SET_PROGRESS} AND attempt_state <> 'ended'"
SET_LAST_PROGRESS: Final = f"{{frequent}} {_SET_PROGRESS}"  # with the end of the attempt
# The workers that may still hold a name for an attempt at the job; see `RefusedHold`.
OWNER_SEPARATOR: Final = "\t"
ADD_EARLIER_OWNER: Final = f"""
UPDATE leases_queue
SET earlier_owners = coalesce(earlier_owners || '{OWNER_SEPARATOR}', '') || {{owner}}
WHERE name = {{name}}
"""
GET_EARLIER_OWNERS: Final = (
    "SELECT coalesce(earlier_owners, '') FROM leases_queue WHERE name = {name}"
)

# ---- Updating a batch of jobs
#
# Every update is a compare-and-swap, because `hold` changes a lease without locking the job's row.
# After a later release has migrated the queue, no job matches, and the retry reports the version.
#
# `state || ''` matches no index. If the statistics show no open job, the planner would otherwise
# search all open jobs for the name.

_SET_ONE_ATTEMPT: Final = f"""
attempts = ?, epoch = ?, attempt_state = ?, owner = ?, place = ?,
reason = ?, reason_kind = ?, lock_waits = ?, error_type = ?,
started_at = coalesce(nullif(?, 0), started_at)
WHERE name = ? AND state || '' = ? AND epoch = ? AND attempts = ? AND {IS_SUPPORTED}
"""
_SET_ATTEMPTS: Final = """
attempts = new.attempts, epoch = new.epoch, attempt_state = new.attempt_state, owner = new.owner,
place = new.place, reason = new.reason, reason_kind = new.reason_kind, lock_waits = new.lock_waits,
error_type = new.error_type, started_at = coalesce(nullif(new.started_at, 0), job.started_at)
"""
_ATTEMPT_COLUMNS: Final = """
attempts, epoch, attempt_state, owner, place, reason, reason_kind, lock_waits, error_type,
started_at, name, old_state, old_epoch, old_attempts
"""
_WHERE_JOBS_MATCH: Final = f"""
WHERE (job.name, job.state || '', job.epoch, job.attempts)
    = (new.name, old_state, old_epoch, old_attempts)
AND {IS_SUPPORTED}
"""
# Assigning to an indexed column rewrites the index entry, even if the value is the same.
UPDATE_ATTEMPT: Final = RowUpdate(
    one=f"UPDATE leases_queue SET {_SET_ONE_ATTEMPT}",
    many=f"""
UPDATE leases_queue AS job SET {_SET_ATTEMPTS}
FROM ({{rows}}) AS new ({_ATTEMPT_COLUMNS}) {_WHERE_JOBS_MATCH}
""",
)
UPDATE_JOB: Final = RowUpdate(
    one=f"""
UPDATE leases_queue SET state = ?, due = ?, ready_at = ?, result = ?, result_error = ?,
finished_at = ?, lane = coalesce(?, lane), {_SET_ONE_ATTEMPT}
""",
    many=f"""
UPDATE leases_queue AS job SET state = new.state, due = new.due, ready_at = new.ready_at,
result = new.result, result_error = new.result_error, finished_at = new.finished_at,
lane = coalesce(new.lane, job.lane), {_SET_ATTEMPTS}
FROM ({{rows}})
AS new (state, due, ready_at, result, result_error, finished_at, lane, {_ATTEMPT_COLUMNS})
{_WHERE_JOBS_MATCH}
""",
)
# On PostgreSQL, a statement that locks a job's row returns the latest version of that row, but
# joins it to the lease and the intents as they were when the statement began. A later statement
# sees the current ones, so it compares them again.
_LEASE_AND_INTENT: Final = f"""(
    coalesce((SELECT lease.epoch FROM lease WHERE resource = job.name), 0),
    coalesce((SELECT lease.deadline FROM lease WHERE resource = job.name), 0),
    ({_OPEN_INTENT_OF} job.name)
)"""
REQUIRE_UNCHANGED: Final = RowUpdate(
    one=f"""
UPDATE leases_queue AS job SET reason = reason WHERE name = ? AND {_LEASE_AND_INTENT} = (?, ?, ?)
""",
    many=f"""
UPDATE leases_queue AS job SET reason = reason
FROM ({{rows}}) AS old (name, old_epoch, old_deadline, open_intent)
WHERE job.name = old.name AND {_LEASE_AND_INTENT} = (old_epoch, old_deadline, open_intent)
""",
)

# ---- Finding work
#
# An open job is *ready* if `due` is 0, and *delayed* otherwise. The index lists the delayed jobs of
# a queue, latest first, and then the ready ones in the order in which they run. A search starts at
# the current time, so it reads no job that must still wait. If it first finds a delayed job that
# has become due, the worker *promotes* all such jobs to ready, and searches again.
#
# A queue's *lanes* keep the jobs apart that a search must not read: plain jobs, the jobs of tasks,
# those that certain workers do not serve, those that wait for each lock, those that each job has
# absorbed and, once they are done, those of each task that `keep` removes. A `Selection` supplies
# the lane and `{max_attempts}`.

PLAIN_LANE: Final = ""
ABSORBED_LANE: Final = "absorbed by "  # the name of a job follows
DONE_LANE: Final = "done by "  # the name of a task follows
TASK_LANE: Final = "tasks"
UNSERVED_LANE: Final = "unserved by "  # digests of the tasks of workers follow
WAITING_LANE: Final = "waiting for "  # the name of a lock follows
LAST_LANE: Final = "x"  # sorts after those
TASK_SEPARATOR: Final = "\t"  # which no task has in its name
IS_LISTED_TASK: Final = (
    f"{{position}}({{list}}, '{TASK_SEPARATOR}' || task || '{TASK_SEPARATOR}') > 0"
)
# A worker whose function cannot take a job's arguments leaves it to those with another profile.
IS_RECENT: Final = "added_at > {now} - 3600000"
WAS_LEFT: Final = f"{{position}}(left_by, {{profile}}) > 0 AND {IS_RECENT}"
IS_SERVED: Final = "{max_attempts} IS NOT NULL"
PROMOTION_PAGE_SIZE: Final = 1000
FROM_OPEN_IN_QUEUE: Final = """
FROM leases_queue INDEXED BY leases_queue_order WHERE state = 'open' AND queue = {queue}
"""
FROM_OPEN_IN_LANE: Final = f"{FROM_OPEN_IN_QUEUE} AND lane = {{lane}}"
# `grace_ms` extends every lease by the length of a recent outage, during which nobody could renew.
LEASE_IS_FREE: Final = "deadline <= {now} - {grace_ms} OR lease.result IS NOT NULL"
# The subquery keeps the planner from joining all jobs to all leases.
IS_FREE: Final = f"""coalesce((
    SELECT {LEASE_IS_FREE}
    FROM lease WHERE resource = name
), TRUE)"""
# For a free job: its latest attempt is counted but has no outcome, or a claim has found it so.
_HAS_CRASHED: Final = "(attempt_state = 'counted' OR reason_kind = 'worker died')"
# The parameters are those of an `Admission`. A job without attempts left is claimed to give it up.
_IS_ADMITTED: Final = f"""(attempts >= {{max_attempts}} OR (
    attempts < {{max_attempts}} - {{spare_attempts}}
    AND (attempts < {{crashed_attempts_below}} OR NOT {_HAS_CRASHED})
))"""
PROMOTE: Final = f"""
UPDATE leases_queue SET ready_at = due, due = 0 WHERE number IN (
    SELECT number {FROM_OPEN_IN_LANE} AND due BETWEEN 1 AND {{due_by}}
    ORDER BY due DESC LIMIT {PROMOTION_PAGE_SIZE} {{skip_locked}})
"""
# The caller sorts by the first three columns, because SQL does not keep the order of a subquery. It
# fetches a longer payload separately, once it knows which jobs fit in its batch.
MAX_INLINE_BYTES: Final = 4096
LOCK_NEXT_JOBS: Final = f"""
{{frequent}} SELECT job.*, {LEASE_AND_SINK_COLUMNS}, ({_OPEN_INTENT_OF} job.name),
    {statements.FLOOR}
FROM (
    SELECT -priority AS rank, ready_at AS since, number,
        coalesce({{ascii_length}}(payload), 0) AS payload_bytes,
        CASE WHEN {{ascii_length}}(payload) <= {MAX_INLINE_BYTES} THEN payload END AS payload,
        {JOB_COLUMNS}
    {FROM_OPEN_IN_LANE} AND due <= coalesce({{due_by}}, {{now}}) AND {IS_SERVED} AND {IS_FREE}
    ORDER BY due DESC, priority DESC, ready_at, number LIMIT {{count}} {{skip_locked}}
) AS job
LEFT JOIN lease ON lease.resource = name
LEFT JOIN sink ON sink.resource = name
"""
LOCK_ADMITTED_JOBS: Final = LOCK_NEXT_JOBS.replace(IS_SERVED, _IS_ADMITTED)
LIST_NEXT_JOBS: Final = LOCK_NEXT_JOBS.replace("{skip_locked}", "")
LIST_PAYLOADS: Final = "SELECT name, payload FROM leases_queue WHERE name IN"  # and a list
IN_LANES: Final = "lane BETWEEN {lane} AND {last_lane}"
# Columns for POLL. The order keeps the planner on the index, and EXISTS would discard it.
HAS_CLAIMABLE_JOB: Final = f"""(
    SELECT 1 {FROM_OPEN_IN_LANE} AND due <= {{now}} AND {IS_SERVED} AND {IS_FREE}
    ORDER BY due DESC LIMIT 1
)"""
HAS_ADMITTED_JOB: Final = HAS_CLAIMABLE_JOB.replace(IS_SERVED, _IS_ADMITTED)
HAS_OPEN_JOB: Final = f"""(
    SELECT 1 {FROM_OPEN_IN_QUEUE} AND {IN_LANES} AND {IS_SERVED}
    AND (SELECT lease.result FROM lease WHERE resource = name) IS NULL
    ORDER BY lane, due DESC LIMIT 1
)"""
# `Retry(after=0)` delays a job by a millisecond.
HAS_DUE_JOB: Final = HAS_OPEN_JOB.replace(
    IS_SERVED, f"due <= {{now}} + 1 AND {IS_SERVED} AND {IS_FREE}"
)
POLL: Final = "{{frequent}} SELECT served.column1, {columns} FROM (VALUES {queues}) AS served"
POLLED_QUEUE: Final = "served.column1"  # replaces `{queue}` in those columns
COUNT_OPEN_JOBS: Final = f"SELECT count(*) {FROM_OPEN_IN_QUEUE} AND lane = '{PLAIN_LANE}'"
HAS_NAME_BETWEEN: Final = "SELECT 1 FROM leases_queue WHERE name > {low} AND name < {high} LIMIT 1"

# ---- `add`, `retry` and `forget`

# `leasekit.sql.add` runs these on the application's connection. The casts are for drivers that
# send parameters separately, and `{schema}` qualifies a table there.
_NEW_PAYLOAD: Final = "coalesce({each_value}, CAST({payload} AS text))"
_DELAY: Final = "CAST({delay_ms} AS bigint)"
_NEW_LANE: Final = (
    f"CASE WHEN CAST({{task}} AS text) IS NULL THEN '{PLAIN_LANE}' ELSE '{TASK_LANE}' END"
)
_AT: Final = "CAST({at_ms} AS bigint)"
_NEW_COLUMNS: Final = """
name, state, queue, priority, payload, lane, task, lock_name, origin, unique_key, added_at,
ready_at, due
"""
# A job without a delay is ready at once, so that a clock that is wrong cannot hold it back.
_NEW_ROWS: Final = f"""
{{each_name}}, 'open', CAST({{queue}} AS text), CAST({{priority}} AS bigint), {_NEW_PAYLOAD},
    {_NEW_LANE}, CAST({{task}} AS text), CAST({{lock}} AS text), CAST({{origin}} AS text),
    CAST({{unique_key}} AS text), {{now}}, {{now}},
    CASE WHEN {_DELAY} > 0 THEN {{now}} + {_DELAY} WHEN {_AT} > {{now}} THEN {_AT} ELSE 0 END
{{from_names}} WHERE {_IS_SUPPORTED_IN_SCHEMA}
ON CONFLICT (name) DO NOTHING
"""
ADD: Final = f"{{frequent}} INSERT INTO {{schema}}leases_queue ({_NEW_COLUMNS}) SELECT {_NEW_ROWS}"


def _for_plain_jobs(template: str) -> str:
    """Remove the parameters that only tasks need, because each takes time to bind."""
    for name in "task", "lock", "origin", "unique_key":
        template = template.replace(f"{{{name}}}", "NULL")
    return template.replace(f"WHEN {_AT} > {{now}} THEN {_AT}", "")


def _for_one_job(template: str) -> str:
    """Take the only name from a parameter, so that the statement can run in any transaction."""
    template = template.replace("{each_name}", "{name}").replace("{each_value}", "NULL")
    return template.replace("{from_names}", "")


ADD_PLAIN: Final = _for_plain_jobs(ADD)
ADD_ONE: Final = _for_one_job(ADD)
# For PostgreSQL; see `leasekit.backends.postgres.insert_order`. A task adds one job at a time.
ADD_NUMBERED: Final = _for_plain_jobs(f"""
INSERT INTO {{schema}}leases_queue (number, {_NEW_COLUMNS}) OVERRIDING SYSTEM VALUE
SELECT CAST({{each_number}} AS bigint), {_NEW_ROWS}
""").replace("{now}", "CAST({added_at} AS bigint)")
# Repeats ADD for a generated name after a lost reply. The first try may have added a job that has
# since been removed whole. The lock makes this wait for a removal that is in progress.
ADD_AGAIN: Final = ADD.replace(
    "ON CONFLICT",
    "AND (SELECT last_removed FROM leases_installation {for_update}) < {name_time} ON CONFLICT",
)
# Whether one of the latest jobs is still waiting, so that the queue's workers need no announcement.
# The index of open jobs could make the search pass any number of dead rows.
HAS_BACKLOG: Final = f"""EXISTS (
    SELECT 1 FROM (
        SELECT queue, lane, state, due, attempt_state FROM leases_queue
        ORDER BY number DESC LIMIT 16
    ) AS latest
    WHERE latest.queue = {{queue}} AND latest.lane = {_NEW_LANE} AND latest.state = 'open'
    AND latest.due = 0 AND latest.attempt_state = 'ended'
)"""
# Also lists the cancelled jobs. The queue is NULL for a name that is not a job, and for all names
# in another version.
LIST_DIFFERING_JOBS: Final = f"""
SELECT min(new.name), queue, task, payload, new_payload, state
FROM (SELECT {{each_name}} AS name, {_NEW_PAYLOAD} AS new_payload {{from_names}}) AS new
LEFT JOIN {{schema}}leases_queue AS job ON job.name = new.name AND {_IS_SUPPORTED_IN_SCHEMA}
WHERE coalesce(queue, '') <> CAST({{queue}} AS text)
OR coalesce(task, '') <> coalesce(CAST({{task}} AS text), '')
OR coalesce(payload, '') <> coalesce(new_payload, '') OR state = 'cancelled'
GROUP BY queue, task, payload, new_payload, state
"""
LIST_DIFFERING_JOB: Final = f"{{frequent}} {_for_one_job(LIST_DIFFERING_JOBS)}"

# On PostgreSQL, the parameters of ADD_ONE become the columns of a relation.
_GROUP_COLUMNS: Final = {
    **dict.fromkeys(["name", "queue", "payload", "task", "lock", "origin", "unique_key"], "text"),
    **dict.fromkeys(["priority", "delay_ms", "at_ms"], "bigint"),
}
_FROM_GROUP: Final = f"""FROM json_to_recordset(CAST({{jobs}} AS json))
AS added ({", ".join(f"{name} {kind}" for name, kind in _GROUP_COLUMNS.items())})"""


def _for_group(template: str) -> str:
    for name in _GROUP_COLUMNS:
        template = template.replace(f"{{{name}}}", f"added.{name}")
    return template


ADD_GROUP: Final = GroupInsert(
    one=ADD_ONE,
    many=_for_group(f"""
WITH inserted AS (
    {_for_one_job(ADD.replace("{from_names}", _FROM_GROUP))} RETURNING name, queue, task, due
)
SELECT array_agg(name), queue, min(due) = 0 AND NOT {HAS_BACKLOG}
FROM inserted AS added GROUP BY queue, task
"""),
)
IN_QUEUE: Final = "({queue} IS NULL OR queue = {queue})"  # NULL selects all queues
_HAS_PREFIX: Final = "name >= {prefix} AND substr(name, 1, length({prefix})) = {prefix}"


def with_prefix(query: Query, prefix: str | None) -> Query:
    """Restrict a query that uses IN_QUEUE to the names with a prefix, if there is one."""
    template, parameters = query
    if prefix is None:
        return query
    restricted = template.replace(IN_QUEUE, f"{IN_QUEUE} AND {_HAS_PREFIX}")
    return restricted, {**parameters, "prefix": prefix}


IS_ABSORBED: Final = f"substr(lane, 1, {len(ABSORBED_LANE)}) = '{ABSORBED_LANE}'"
# The caller appends a parenthesized list of names to these three.
DETACH: Final = f"UPDATE leases_queue SET lane = '{TASK_LANE}' WHERE {IS_ABSORBED} AND name IN"
LIST_JOBS: Final = f"SELECT {JOB_COLUMNS} FROM leases_queue WHERE name IN"
LIST_LEASES: Final = f"""
SELECT name, {LEASE_AND_SINK_COLUMNS}, ({_OPEN_INTENT_OF} job.name)
{FROM_JOB_AND_LEASE} LEFT JOIN sink ON sink.resource = name WHERE name IN
"""
LIST_CANCELLABLE: Final = f"""
SELECT name FROM leases_queue WHERE state IN ('open', 'given up', 'unknown') AND {IN_QUEUE}
ORDER BY number
"""
LIST_GIVEN_UP: Final = f"""
SELECT name FROM leases_queue WHERE state = 'given up' AND {IN_QUEUE} ORDER BY number
"""
COUNT_UNKNOWN: Final = f"SELECT count(*) FROM leases_queue WHERE state = 'unknown' AND {IN_QUEUE}"
_WAS_COMPLETED_IN_RANGE: Final = "result IS NOT NULL AND deadline BETWEEN {earliest} AND {latest}"
LIST_COMPLETED_PAGE: Final = f"""
SELECT resource FROM lease WHERE resource > {{after}} AND {_WAS_COMPLETED_IN_RANGE}
ORDER BY resource LIMIT 10000
"""
_LIST_WITH_PREFIX: Final = (
    f"SELECT name {FROM_JOB_AND_LEASE} WHERE name > {{after}} AND {_HAS_PREFIX}"
)
LIST_COMPLETED_WITH_PREFIX: Final = f"""
{_LIST_WITH_PREFIX} AND lease.{_WAS_COMPLETED_IN_RANGE} ORDER BY name LIMIT 10000
"""
LIST_FINISHED_WITH_PREFIX: Final = f"""
{_LIST_WITH_PREFIX}
AND (lease.result IS NOT NULL OR state || '' IN ('done', 'given up', 'cancelled'))
ORDER BY name LIMIT 10000
"""
# One statement alone decides which names to forget, and gives them the new `generation`. On
# PostgreSQL each statement has its own snapshot, so those of FORGET could decide differently.
_NEW_GENERATION: Final = f"""
INSERT INTO leases_generation SELECT {{each_name}}, {{generation}} {{from_names}}
WHERE NOT EXISTS (SELECT 1 {INTENTS_OF} {{each_name}})
"""
_OR_UPDATE_GENERATION: Final = "ON CONFLICT (name) DO UPDATE SET generation = excluded.generation"
# With EXISTS for the lease, PostgreSQL 18 would read and hash that whole table.
MARK_FINISHED: Final = f"""
{_NEW_GENERATION} AND (
    (SELECT result IS NOT NULL FROM lease WHERE resource = {{each_name}})
    OR EXISTS (
        SELECT 1 FROM leases_queue AS job
        WHERE job.name = {{each_name}} AND state || '' IN ('done', 'given up', 'cancelled')
        {{for_update}}
    )
)
{_OR_UPDATE_GENERATION}
"""
# Also skips a job whose row is locked, so that no later statement has to wait for one.
MARK_FINISHED_UNLESS_LOCKED: Final = MARK_FINISHED.replace("{for_update}", "{skip_locked}").replace(
    _OR_UPDATE_GENERATION,
    f"""AND (
    EXISTS (SELECT 1 FROM leases_queue AS job WHERE job.name = {{each_name}} {{skip_locked}})
    OR NOT EXISTS (SELECT 1 FROM leases_queue AS job WHERE job.name = {{each_name}})
) {_OR_UPDATE_GENERATION}""",
)
MARK_COMPLETED_IN_RANGE: Final = f"""
{_NEW_GENERATION}
AND EXISTS (SELECT 1 FROM lease WHERE resource = {{each_name}} AND {_WAS_COMPLETED_IN_RANGE})
{_OR_UPDATE_GENERATION}
"""
_IS_FORGOTTEN: Final = f"IN (SELECT name {FROM_FORGOTTEN})"
FORGET: Final = (
    statements.FORGET_VALUES,
    f"DELETE FROM leases_queue WHERE name {_IS_FORGOTTEN}",
    statements.FORGET_RESULTS,
    # A resolved step keeps its attempt number, or the same `resolve` would apply to the next job.
    f"DELETE FROM leases_effect WHERE name {_IS_FORGOTTEN} AND was_resolved = 0",
    f"""
UPDATE leases_effect
SET state = 'forgotten', call_id = '', result_error = NULL, result = NULL, binding = NULL
WHERE name {_IS_FORGOTTEN}
""",
)
LIST_FORGOTTEN: Final = f"SELECT name {FROM_FORGOTTEN}"
RECORD_FORGOTTEN: Final = f"""
{INSERT_EVENT} SELECT {{now}}, name, {NO_EPOCH}, {{worker}}, 'forgotten', '' {FROM_FORGOTTEN}
"""

# ---- `leasekit.testing.reset`, which forgets every name in any state

RESET: Final = (
    f"""
INSERT INTO leases_generation SELECT name, {{generation}} FROM (
    SELECT name FROM leases_queue UNION SELECT resource FROM lease WHERE {IS_IN_USE}
) AS used
WHERE substr(name, 1, {len(FILE_SCHEME)}) <> '{FILE_SCHEME}' {_OR_UPDATE_GENERATION}
""",
    "DELETE FROM leases_queue",
    statements.RESET_VALUES,
    statements.RESET_LEASES,
    "DELETE FROM leases_effect",
    "DELETE FROM leases_lock",
    "DELETE FROM leases_schedule",
)
RECORD_RESET: Final = RECORD_FORGOTTEN.replace(FROM_FORGOTTEN, FROM_RESET)

# ---- Operation IDs. A name that was never forgotten has the empty generation, unless the library
# has generated it; see `leasekit.records.generated_names`.

GET_INSTALLATION_ID: Final = "SELECT id FROM leases_installation"
GENERATION_OF: Final = f"""coalesce(
    (SELECT generation FROM leases_generation WHERE name = {{name}}),
    (SELECT '{GENERATION}' FROM leases_queue WHERE name = {{name}} AND origin IS NOT NULL), ''
)"""
GET_OPERATION_SCOPE: Final = f"SELECT id, {GENERATION_OF} FROM leases_installation"
GET_SCOPE_IF_SUPPORTED: Final = f"{{frequent}} {GET_OPERATION_SCOPE} WHERE {IS_SUPPORTED}"
# The caller appends a parenthesized list of names.
LIST_GENERATIONS: Final = f"""
SELECT resource, {GENERATION_OF.format(name="resource")}, result IS NOT NULL
FROM lease WHERE resource IN
"""

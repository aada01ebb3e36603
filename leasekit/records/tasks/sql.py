"""The SQL for tasks. `leasekit.backends.base.Dialect` explains the placeholders."""

from functools import cache
from typing import Final

from leasekit.backends.base import QUEUE_TABLE, RowUpdate
from leasekit.records.jobs.sql import (
    DONE_LANE,
    FROM_OPEN_IN_LANE,
    FROM_OPEN_IN_QUEUE,
    GENERATION_OF,
    IN_LANES,
    INTENTS_OF,
    IS_FREE,
    IS_LISTED_TASK,
    IS_RECENT,
    IS_SERVED,
    IS_SUPPORTED,
    LAST_LANE,
    LEASE_AND_SINK_COLUMNS,
    LEASE_IS_FREE,
    TASK_LANE,
    UNSERVED_LANE,
    WAITING_LANE,
)
from leasekit.records.leases.statements import COMPLETE_UNCLAIMED, FLOOR


def _next_lane(state: str, after: str, before: str) -> str:
    """Return an expression for the first lane after another expression, or NULL."""
    return f"""(
    SELECT lane FROM leases_queue INDEXED BY leases_queue_order
    WHERE state = '{state}' AND queue = {{queue}} AND lane > {after} AND lane < '{before}'
    ORDER BY lane LIMIT 1
)"""


def _walk_lanes(state: str, first: str, before: str = LAST_LANE) -> str:
    """Return a relation `lanes`, which ends in NULL. It reads one entry of the index for each."""
    return f"""
WITH RECURSIVE lanes (found) AS (
    SELECT CAST('{first}' AS text) {{binary_collation}}
    UNION ALL
    SELECT {_next_lane(state, "found", before)} FROM lanes WHERE found IS NOT NULL
)"""


# ---- Unserved jobs; see `leasekit.records.tasks.unserved`

_SEARCHED_LANES: Final = _walk_lanes("open", TASK_LANE, WAITING_LANE)
LIST_UNSERVED_LANES: Final = (
    f"{{frequent}} {_SEARCHED_LANES} SELECT found FROM lanes WHERE found > '{TASK_LANE}'"
)
FIRST_UNSERVED_LANE: Final = _next_lane("open", f"'{UNSERVED_LANE}'", WAITING_LANE)
_IS_UNSERVED: Final = f"NOT ({IS_LISTED_TASK})"
_FIRST_DUE: Final = """
due <= {now} ORDER BY due DESC, priority DESC, ready_at, number LIMIT {count}
"""
# The others pass unserved jobs, so these reach the front of their lane. Running and left jobs stay
# there too, and must not hide them.
COUNT_FIRST_JOBS: Final = f"""
SELECT task, count(*) FROM (
    SELECT task {FROM_OPEN_IN_LANE}
    AND (attempt_state = 'ended' AND left_by IS NULL OR {_IS_UNSERVED}) AND {_FIRST_DUE}
) AS firsts GROUP BY task
"""
MOVE_UNSERVED: Final = f"""
UPDATE leases_queue SET lane = {{new_lane}} WHERE number IN (
    SELECT number {FROM_OPEN_IN_LANE} AND {_IS_UNSERVED} AND {_FIRST_DUE} {{skip_locked}}
) AND {IS_SUPPORTED}
"""
# On PostgreSQL, a claim would skip the rows of a move, and take later jobs out of turn. Claims
# therefore share an advisory lock. A move waits only briefly, because claims queue behind it.
_MOVE_KEY: Final = f"1818583412, '{QUEUE_TABLE}'::regclass::oid::integer"
EXCLUDE_MOVES: Final = f"SELECT pg_advisory_xact_lock_shared({_MOVE_KEY})"
MOVE_BETWEEN_CLAIMS: Final = f"""
SET LOCAL lock_timeout = '50ms';
SELECT pg_advisory_xact_lock({_MOVE_KEY}); {MOVE_UNSERVED}"""


@cache
def with_first_unserved_lane(search: str) -> str:
    """Append that column to a form of LOCK_NEXT_JOBS."""
    return search.replace(FLOOR, f"{FLOOR}, {FIRST_UNSERVED_LANE}")


@cache
def in_all_lanes(column: str) -> str:
    """Extend a column that is 1 or NULL for one `{lane}` to all that a worker of tasks searches.

    One with IN_LANES also covers the jobs that wait for a lock. With the column in its WHERE
    clause, PostgreSQL would estimate a hundred times the cost, and take 50 ms to compile the query.
    """
    in_found = column.replace(IN_LANES, "lane = {lane}").replace("{lane}", "found")
    in_searched = f"""({_SEARCHED_LANES}
SELECT max({in_found}) FROM lanes WHERE {{position}}(found, {{digest}}) = 0
)"""
    in_waiting = column.replace(IN_LANES, f"lane BETWEEN '{WAITING_LANE}' AND '{LAST_LANE}'")
    return f"coalesce({in_searched}, {in_waiting})" if IN_LANES in column else in_searched


# ---- Locks; see `leasekit.records.tasks.locks`

LIST_HOLDERS: Final = f"""
SELECT held.name, job, held.epoch, kept_until, profile, next_profile, {LEASE_AND_SINK_COLUMNS}
FROM leases_lock AS held
LEFT JOIN lease ON lease.resource = job LEFT JOIN sink ON sink.resource = job
WHERE held.name IN
"""  # and a list, as for the next
LIST_LOCKS: Final = "SELECT name FROM leases_lock WHERE name IN"
_INSERT_HOLDER: Final = "INSERT INTO leases_lock (name, job, epoch, ttl_ms, profile)"
_OR_REPLACE_HOLDER: Final = """
ON CONFLICT (name) DO UPDATE SET job = excluded.job, epoch = excluded.epoch,
ttl_ms = excluded.ttl_ms, profile = excluded.profile, kept_until = 0, next_profile = NULL
WHERE (leases_lock.job, leases_lock.epoch) =
"""
SWAP_HOLDER: Final = RowUpdate(
    one=f"{_INSERT_HOLDER} VALUES (?, ?, ?, ?, ?) {_OR_REPLACE_HOLDER} (?, ?)",
    many=f"""
WITH new (name, job, epoch, ttl_ms, profile, old_job, old_epoch) AS ({{rows}})
{_INSERT_HOLDER} SELECT name, job, epoch, ttl_ms, profile FROM new {_OR_REPLACE_HOLDER}
(SELECT old_job, old_epoch FROM new WHERE new.name = leases_lock.name)
""",
)
_CAN_BE_RESERVED: Final = "next_profile IS NULL AND profile <> {profile}"
RESERVE_LOCK: Final = f"""
UPDATE leases_lock SET next_profile = {{profile}}, patience_ms = {{patience_ms}}
WHERE name = (
    SELECT name FROM leases_lock WHERE name = {{lock}} AND {_CAN_BE_RESERVED} {{skip_locked}}
)
"""
_OF_ATTEMPT: Final = "WHERE name = {lock} AND job = {name} AND epoch = {epoch}"
DELETE_LOCK: Final = f"DELETE FROM leases_lock {_OF_ATTEMPT}"
_HAND_OVER: Final = "UPDATE leases_lock SET job = '', kept_until = {now} + patience_ms"
RELEASE_LOCK: Final = (
    f"{{frequent}} {DELETE_LOCK} AND next_profile IS NULL",
    f"{{frequent}} {_HAND_OVER} {_OF_ATTEMPT}",
)
KEEP_LOCK: Final = f"UPDATE leases_lock SET kept_until = {{now}} + ttl_ms {_OF_ATTEMPT}"
LIST_LAPSED_LOCKS: Final = "SELECT name FROM leases_lock WHERE kept_until BETWEEN 1 AND {now}"
DELETE_LAPSED_LOCKS: Final = (
    f"DELETE FROM leases_lock WHERE name IN ({LIST_LAPSED_LOCKS} {{skip_locked}})"
)
CHANGE_LOCK: Final = (  # of a job, unless a later attempt has begun
    "UPDATE leases_queue SET lock_name = {lock} WHERE name = {name} AND epoch = {epoch}",
    "DELETE FROM leases_lock WHERE name = {old_lock} AND job = {name} AND epoch = {epoch}",
)

_SET_WAITING: Final = f"UPDATE leases_queue SET lane = '{WAITING_LANE}' || lock_name"
SET_ASIDE: Final = RowUpdate(
    one=f"{_SET_WAITING} WHERE name = ?",
    many=f"{_SET_WAITING} FROM ({{rows}}) AS waiting (name) WHERE leases_queue.name = waiting.name",
)
MAX_LISTED_LOCKS: Final = 512  # an old SQLite takes 999 parameters
# The two forms of `{waiting_lanes}`; see `leasekit.records.tasks.lock_watch`. The limit keeps the
# planner from repeating the subquery for each use of its result.
ALL_WAITING_LANES: Final = _walk_lanes("open", WAITING_LANE)
LISTED_WAITING_LANES: Final = f"""
WITH lanes (found) AS (
    SELECT (SELECT lane {FROM_OPEN_IN_QUEUE} AND lane = listed.column1 ORDER BY due DESC LIMIT 1)
    FROM (VALUES {{rows}}) AS listed LIMIT {MAX_LISTED_LOCKS}
)"""
# The first job behind each lock that this worker can take or reserve. The result is NULL for a lane
# without a job that it can run.
_FIRST_BEHIND_FREE_LOCKS: Final = f"""{{waiting_lanes}}
SELECT (
    SELECT number {FROM_OPEN_IN_QUEUE} AND lane = found AND due <= {{now}} AND {IS_SERVED}
    AND {IS_FREE} ORDER BY due DESC, priority DESC, ready_at, number LIMIT 1
) AS first_number
FROM lanes WHERE found > '{WAITING_LANE}' AND coalesce((
    SELECT CASE
        WHEN {{reserves}} = 1 AND {_CAN_BE_RESERVED} THEN TRUE
        WHEN job = '' AND next_profile = {{profile}} THEN TRUE
        WHEN kept_until > {{now}} THEN FALSE
        ELSE (SELECT {LEASE_IS_FREE} FROM lease WHERE resource = job)
    END FROM leases_lock WHERE name = substr(found, {len(WAITING_LANE) + 1})
), TRUE)
"""
BRING_BACK: Final = f"""{{frequent}}
UPDATE leases_queue SET lane = '{TASK_LANE}' WHERE number IN (
    SELECT (SELECT number FROM leases_queue WHERE number = first_number {{skip_locked}})
    FROM ({_FIRST_BEHIND_FREE_LOCKS}) AS firsts
)
"""
HAS_JOB_BEHIND_FREE_LOCK: Final = f"""(
    SELECT max(first_number) FROM ({_FIRST_BEHIND_FREE_LOCKS}) AS firsts
)"""  # a column for POLL

# ---- Unique jobs; see `leasekit.records.tasks.consequences`

MAX_ABSORBED: Final = 10_000  # by one claim; each change of the job's state updates them all
# The expressions keep the planner from choosing the other index.
ABSORB: Final = f"""{{frequent}}
UPDATE leases_queue SET lane = {{lane}} WHERE number IN (
    SELECT number FROM leases_queue INDEXED BY leases_queue_unique
    WHERE unique_key = {{key}} AND due = 0 AND state || '' = 'open' AND lane || '' >= '{TASK_LANE}'
    AND epoch = 0 AND origin IS NOT NULL LIMIT {MAX_ABSORBED} {{skip_locked}}
)
"""
_ABSORBED: Final = "WHERE state = {old_state} AND queue = {queue} AND lane = {lane}"
COUNT_ABSORBED: Final = f"SELECT count(*) FROM leases_queue {_ABSORBED}"
SHARE_OUTCOME: Final = f"""
UPDATE leases_queue INDEXED BY leases_queue_order
SET state = {{state}}, due = {{due}}, lane = {{new_lane}}, result = {{result}},
result_error = {{result_error}}, finished_at = {{due}}, (reason, error_type, started_at) = (
    SELECT reason, error_type, started_at FROM leases_queue WHERE name = {{name}}
)
{_ABSORBED}
"""
COMPLETE_ABSORBED: Final = f"""
{COMPLETE_UNCLAIMED} FROM leases_queue INDEXED BY leases_queue_order
WHERE state = 'done' AND queue = {{queue}} AND lane = {{new_lane}} AND due = {{due}}
AND unique_key || '' = {{key}} AND epoch = 0
ON CONFLICT (resource) DO NOTHING
"""

# ---- Children; see `leasekit.records.tasks.children`

GET_ADDED_AT: Final = "SELECT added_at FROM leases_queue WHERE name = {name}"
HAS_JOB: Final = "{frequent} SELECT 1 FROM leases_queue WHERE name = {name}"
SET_PARENT: Final = """{frequent}
UPDATE leases_queue SET parent = {parent}, parent_generation = {generation} WHERE name = {name}
"""
_HAS_UNFINISHED_PARENT: Final = f"""job.parent IS NOT NULL AND EXISTS (
    SELECT 1 FROM lease WHERE resource = job.parent AND lease.result IS NULL
    AND job.parent_generation = {GENERATION_OF.format(name="job.parent")}
)"""

# ---- Schedules; see `leasekit.records.tasks.schedules`

_SCHEDULE_COLUMNS: Final = """
queue, task, last_time, skipped_time, named_until, job, versions, created_at, expression, timezone,
next_time, skipped_by, skipped_since
"""
LIST_SCHEDULES: Final = f"SELECT {_SCHEDULE_COLUMNS} FROM leases_schedule"
LIST_SCHEDULES_OF_TASK: Final = f"{LIST_SCHEDULES} WHERE task = {{task}}"
GET_RUN: Final = "SELECT state, due FROM leases_queue WHERE name = {name} AND queue || '' = {queue}"
SWAP_SCHEDULE: Final = RowUpdate(f"""
INSERT INTO leases_schedule AS old ({_SCHEDULE_COLUMNS})
VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)
ON CONFLICT (queue, task) DO UPDATE
SET last_time = excluded.last_time, skipped_time = excluded.skipped_time,
named_until = excluded.named_until, job = excluded.job, versions = excluded.versions,
expression = excluded.expression, timezone = excluded.timezone, next_time = excluded.next_time,
skipped_by = excluded.skipped_by, skipped_since = excluded.skipped_since
WHERE (old.last_time, old.skipped_time, coalesce(old.job, ''), old.versions) = (?, ?, ?, ?)
""")
DISREGARD_RUN: Final = """
UPDATE leases_schedule SET job = NULL, skipped_time = 0, skipped_by = NULL, skipped_since = 0
WHERE task = {task} AND job = {name}
"""
# A schedule is late from its next time, or from the first time that an unfinished run has skipped.
STATUS_OF_SCHEDULES: Final = """
SELECT task, queue, expression, timezone, next_time, job, skipped_time, skipped_by, coalesce((
    SELECT skipped_since FROM leases_queue WHERE name = job AND job = skipped_by
    AND state || '' = 'open'
), 0) FROM leases_schedule WHERE next_time > 0 ORDER BY task, queue
"""
# SQLite gives the number of a removed job to the next one, and jobs can share a time.
GET_LAST_NUMBER: Final = "SELECT coalesce(max(number), 0) FROM leases_queue"
_HAS_EARLY_JOB: Final = f"""(
    SELECT 1 {FROM_OPEN_IN_QUEUE} AND {IN_LANES}
    AND number + 0 <= {{last_number}} AND added_at <= {{started_at}} AND {IS_SERVED}
    ORDER BY lane, due DESC LIMIT 1
)"""
HAS_EARLY_JOB: Final = f"SELECT 1 WHERE {in_all_lanes(_HAS_EARLY_JOB)} = 1"

# ---- Jobs that a worker must leave to others

LEAVE_JOB: Final = f"""
UPDATE leases_queue SET left_by = coalesce(left_by || ' ', '') || {{profile}}
WHERE name = {{name}} AND {IS_RECENT}
"""

# ---- Hooks for failures

GET_FAILED_JOB: Final = "SELECT state, epoch, payload FROM leases_queue WHERE name = {name}"

# ---- Removing jobs; see `leasekit.records.tasks.removal`

REMOVAL_PAGE_SIZE: Final = 200
_FENCE: Final = "coalesce((SELECT fence FROM sink WHERE resource = job.name), 0)"
_IS_REMOVABLE: Final = f"""origin IS NOT NULL
AND coalesce((SELECT lease.epoch FROM lease WHERE resource = job.name), 0) < {{now}}
AND {_FENCE} < {{now}}
AND NOT EXISTS (SELECT 1 {INTENTS_OF} job.name) AND NOT ({_HAS_UNFINISHED_PARENT})
"""
# After a restore, the first epoch of a new job follows the floor, which is the time of the repair.
_HAS_HAD_ONE_HOLDER: Final = f"""(
    (job.epoch <= 1 OR (job.epoch = {FLOOR} + 1 AND added_at >= {FLOOR}))
    AND (state = 'done' OR {_FENCE} <= job.epoch)
)"""
LIST_DONE_LANES: Final = f"{_walk_lanes('done', DONE_LANE)} SELECT found FROM lanes"
# `due` is when the job was done, unless a hold has completed it.
LIST_EXPIRED: Final = f"""
SELECT name, due FROM leases_queue AS job INDEXED BY leases_queue_order
WHERE state = 'done' AND queue = {{queue}} AND lane = {{lane}}
AND due BETWEEN {{earliest}} AND {{latest}} AND added_at <= {{cutoff}} AND {_IS_REMOVABLE}
ORDER BY due DESC LIMIT {REMOVAL_PAGE_SIZE}
"""
# The caller appends a parenthesized list of names to the rest.
LOCK_REMOVABLE: Final = f"""
SELECT name, {_HAS_HAD_ONE_HOLDER} FROM leases_queue AS job
WHERE state || '' IN ('done', 'given up', 'cancelled') AND {_IS_REMOVABLE} AND name IN
"""
LOCK_IN_ORDER: Final = "ORDER BY name {for_update}"  # one of these two follows that list
SKIP_LOCKED: Final = "{skip_locked}"
REMOVE_JOBS: Final = "DELETE FROM leases_queue WHERE name IN"
REMOVE_RECORDS: Final = (
    "DELETE FROM leases_effect WHERE name IN",
    "DELETE FROM leases_generation WHERE name IN",
)
SET_LAST_REMOVED: Final = (
    "UPDATE leases_installation SET last_removed = {time} WHERE last_removed < {time}"
)
